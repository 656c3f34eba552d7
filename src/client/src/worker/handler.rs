//! Turns typed functions and middleware into one chain that takes a task and returns JSON.

use std::{
    panic::{AssertUnwindSafe, resume_unwind},
    sync::Arc,
};

use futures::{FutureExt, future::BoxFuture};
use raftq_api::LeaseItem;
use raftq_types::limits::JOB_TOTAL_BYTES_MAX;
use serde_json::value::RawValue;
use tracing::{Instrument, Span};

use super::{Failure, Task, lease, task::check_encoded, workflow};
use crate::{
    Kind, TraceContext,
    encoding::{catch_panic, encode_typed},
    running_job::RUNNING_JOB,
};

pub(super) type HandlerResult = Result<Box<RawValue>, Failure>;
pub(super) type Handler = Arc<dyn Fn(Task) -> BoxFuture<'static, HandlerResult> + Send + Sync>;
pub(super) type Middleware = Arc<dyn Fn(Task, Next) -> BoxFuture<'static, HandlerResult> + Send + Sync>;

/// The remaining middleware and the handler.
#[derive(Clone)]
pub struct Next {
    handler: Handler,
}

impl Next {
    /// Runs the rest of the chain, and returns the handler's result as JSON. A panic is returned as a [`Failure`].
    pub async fn run(self, task: Task) -> Result<Box<RawValue>, Failure> {
        let call = AssertUnwindSafe(async move { (self.handler)(task).await });
        call.catch_unwind().await.unwrap_or_else(|payload| Err(Failure::from_panic(payload)))
    }

    pub(super) fn new(handler: &Handler, middleware: &[Middleware]) -> Self {
        middleware.iter().rev().cloned().fold(Self { handler: Arc::clone(handler) }, |next, middleware| Self {
            handler: Arc::new(move |task| middleware(task, next.clone())),
        })
    }

    /// Runs the whole chain in the job's span and trace context, and returns the lease call for the outcome.
    pub(super) async fn run_job(self, task: Task) -> LeaseItem {
        let span = tracing::info_span!("job", id = task.id().0, kind = task.kind(), attempt = task.attempt());
        let run = RUNNING_JOB.scope(task.id().0, self.run(task.clone()));

        let result = task.trace_context().scope(run).instrument(span.clone()).await;
        match result.and_then(|result| accept_result(&task, result)) {
            Ok(result) => {
                LeaseItem { outcome: Some(LeaseItem::SUCCESS.into()), result: Some(result), ..lease::call("finish") }
            }
            Err(failure) => {
                let mut call = failure.to_lease_call(task.interrupt());
                // The handler has had its chance to catch the error. If a step has ended the attempt, its call replaces this one.
                let is_own_error = task.interrupt().is_none() || failure.is_permanent();
                call.raised_by_handler = call.fail_reason.is_some() && is_own_error;

                call.step_failed = failure.is_permanent() && failure.failed_step().is_some();
                if call.step_failed {
                    task.workflow().change(|run| run.require_caught_up(task.interrupt()));
                }
                if let Some(error) = call.error.as_deref() {
                    tracing::warn!(parent: &span, error, "job failed");
                }
                call
            }
        }
    }
}

pub(super) fn from_async<K, F, R>(function: F) -> Handler
where
    K: Kind,
    F: Fn(K, Task) -> R + Send + Sync + 'static,
    R: Future<Output = Result<K::Output, Failure>> + Send + 'static,
{
    with_json(move |args: K, task: Task| {
        // Each layer of `async` would otherwise hold its own copy of a large future.
        let handling = Box::pin(function(args, task.clone()));
        async move { workflow::run_handler(&task, async { workflow::drive(&task, handling).await? }).await }
    })
}

fn with_json<K, F, R>(function: F) -> Handler
where
    K: Kind,
    F: Fn(K, Task) -> R + Send + Sync + 'static,
    R: Future<Output = Result<K::Output, Failure>> + Send + 'static,
{
    Arc::new(move |task: Task| {
        let call = decode_args(&task).map(|args| function(args, task.clone()));
        Box::pin(async move {
            let output = call?.await.map_err(|failure| failure.with_step_source(&task))?;
            catch_panic(|| encode_typed(&output))
                .map_err(|error| Failure::permanent(format!("cannot encode the result: {error}")))
        })
    })
}

pub(super) fn from_blocking<K, F>(function: F) -> Handler
where
    K: Kind,
    F: Fn(K, Task) -> Result<K::Output, Failure> + Send + Sync + 'static,
{
    let function = Arc::new(function);
    with_json(move |args: K, task: Task| {
        let function = Arc::clone(&function);
        let span = Span::current();
        let trace = TraceContext::current();
        let threads = task.threads().clone();
        let id = task.id().0;
        let handle = move || workflow::block_on(workflow::run_handler(&task, async { function(args, task.clone()) }));
        let run = move || RUNNING_JOB.sync_scope(id, handle);
        let thread = threads.spawn_blocking(move || span.in_scope(|| trace.sync_scope(run)));

        async move {
            match thread.await {
                Ok(result) => result,
                Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                Err(_runtime_shut_down) => Err(Failure::snooze(std::time::Duration::ZERO)),
            }
        }
    })
}

/// Checks the result of the whole chain, because middleware can replace the handler's outcome.
fn accept_result(task: &Task, result: Box<RawValue>) -> HandlerResult {
    let result = task.unless_interrupted(result)?;
    task.workflow().change(|run| run.require_caught_up(task.interrupt()));
    // A node can close the connection on a huge request, which would look like an outage until the lease expires.
    check_encoded("result", Ok(result), JOB_TOTAL_BYTES_MAX as usize).map_err(Failure::permanent)
}

fn decode_args<K: Kind>(task: &Task) -> Result<K, Failure> {
    serde_json::from_str(task.raw_args().get())
        .map_err(|error| Failure::permanent(format!("cannot decode the payload of kind '{}': {error}", K::NAME)))
}
