//! The steps that a handler calls, and their futures.

use std::{
    future::{pending, poll_fn},
    panic::AssertUnwindSafe,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use futures::FutureExt;
use raftq_api::{StepSpec, StepType};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, value::RawValue};

use super::{
    StepError, StepOptions,
    driver::Scope,
    history::{StepOutcome, StepOutput, StepShape},
    run::{Run, StepCall, Turn},
};
use crate::{
    ClientError, Failure, Kind, NewJob, Submit, Task,
    encoding::{catch_panic, encode_typed},
    request::millis,
    worker::task::check_encoded,
};

const RESULT_BYTES_MAX: usize = 2 << 20;

tokio::task_local! {
    /// Set while [`Task::as_compensation`] polls its steps.
    static IS_COMPENSATION: bool;
}

/// A job that a step can submit: a [`Kind`], a [`NewJob`] of any kind, or a job from
/// [`Client::submit`](crate::Client::submit) that you have not awaited, which has both options and a typed result.
pub trait ChildJob {
    /// The job's result.
    type Output: DeserializeOwned;

    #[doc(hidden)]
    fn into_job(self) -> NewJob;
}

/// How a step's code ended.
struct CodeOutcome {
    result: Result<Box<RawValue>, Failure>,
    elapsed: Duration,
}

/// A step that the handler has reached. Dropping it before its outcome abandons it.
pub(super) struct Step<'a> {
    task: &'a Task,
    name: Arc<str>,
    options: StepOptions,
    /// A repeated name belongs to another step.
    is_open: bool,
}

impl Task {
    /// Runs `code` and stores its result under `name`, or returns the result that an earlier run has stored.
    ///
    /// An error or a panic uses one of the job's retries, after which the step runs again. Without retries left, or if
    /// the error is [permanent](Failure::permanent), the step returns a [`StepError`]. So does a step whose result is not
    /// JSON of at most 2 MiB, with the reason `invalid_result`.
    ///
    /// Await steps in the handler's own task, and combine them with `join!` or `select!`. Dropping the future stops
    /// `code` and abandons the step, which then never runs again.
    pub async fn step<T, F, R>(&self, name: impl AsRef<str>, code: F) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        F: FnOnce() -> R,
        R: Future<Output = Result<T, Failure>>,
    {
        self.step_with(name, StepOptions::new(), code).await
    }

    /// Like [`Task::step`], with [options](StepOptions).
    pub async fn step_with<T, F, R>(&self, name: impl AsRef<str>, options: StepOptions, code: F) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        F: FnOnce() -> R,
        R: Future<Output = Result<T, Failure>>,
    {
        let mut step = Step::new(self, name.as_ref());
        step.options = if step.options.is_compensation { options.compensation() } else { options };
        let shape = StepShape { step_type: StepType::Run, children: 0 };
        if step.admit(shape) {
            step.open(shape, None);
        }
        let output = step.complete(run_code(code, options.timeout)).await?;
        step.decode(output).await
    }

    /// Requests a final run if the job is canceled, in which the unfinished step fails with the reason `canceled` and
    /// later steps can compensate. Call this method before the first step. A job whose handler has received that failure
    /// ends as canceled.
    pub fn compensate_on_cancel(&self) -> Result<(), Failure> {
        self.workflow().change(Run::compensate_on_cancel);
        Ok(())
    }

    /// Marks all steps in `steps` as [compensations](StepOptions::compensation), including children, sleeps and waits for
    /// signals.
    pub async fn as_compensation<F: Future>(&self, steps: F) -> F::Output {
        IS_COMPENSATION.scope(true, steps).await
    }

    /// Returns whether the handler is repeating what an earlier run has done. Meanwhile, [`Task::log`] and
    /// [`Task::set_progress`] repeat nothing.
    pub fn is_replaying(&self) -> bool {
        self.workflow().inspect(Run::is_replaying)
    }

    /// Submits child jobs, waits until each has ended, and returns their results in input order.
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

    /// Waits for `duration`, which counts from the first time that a run reaches this step.
    pub async fn sleep(&self, name: impl AsRef<str>, duration: Duration) -> Result<(), StepError> {
        let mut step = Step::new(self, name.as_ref());
        let define = || Ok(StepSpec { ms: Some(millis(duration)), ..StepSpec::default() });
        step.wait(StepShape { step_type: StepType::Sleep, children: 0 }, define).await.map(drop)
    }
}

impl<'a> Step<'a> {
    pub fn new(task: &'a Task, name: &str) -> Self {
        let is_compensation = IS_COMPENSATION.try_with(|is_set| *is_set).unwrap_or(false);
        Self { task, name: name.into(), options: StepOptions { is_compensation, ..StepOptions::new() }, is_open: false }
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
            let is_new = !self.task.workflow().inspect(|run| run.is_stored(&self.name));
            let name = Arc::clone(&self.name);
            let step_type = shape.step_type;
            match is_new.then(define).transpose() {
                Ok(wait) => self.open(shape, wait.map(|wait| StepSpec { name, step_type, ..wait })),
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
        if let Err(error) = self.task.client().require_node("steps") {
            self.fail_job(&error.to_string());
            return false;
        }
        if !self.check_scope() || self.task.workflow().inspect(Run::has_ended) {
            return false;
        }
        let admission = self.task.workflow().change(|run| run.admit(&self.name, shape));
        admission.inspect_err(|problem| self.fail_job(problem)).is_ok()
    }

    fn open(&mut self, shape: StepShape, new_wait: Option<StepSpec>) {
        if self.task.workflow().inspect(|run| run.is_new(&self.name)) {
            self.task.publish_held_updates();
        } else {
            self.task.drop_held_updates();
        }

        let call = StepCall { shape, options: self.options, new_wait };
        self.task.workflow().change(|run| run.open(&self.name, call));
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
                Turn::Return(outcome) => {
                    self.task.drop_held_updates();
                    self.warn_of_overlap();
                    return Poll::Ready(outcome);
                }
                Turn::RunCode(waker) => {
                    let mut context = Context::from_waker(&waker);
                    if let Poll::Ready(outcome) = Scope::StepCode.enter(|| code.as_mut().poll(&mut context)) {
                        self.finish_code(outcome);
                    }
                }
                Turn::Wait => {}
            }
            Poll::Pending
        })
        .await
    }

    fn warn_of_overlap(&self) {
        if !self.options.is_compensation {
            return;
        }
        if let Some(warning) = self.task.workflow().change(Run::take_overlap_warning) {
            self.task.log(warning);
        }
    }

    fn finish_code(&self, CodeOutcome { result, elapsed }: CodeOutcome) {
        let spec = match result.and_then(|result| Ok(self.task.unless_interrupted(result)?)) {
            Ok(result) => StepSpec { result: Some(result), ..StepSpec::default() },
            Err(failure) if self.is_final(&failure) => {
                // The handler sees only what is recorded.
                tracing::warn!(step = &*self.name, error = %failure, "step failed");
                let spec = failure.to_step_spec();
                self.task.workflow().change(|run| run.keep_original_error(&self.name, failure));
                spec
            }
            Err(failure) => return self.fail_attempt(failure),
        };
        let spec = StepSpec { name: Arc::clone(&self.name), wall_ms: Some(millis(elapsed)), ..spec };
        self.task.workflow().change(|run| run.record(spec));
    }

    /// An ordinary error after an interrupt counts as its consequence, and not as the step's outcome.
    fn is_final(&self, failure: &Failure) -> bool {
        let failures = self.task.workflow().inspect(|run| run.failures_of(&self.name));
        let has_retries = failures < self.options.retries.or(self.task.retries()).unwrap_or(0);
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
        self.task.workflow().change(|run| {
            if self.is_open {
                run.fail_step(&self.name, failure, interrupt);
            } else {
                run.end(failure, interrupt);
            }
        });
    }

    fn permanent_failure(&self, problem: &str) -> Failure {
        Failure::permanent(format!("cannot complete step '{}': {problem}", self.name))
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        if self.is_open {
            self.task.workflow().change(|run| run.close(&self.name, self.task.interrupt()));
            // A replay can also end when the handler drops the loser of a race.
            if !self.task.is_replaying() {
                self.task.drop_held_updates();
            }
        }
    }
}

async fn run_code<T: Serialize + DeserializeOwned, R: Future<Output = Result<T, Failure>>>(
    code: impl FnOnce() -> R,
    limit: Option<Duration>,
) -> CodeOutcome {
    let started = Instant::now();
    let encoded = async {
        let mut running = pin!(async { code().await });
        let result = match limit {
            None => running.await,
            // Code that blocks returns late, without giving the timer a turn.
            Some(limit) => match tokio::time::timeout(limit, &mut running).await {
                Ok(result) if started.elapsed() <= limit => result,
                _ => Err(Failure::from(format!("the step exceeded its time limit of {limit:?}")).with_reason("time")),
            },
        };
        let output = result?;

        // A retry would repeat the step's effect, and failing the job would skip the compensation.
        check_encoded("result", catch_panic(|| encode_typed(&output)), RESULT_BYTES_MAX)
            .map_err(|error| Failure::permanent(error).with_reason("invalid_result"))
    };
    let result =
        AssertUnwindSafe(encoded).catch_unwind().await.unwrap_or_else(|payload| Err(Failure::from_panic(payload)));
    CodeOutcome { result, elapsed: started.elapsed() }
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
