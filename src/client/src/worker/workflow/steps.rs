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
use raftq_common::sync::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, value::RawValue};

use super::{
    StepError, StepFuture, StepOptions,
    driver::Scope,
    history::{StepOutcome, StepOutput, StepShape},
    run::{INNER_NAME_BYTES_MAX, Run, StepCall, Turn, check_name},
    undo::{Decoder, Undo},
};
use crate::{
    ClientError, Failure, Kind, NewJob, Submit, Task,
    encoding::{catch_panic, encode_typed},
    request::millis,
    running_job::ADMISSION,
    worker::task::check_encoded,
};

type ChildResults<T> = Result<Vec<T>, StepError>;
type PartialResults<T> = Vec<Option<T>>;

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
struct CodeOutcome {
    result: Result<Box<RawValue>, Failure>,
    elapsed: Duration,
}

/// A step that the handler has reached. Dropping it before its outcome abandons it.
pub(super) struct Step<'a> {
    task: &'a Task,
    name: Arc<str>,
    options: StepOptions,
    undo: Arc<Mutex<Option<Undo>>>,
    /// The step runs an undo, whose errors are never recorded.
    is_undo: bool,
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
    pub fn step<T, F, R>(
        &self,
        name: impl AsRef<str>,
        code: F,
    ) -> StepFuture<T, impl Future<Output = Result<T, StepError>>>
    where
        T: Serialize + DeserializeOwned,
        F: FnOnce() -> R,
        R: Future<Output = Result<T, Failure>>,
    {
        self.step_with(name, StepOptions::new(), code)
    }

    /// Like [`Task::step`], with [options](StepOptions).
    pub fn step_with<T, F, R>(
        &self,
        name: impl AsRef<str>,
        options: StepOptions,
        code: F,
    ) -> StepFuture<T, impl Future<Output = Result<T, StepError>>>
    where
        T: Serialize + DeserializeOwned,
        F: FnOnce() -> R,
        R: Future<Output = Result<T, Failure>>,
    {
        let mut step = Step::new(self, name.as_ref());
        step.options = options;
        StepFuture { undo: Arc::clone(&step.undo), decode: StepOutput::value, future: step.run(code) }
    }

    /// Marks a change to the handler's steps. Returns false for a workflow that had already passed this point without
    /// the call, and true otherwise. Every replay gets the same answer.
    pub fn changed(&self, name: &str) -> bool {
        let step = Step::new(self, &format!("changed({name})"));
        if Scope::current() == Scope::StepCode {
            step.check_scope();
        } else if let Err(problem) = check_name(name, INNER_NAME_BYTES_MAX) {
            step.fail_job(&problem);
        }
        self.workflow().change(|run| run.changed(Arc::clone(&step.name)))
    }

    /// Returns whether the handler is repeating what an earlier run has done. Meanwhile, [`Task::log`] and
    /// [`Task::set_progress`] repeat nothing.
    pub fn is_replaying(&self) -> bool {
        self.workflow().inspect(Run::is_replaying)
    }

    /// Submits child jobs, waits until each has ended, and returns their results in input order.
    ///
    /// An [undo](StepFuture::undo) receives an `Option` for each child, which is `None` unless the child has succeeded.
    ///
    /// # Errors
    /// If any child did not succeed. [`StepError::children`] has every outcome.
    pub fn all<J: ChildJob>(
        &self,
        name: impl AsRef<str>,
        jobs: impl IntoIterator<Item = J>,
    ) -> StepFuture<PartialResults<J::Output>, impl Future<Output = ChildResults<J::Output>>> {
        self.children(name, jobs.into_iter().map(J::into_job).collect(), StepOutput::values, StepOutput::partial_values)
    }

    /// Like [`Task::all`], for one job.
    pub fn child<J: ChildJob>(
        &self,
        name: impl AsRef<str>,
        job: J,
    ) -> StepFuture<J::Output, impl Future<Output = Result<J::Output, StepError>>> {
        let decode: Decoder<J::Output> = |output| Ok(output.values()?.remove(0));
        self.children(name, vec![job.into_job()], decode, decode)
    }

    /// Waits for `duration`, which counts from the first time that a run reaches this step.
    pub async fn sleep(&self, name: impl AsRef<str>, duration: Duration) -> Result<(), StepError> {
        let shape = StepShape { step_type: StepType::Sleep, ..StepShape::default() };
        let define = || Ok(StepSpec { ms: Some(millis(duration)), ..StepSpec::default() });
        Step::new(self, name.as_ref()).wait(shape, define, |_| Ok(())).await
    }

    fn children<T, U>(
        &self,
        name: impl AsRef<str>,
        jobs: Vec<NewJob>,
        decode: Decoder<T>,
        decode_for_undo: Decoder<U>,
    ) -> StepFuture<U, impl Future<Output = Result<T, StepError>>> {
        let step = Step::new(self, name.as_ref());
        let digest = Some(NewJob::digest(&jobs));
        let shape =
            StepShape { step_type: StepType::Children, children: jobs.len(), signal: None, digest: digest.clone() };
        let define = move || {
            let jobs = jobs.into_iter().map(|job| self.client().encode_child(job));
            Ok(StepSpec { jobs: jobs.collect::<Result<_, _>>()?, digest, ..StepSpec::default() })
        };
        StepFuture { undo: Arc::clone(&step.undo), decode: decode_for_undo, future: step.wait(shape, define, decode) }
    }
}

impl<'a> Step<'a> {
    pub fn new(task: &'a Task, name: &str) -> Self {
        let options = StepOptions::new();
        Self { task, name: name.into(), options, undo: Arc::default(), is_undo: false, is_open: false }
    }

    /// Runs the undo of the step `name`. An error ends the run.
    pub async fn undo<R: Future<Output = Result<(), Failure>>>(task: &'a Task, name: &str, code: impl FnOnce() -> R) {
        let mut step = Self::new(task, &format!("undo({name})"));
        step.is_undo = true;
        drop(step.run(code).await);
    }

    /// Returns the outcome of a wait. `define` runs only if the wait is new.
    pub async fn wait<T>(
        mut self,
        shape: StepShape,
        define: impl FnOnce() -> Result<StepSpec, ClientError>,
        decode: Decoder<T>,
    ) -> Result<T, StepError> {
        let (name, step_type) = (Arc::clone(&self.name), shape.step_type);
        if let Err(problem) = self.open(shape, || Ok(Some(StepSpec { name, step_type, ..define()? }))) {
            self.fail_job(&problem);
        } else if !self.is_open && !self.task.workflow().inspect(Run::has_ended) {
            // The step has no children.
            return self.decode(StepOutput::default(), decode).await;
        }
        self.decode(self.complete(pending()).await?, decode).await
    }

    async fn run<T: Serialize + DeserializeOwned, R: Future<Output = Result<T, Failure>>>(
        mut self,
        code: impl FnOnce() -> R,
    ) -> Result<T, StepError> {
        self.open(StepShape::default(), || Ok(None)).unwrap_or_else(|problem| self.fail_job(&problem));
        let output = self.complete(ADMISSION.scope(None, run_code(code, self.options.timeout))).await?;
        self.decode(output, StepOutput::value).await
    }

    /// A value of the wrong type is not a [`StepError`], which would undo a step that has succeeded.
    async fn decode<T>(&self, output: StepOutput, decode: Decoder<T>) -> Result<T, StepError> {
        match decode(output) {
            Ok(value) => return Ok(value),
            Err(error) => self.fail_job(&format!("cannot decode its result: {error}")),
        }
        pending().await
    }

    /// Opens the step, unless the run has ended or the step waits for no children.
    fn open(
        &mut self,
        shape: StepShape,
        define: impl FnOnce() -> Result<Option<StepSpec>, ClientError>,
    ) -> Result<(), String> {
        let (task, name, workflow) = (self.task, &self.name, self.task.workflow());
        task.client().require_node("steps").map_err(|error| error.to_string())?;
        if !self.check_scope() || workflow.inspect(Run::has_ended) {
            return Ok(());
        }

        let undo = self.undo.lock().take();
        let call = StepCall { shape, retries: self.options.retries, has_undo: undo.is_some() };
        workflow.change(|run| run.admit(name, &call, task.interrupt()))?;
        if workflow.inspect(Run::has_ended) || (call.shape.step_type == StepType::Children && call.shape.children == 0)
        {
            return Ok(());
        }

        let is_stored = workflow.inspect(|run| run.is_stored(name));
        let new_wait = if is_stored { None } else { define().map_err(|error| error.to_string())? };
        if workflow.inspect(|run| run.is_new(name)) {
            task.publish_held_updates();
        } else {
            task.drop_held_updates();
        }

        if let Some(undo) = undo.filter(|_| workflow.inspect(|run| run.undos.is_collecting)) {
            workflow.change(|run| run.undos.code.insert(Arc::clone(name), undo));
        }
        workflow.change(|run| run.open(name, call, new_wait));
        self.is_open = true;
        Ok(())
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

    fn finish_code(&self, CodeOutcome { result, elapsed }: CodeOutcome) {
        let spec = match result.and_then(|result| Ok(self.task.unless_interrupted(result)?)) {
            Ok(result) => StepSpec { result: Some(result), ..StepSpec::default() },
            Err(failure) if !self.is_undo && self.is_final(&failure) => {
                // The handler sees only what is recorded.
                tracing::warn!(step = &*self.name, error = %failure, "step failed");
                let spec = failure.to_step_spec();
                self.task.workflow().change(|run| run.original_errors.insert(Arc::clone(&self.name), failure));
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
        Failure::invalid_step(format!("cannot complete step '{}': {problem}", self.name))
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

        // A retry would repeat the step's effect, and failing the job would skip the undos.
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
