//! The steps that a handler calls, and their futures.

use std::{
    future::{pending, poll_fn},
    panic::AssertUnwindSafe,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use futures::FutureExt;
use raftq_api::{StepSpec, StepType};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, value::RawValue};

use super::{
    StepError,
    driver::Scope,
    replay::{StepOutcome, StepOutput, StepShape},
    run::Turn,
};
use crate::{
    ClientError, Failure, Kind, NewJob, Submit, Task,
    request::millis,
    worker::{task::encode, updates::truncate},
};

const RESULT_BYTES_MAX: usize = 2 << 20;

/// A job that a step can submit: a [`Kind`], a [`NewJob`] of any kind, or a job from
/// [`Client::submit`](crate::Client::submit) that you have not awaited, which has both options and a typed result.
pub trait ChildJob {
    /// The job's result.
    type Output: DeserializeOwned;

    #[doc(hidden)]
    fn into_job(self) -> NewJob;
}

/// How a step's code ended.
enum CodeOutcome {
    Returned(Result<Box<RawValue>, Failure>, Duration),
    Unstorable(ClientError),
}

/// A step that the handler has reached. Dropping it withdraws the handler's interest.
pub(super) struct Step<'a> {
    task: &'a Task,
    name: Arc<str>,
    /// A repeated name belongs to another step.
    is_open: bool,
}

impl Task {
    /// Runs `code` and stores its result under `name`, or returns the result that an earlier run has stored.
    ///
    /// An error or a panic uses one of the job's retries, after which the step runs again. Without retries left, or if
    /// the error is [permanent](Failure::permanent), the step returns a [`StepError`].
    ///
    /// Await steps in the handler's own task, and combine them with `join!` or `select!`. Dropping the future stops
    /// `code`, but code that has finished is still recorded.
    pub async fn step<T, F, R>(&self, name: impl AsRef<str>, code: F) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        F: FnOnce() -> R,
        R: Future<Output = Result<T, Failure>>,
    {
        let mut step = Step::new(self, name.as_ref());
        if step.admit(StepShape { step_type: StepType::Run, children: 0 }) {
            step.open(None);
        }
        let output = step.complete(run_code(code)).await?;
        step.decode(output).await
    }

    /// Submits child jobs, suspends this job until each has ended, and returns their results in input order.
    ///
    /// # Errors
    /// If any child did not succeed. [`StepError::children`] has every outcome.
    pub async fn all<J: ChildJob>(
        &self,
        name: impl AsRef<str>,
        jobs: impl IntoIterator<Item = J>,
    ) -> Result<Vec<J::Output>, StepError> {
        let jobs: Vec<J> = jobs.into_iter().collect();
        let mut step = Step::new(self, name.as_ref());
        let shape = StepShape { step_type: StepType::Children, children: jobs.len() };
        let define = || {
            let jobs = jobs.into_iter().map(|job| self.client().encode_child(job.into_job()));
            Ok(StepSpec { jobs: jobs.collect::<Result<_, _>>()?, ..StepSpec::default() })
        };
        let children = step.wait(shape, define).await?.children;
        let error = match children.iter().map(|child| child.result()).collect() {
            Ok(results) => return Ok(results),
            Err(error) => error,
        };
        Err(step.reject(&error.to_string()).await)
    }

    /// Like [`Task::all`], for one job.
    pub async fn child<J: ChildJob>(&self, name: impl AsRef<str>, job: J) -> Result<J::Output, StepError> {
        Ok(self.all(name, [job]).await?.pop().expect("a step that has succeeded has a result for each child"))
    }

    /// Suspends the job for `duration`, which counts from the first time that a run reaches this step.
    pub async fn sleep(&self, name: impl AsRef<str>, duration: Duration) -> Result<(), StepError> {
        let mut step = Step::new(self, name.as_ref());
        let define = || Ok(StepSpec { ms: Some(millis(duration)), ..StepSpec::default() });
        step.wait(StepShape { step_type: StepType::Sleep, children: 0 }, define).await.map(drop)
    }
}

impl<'a> Step<'a> {
    pub fn new(task: &'a Task, name: &str) -> Self {
        Self { task, name: name.into(), is_open: false }
    }

    /// Returns the outcome of a wait. `define` runs only if the wait is new.
    pub async fn wait(
        &mut self,
        shape: StepShape,
        define: impl FnOnce() -> Result<StepSpec, ClientError>,
    ) -> StepOutcome {
        if self.admit(shape) {
            if shape.step_type == StepType::Children && shape.children == 0 {
                return Ok(StepOutput::default());
            }
            let is_new = !self.task.workflow().change(|run| run.is_stored(&self.name));
            let (name, step_type) = (Arc::clone(&self.name), shape.step_type);
            match is_new.then(define).transpose() {
                Ok(wait) => self.open(wait.map(|wait| StepSpec { name, step_type, ..wait })),
                Err(error) => self.fail_job(&error.to_string()),
            }
        }
        self.complete(pending()).await
    }

    /// A value of the wrong type is not a [`StepError`], which would make the handler undo a step that has succeeded.
    pub async fn decode<T: DeserializeOwned>(&self, output: StepOutput) -> Result<T, StepError> {
        let error = match serde_json::from_str(output.result.as_deref().unwrap_or(RawValue::NULL).get()) {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        Err(self.reject(&format!("cannot decode its result: {error}")).await)
    }

    /// Returns whether the step can proceed. If not, the run has ended.
    fn admit(&self, shape: StepShape) -> bool {
        if !self.check_scope() || self.task.workflow().change(|run| run.has_ended()) {
            return false;
        }
        let admission = self.task.workflow().change(|run| run.admit(&self.name, shape));
        admission.inspect_err(|problem| self.fail_job(problem)).is_ok()
    }

    fn open(&mut self, new_wait: Option<StepSpec>) {
        self.task.workflow().change(|run| run.open(&self.name, new_wait));
        self.is_open = true;
    }

    /// After the run has ended, the future stays pending until the driver drops the handler. Other tasks get an error,
    /// because nothing would drop them.
    async fn complete(&self, code: impl Future<Output = CodeOutcome>) -> StepOutcome {
        let mut code = pin!(code);
        poll_fn(|context| {
            if !self.check_scope() && Scope::current() != Scope::StepCode {
                return Poll::Ready(Err(StepError::new(&self.name, "it was awaited outside the handler's task")));
            }
            if !self.is_open {
                return Poll::Pending;
            }
            match self.task.workflow().change(|run| run.poll_step(&self.name, context.waker(), self.task.interrupt())) {
                Turn::Return(outcome) => return Poll::Ready(outcome),
                Turn::RunCode => {
                    if let Poll::Ready(outcome) = Scope::StepCode.enter(|| code.as_mut().poll(context)) {
                        self.finish_code(outcome);
                    }
                }
                Turn::Wait => {}
            }
            Poll::Pending
        })
        .await
    }

    fn finish_code(&self, outcome: CodeOutcome) {
        let (result, error, elapsed) = match outcome {
            CodeOutcome::Returned(Ok(result), elapsed) => (Some(result), None, elapsed),
            CodeOutcome::Returned(Err(failure), elapsed) if self.is_final(&failure) => {
                (None, Some(truncate(&failure.to_string()).into()), elapsed)
            }
            CodeOutcome::Returned(Err(failure), _) => return self.fail_attempt(failure),
            CodeOutcome::Unstorable(error) => return self.fail_job(&error.to_string()),
        };
        let (name, wall_ms) = (Arc::clone(&self.name), Some(millis(elapsed)));
        self.task.workflow().change(|run| run.record(StepSpec { name, result, error, wall_ms, ..StepSpec::default() }));
    }

    /// An ordinary error after an interrupt counts as its consequence, and not as the step's outcome.
    fn is_final(&self, failure: &Failure) -> bool {
        let has_retries = self.task.failures().unwrap_or(0) < self.task.retries().unwrap_or(0);
        failure.is_permanent() || !(has_retries || failure.is_snooze() || self.task.interrupt().is_some())
    }

    /// Returns whether the handler itself is polling the step, and aborts the run otherwise.
    fn check_scope(&self) -> bool {
        let problem = match Scope::current() {
            Scope::Handler(lease) if lease == self.task.lease() => return true,
            Scope::StepCode => "it is inside another step; move it into the handler",
            Scope::Handler(_) | Scope::Other => {
                "it is outside the handler's task; use join! instead of spawn, or Task::block_on in a blocking handler"
            }
        };
        self.task.workflow().change(|run| run.abort(self.permanent_failure(problem), self.task.interrupt()));
        false
    }

    /// Fails the job, and waits for the driver to drop the handler.
    async fn reject(&self, problem: &str) -> StepError {
        self.fail_job(problem);
        pending().await
    }

    fn fail_job(&self, problem: &str) {
        self.fail_attempt(self.permanent_failure(problem));
    }

    fn fail_attempt(&self, failure: Failure) {
        let interrupt = self.task.interrupt();
        self.task.workflow().change(|run| match self.is_open {
            true => run.fail_step(&self.name, failure, interrupt),
            false => run.end(failure, interrupt),
        });
    }

    fn permanent_failure(&self, problem: &str) -> Failure {
        Failure::permanent(format!("cannot complete step '{}': {problem}", self.name))
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        if self.is_open {
            self.task.workflow().change(|run| run.close(&self.name));
        }
    }
}

async fn run_code<T: Serialize, R: Future<Output = Result<T, Failure>>>(code: impl FnOnce() -> R) -> CodeOutcome {
    let started = Instant::now();
    let encoded = async { code().await.map(|value| encode("result", &value, RESULT_BYTES_MAX)) };
    match AssertUnwindSafe(encoded).catch_unwind().await.unwrap_or_else(|payload| Err(Failure::from_panic(payload))) {
        Ok(Ok(result)) => CodeOutcome::Returned(Ok(result), started.elapsed()),
        Ok(Err(error)) => CodeOutcome::Unstorable(error),
        Err(failure) => CodeOutcome::Returned(Err(failure), started.elapsed()),
    }
}

impl<K: Kind> ChildJob for K {
    type Output = K::Output;

    fn into_job(self) -> NewJob {
        NewJob::new(&self)
    }
}

impl ChildJob for NewJob {
    type Output = Value;

    fn into_job(self) -> NewJob {
        self
    }
}

impl<T: DeserializeOwned> ChildJob for NewJob<Submit<T>> {
    type Output = T;

    fn into_job(self) -> NewJob {
        self.replace_target(()).0
    }
}
