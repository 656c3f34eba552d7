//! Runs jobs with async or blocking handlers.
//!
//! ```text
//!   the application's runtime             the worker's own thread
//!   ┌──────────────────────────┐          ┌───────────────────────────────────────────────┐
//!   │ middleware ──► handler   │◄─ spawn ─│ attempt (one per job) ──► batcher ──► leases  │
//!   │ (one task per job)       │─ Task ──►│ session: offer, stops, registration, shutdown │
//!   └──────────────────────────┘          └───────────────────────────────────────────────┘
//! ```
//!
//! The worker's thread has its own runtime and connections and runs no application code, so leases are renewed even
//! while handlers block every thread of the application's runtime.

mod attempt;
mod claim;
mod contact;
mod failure;
mod handler;
mod inline;
mod job_slot;
mod lease;
mod session;
mod stops;
mod stuck;
mod summary;
mod supervisor;
mod task;
mod updates;
mod workflow;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt;
use tokio::{runtime, sync::oneshot};
use tokio_util::sync::CancellationToken;

pub use self::{
    failure::{Failure, Interrupt},
    handler::Next,
    task::Task,
    workflow::{ChildJob, StepError, StepErrorKind, StepFuture, StepOptions, WaitFor},
};
use self::{
    handler::{Handler, HandlerResult, Middleware},
    session::Session,
};
use crate::{Client, ClientError, Kind};

const SLOTS_DEFAULT: u32 = 10;
const GRACE_PERIOD_DEFAULT: Duration = Duration::from_secs(5);
const PENDING_WORK_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// Practically unlimited, but small enough that adding the timeout to an instant cannot overflow.
const PENDING_WORK_TIMEOUT_MAX: Duration = Duration::from_hours(365 * 24);
const CONTACT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const HISTORY_CACHE_BYTES_DEFAULT: usize = 64 << 20;

/// Claims jobs and runs their handlers as tasks of the current tokio runtime.
///
/// Jobs run at least once, so a handler must tolerate a second run.
#[derive(Clone)]
#[must_use = "a worker does nothing until you run it"]
pub struct Worker {
    client: Client,
    id: Option<String>,
    queues: BTreeSet<Arc<str>>,
    queues_of_kinds: BTreeSet<Arc<str>>,
    slots: u32,
    grace_period: Duration,
    stop_timeout: Option<Duration>,
    pending_work_timeout: Duration,
    contact_timeout: Duration,
    exit_when_stuck: Option<Duration>,
    history_cache_bytes: usize,
    handlers: BTreeMap<Arc<str>, Handler>,
    duplicate_kind: Option<&'static str>,
    middleware: Vec<Middleware>,
}

impl Worker {
    /// Creates a worker without handlers.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            id: None,
            queues: BTreeSet::new(),
            queues_of_kinds: BTreeSet::new(),
            slots: SLOTS_DEFAULT,
            grace_period: GRACE_PERIOD_DEFAULT,
            stop_timeout: None,
            pending_work_timeout: PENDING_WORK_TIMEOUT_DEFAULT,
            contact_timeout: CONTACT_TIMEOUT_DEFAULT,
            exit_when_stuck: None,
            history_cache_bytes: HISTORY_CACHE_BYTES_DEFAULT,
            handlers: BTreeMap::new(),
            duplicate_kind: None,
            middleware: Vec::new(),
        }
    }

    /// Sets the name in `raftq workers`. The default has the hostname, the process ID and a random suffix.
    pub fn id(self, id: impl Into<String>) -> Self {
        Self { id: Some(id.into()), ..self }
    }

    /// Serves this queue instead of the default, which is the [`Kind::QUEUE`] of each handler. Call this method once for
    /// each queue, including any default queue that the worker should still serve.
    pub fn queue(mut self, queue: &str) -> Self {
        self.queues.insert(queue.into());
        self
    }

    /// Sets the maximum number of concurrent jobs. The default is 10.
    pub fn slots(self, slots: u32) -> Self {
        Self { slots, ..self }
    }

    /// Sets how long handlers can continue after a shutdown begins, before they are interrupted. The default is 5 s.
    pub fn grace_period(self, grace_period: Duration) -> Self {
        Self { grace_period, ..self }
    }

    /// Sets how long an interrupted handler has to return, before its future is dropped. A job's own
    /// [grace period](crate::NewJob::grace) takes precedence. The default is 3 s, or 5 s after a time limit or a
    /// cancellation.
    pub fn stop_timeout(self, stop_timeout: Duration) -> Self {
        Self { stop_timeout: Some(stop_timeout), ..self }
    }

    /// Sets how long a blocked workflow stays in memory if a combinator such as `FuturesUnordered` hides whether it has
    /// I/O or timers outside its steps. After that, the job suspends with a warning in its log. The default is 30 s.
    pub fn pending_work_timeout(self, timeout: Duration) -> Self {
        Self { pending_work_timeout: timeout.min(PENDING_WORK_TIMEOUT_MAX), ..self }
    }

    /// Sets how long the cluster can be unavailable before the worker logs an error. The default is 30 s.
    pub fn contact_timeout(self, contact_timeout: Duration) -> Self {
        Self { contact_timeout, ..self }
    }

    /// Ends the process with status 1 once handlers that ignore their interruption have left no usable slot for this long,
    /// so that its supervisor restarts it. By default, the worker only reports such handlers.
    pub fn exit_when_stuck(self, delay: Duration) -> Self {
        Self { exit_when_stuck: Some(delay), ..self }
    }

    /// Limits the memory for the steps of suspended workflows, which the worker otherwise fetches again for each replay.
    /// The default is 64 MiB.
    pub fn history_cache_bytes(self, history_cache_bytes: usize) -> Self {
        Self { history_cache_bytes, ..self }
    }

    /// Runs jobs of the kind `K` with an async function.
    pub fn handle<K, F, R>(self, handler: F) -> Self
    where
        K: Kind,
        F: Fn(K, Task) -> R + Send + Sync + 'static,
        R: Future<Output = Result<K::Output, Failure>> + Send + 'static,
    {
        self.register::<K>(handler::from_async(handler))
    }

    /// Runs jobs of the kind `K` on tokio's blocking threads. A thread cannot be stopped from outside, so a long
    /// handler should call [`Task::check_interrupt`] regularly. It runs steps with [`Task::block_on`].
    pub fn handle_blocking<K, F>(self, handler: F) -> Self
    where
        K: Kind,
        F: Fn(K, Task) -> Result<K::Output, Failure> + Send + Sync + 'static,
    {
        self.register::<K>(handler::from_blocking(handler))
    }

    /// Wraps every handler. The middleware that you add first is the outermost.
    pub fn middleware<F, R>(mut self, middleware: F) -> Self
    where
        F: Fn(Task, Next) -> R + Send + Sync + 'static,
        R: Future<Output = HandlerResult> + Send + 'static,
    {
        self.middleware.push(Arc::new(move |task, next| middleware(task, next).boxed()));
        self
    }

    /// Like [`Worker::run_until`], without a shutdown signal.
    pub async fn run(self) -> Result<(), ClientError> {
        self.run_until(std::future::pending::<()>()).await
    }

    /// Runs jobs until `shutdown` completes, and then shuts down gracefully. Dropping the future starts the same
    /// shutdown in the background.
    ///
    /// # Errors
    /// The worker outlasts outages, and fails only if its configuration is invalid or its token is rejected.
    pub async fn run_until(self, shutdown: impl Future) -> Result<(), ClientError> {
        self.client.require_node("a worker that runs by itself")?;
        self.validate()?;
        let stopping = CancellationToken::new();
        let _stop_on_drop = stopping.clone().drop_guard();
        let mut stopped = start_thread(Session::new(self, stopping.clone())?)?;
        let result = tokio::select! {
            result = &mut stopped => result,
            () = shutdown.map(drop) => {
                stopping.cancel();
                stopped.await
            }
        };
        result.expect("the worker's thread runs no application code and does not panic")
    }

    fn served_queues(&self) -> &BTreeSet<Arc<str>> {
        if self.queues.is_empty() { &self.queues_of_kinds } else { &self.queues }
    }

    fn register<K: Kind>(mut self, handler: Handler) -> Self {
        self.queues_of_kinds.insert(K::QUEUE.into());
        if self.handlers.insert(K::NAME.into(), handler).is_some() {
            self.duplicate_kind = Some(K::NAME);
        }
        self
    }

    pub(crate) fn validate(&self) -> Result<(), ClientError> {
        let problem = if let Some(kind) = self.duplicate_kind {
            format!("the kind '{kind}' has two handlers; give each kind a different name")
        } else if self.handlers.is_empty() {
            "no handler is registered; call Worker::handle first".to_owned()
        } else if self.slots == 0 {
            "the number of slots is 0; set at least 1".to_owned()
        } else {
            return Ok(());
        };
        Err(ClientError::Usage(format!("cannot start the worker: {problem}")))
    }
}

fn start_thread(session: Arc<Session>) -> Result<oneshot::Receiver<Result<(), ClientError>>, ClientError> {
    let start_error = |error| ClientError::Usage(format!("cannot start the worker's thread: {error}"));
    let (sender, stopped) = oneshot::channel();
    let run = move || {
        let result =
            runtime::Builder::new_current_thread().enable_all().build().map_err(start_error).and_then(|runtime| {
                let result = runtime.block_on(session.run());
                // A pending DNS lookup must not delay the return.
                runtime.shutdown_background();
                result
            });
        // The application might have dropped the worker's future.
        let _ = sender.send(result);
    };

    std::thread::Builder::new().name("raftq-worker".into()).spawn(run).map_err(start_error)?;
    Ok(stopped)
}
