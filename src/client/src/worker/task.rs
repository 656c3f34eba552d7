//! A handler's view of its job.

use std::{
    fmt, mem,
    sync::{Arc, MutexGuard, OnceLock},
    time::{Duration, SystemTime},
};

use raftq_api::{JobId, LeaseId};
use raftq_common::sync::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, value::RawValue};
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;

use super::{
    Interrupt,
    claim::Grant,
    updates::Updates,
    workflow::{self, Workflow},
};
use crate::{
    Client, ClientError, Results, TraceContext,
    encoding::{encode_exact, encode_plain},
};

const PROGRESS_BYTES_MAX: usize = 4 << 10;
const CHECKPOINT_BYTES_MAX: usize = 256 << 10;

/// One attempt to run a job. Clones refer to the same attempt.
///
/// The methods that report progress never block. Their updates reach the cluster within about a second, and before the
/// job's outcome.
#[derive(Clone)]
pub struct Task {
    state: Arc<TaskState>,
}

struct TaskState {
    client: Client,
    grant: Grant,
    meta: Map<String, Value>,
    interrupt: OnceLock<Interrupt>,
    interrupted: Notify,
    updates: Mutex<Updates>,
    /// The updates of a replay since its latest stored step. They are new if no such step follows.
    held_updates: Mutex<Updates>,
    updated: Notify,
    /// Blocking handlers, which outlive their futures. The first of them creates the tracker.
    threads: OnceLock<TaskTracker>,
    workflow: Workflow,
}

impl Task {
    /// Returns the job's ID.
    pub fn id(&self) -> JobId {
        self.state.grant.job.id
    }

    /// Returns the job's kind.
    pub fn kind(&self) -> &str {
        &self.state.grant.op.kind
    }

    /// Returns the job's queue.
    pub fn queue(&self) -> &str {
        &self.state.grant.job.queue
    }

    /// Returns the number of this attempt, starting at 1.
    pub fn attempt(&self) -> u32 {
        self.state.grant.op.attempts
    }

    /// Returns how many retries the job has used. If this equals [`Task::retries`], a failure is permanent. Unlike
    /// [`Task::attempt`], the count excludes snoozes and lost leases, and each recorded step resets it.
    pub fn failures(&self) -> Option<u32> {
        self.workflow().inspect(|run| run.failures())
    }

    /// Returns the job's retry limit.
    pub fn retries(&self) -> Option<u32> {
        self.state.grant.job.retries
    }

    /// Returns when the job was meant to start: its schedule's occurrence, its start time or its submission.
    pub fn scheduled_at(&self) -> Option<SystemTime> {
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(self.state.grant.job.scheduled_at?.0))
    }

    /// Returns the job's tenant, if the job has a tenant.
    pub fn tenant(&self) -> Option<&str> {
        self.state.grant.job.tenant.as_deref()
    }

    /// Returns the lease number, which increases with every claim and can serve as a fencing token.
    pub fn lease(&self) -> LeaseId {
        self.state.grant.lease
    }

    /// Returns the payload as JSON.
    pub fn raw_args(&self) -> &RawValue {
        self.state.grant.op.args.as_deref().unwrap_or(RawValue::NULL)
    }

    /// Returns the application data that the submitter attached.
    pub fn meta(&self) -> &Map<String, Value> {
        &self.state.meta
    }

    /// Returns the submitter's trace context.
    pub fn trace_context(&self) -> TraceContext {
        TraceContext::from_meta(self.meta())
    }

    /// Returns the worker's client, for example to submit more jobs.
    pub fn client(&self) -> &Client {
        &self.state.client
    }

    /// Reads the results of the jobs and groups that this job depends on, in the order of the dependencies.
    pub fn inputs(&self) -> Results {
        self.client().inputs(self.id(), self.lease())
    }

    /// Completes when the handler should stop. This method is cancel safe.
    pub async fn interrupted(&self) -> Interrupt {
        // The future receives every notification after its creation, even before its first poll.
        let signaled = self.state.interrupted.notified();
        if self.interrupt().is_none() {
            workflow::ignore_as_pending_work(self, signaled).await;
        }
        self.interrupt().expect("the reason is set before the notification")
    }

    /// Returns an error if the handler should stop, for use with `?` in a loop.
    pub fn check_interrupt(&self) -> Result<(), Interrupt> {
        self.interrupt().map_or(Ok(()), Err)
    }

    /// Appends a line to the job's log. The line is truncated to 4 KiB, and not repeated by a
    /// [replay](Task::is_replaying).
    pub fn log(&self, line: impl AsRef<str>) {
        let line = line.as_ref();
        self.publish(|updates| updates.push_log(line));
    }

    /// Shows a value while the job runs. Fails if the value is not JSON of at most 4 KiB.
    pub fn set_progress(&self, progress: impl Serialize) -> Result<(), ClientError> {
        let progress = check_encoded("progress", encode_plain(&progress), PROGRESS_BYTES_MAX)?;

        // A handler that is being dropped for a suspension has not come as far as its cleanup code assumes.
        if !self.workflow().inspect(|run| run.is_suspending()) {
            self.publish(|updates| updates.progress = Some(progress));
        }
        Ok(())
    }

    /// Saves a value for the next attempt. Fails if the value is not JSON of at most 256 KiB.
    pub fn save_checkpoint(&self, checkpoint: impl Serialize) -> Result<(), ClientError> {
        let checkpoint = check_encoded("checkpoint", encode_exact(&checkpoint), CHECKPOINT_BYTES_MAX)?;
        self.update(|updates| updates.checkpoint = Some(checkpoint));
        Ok(())
    }

    /// Returns the checkpoint that an earlier attempt saved.
    pub fn checkpoint<T: DeserializeOwned>(&self) -> Result<Option<T>, serde_json::Error> {
        self.state.grant.job.checkpoint.as_deref().map(|saved| serde_json::from_str(saved.get())).transpose()
    }

    pub(super) fn new(client: Client, grant: Grant, workflow: Workflow) -> Self {
        // `meta` is decoded separately, so that one job's unusual data cannot invalidate a whole claim.
        let meta = grant.job.meta.as_deref().and_then(|meta| serde_json::from_str(meta.get()).ok());
        let state = TaskState {
            client,
            grant,
            meta: meta.unwrap_or_default(),
            interrupt: OnceLock::new(),
            interrupted: Notify::new(),
            updates: Mutex::default(),
            held_updates: Mutex::default(),
            updated: Notify::new(),
            threads: OnceLock::new(),
            workflow,
        };
        Self { state: Arc::new(state) }
    }

    /// Returns whether another clone exists. If none does, none can appear.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.state) > 1
    }

    pub(super) fn time_limit(&self) -> Option<Duration> {
        self.state.grant.op.timeout_ms.map(Duration::from_millis)
    }

    pub(super) fn grace_period(&self) -> Option<Duration> {
        self.state.grant.job.grace_ms.map(Duration::from_millis)
    }

    pub(super) fn interrupt(&self) -> Option<Interrupt> {
        self.state.interrupt.get().copied()
    }

    /// Returns `result`, unless the code that produced it may have skipped work because of a shutdown or a time limit. After a
    /// cancellation or a lost lease, the cluster decides whether a result counts.
    pub(super) fn unless_interrupted<T>(&self, result: T) -> Result<T, Interrupt> {
        match self.interrupt() {
            Some(reason @ (Interrupt::Shutdown | Interrupt::TimedOut)) => Err(reason),
            _ => Ok(result),
        }
    }

    /// Asks the handler to stop. The first reason takes precedence.
    pub(super) fn signal(&self, reason: Interrupt) {
        self.state.interrupt.get_or_init(|| reason);
        self.state.interrupted.notify_waiters();
        self.workflow().inspect(|run| run.wake_driver());
    }

    pub(super) fn workflow(&self) -> &Workflow {
        &self.state.workflow
    }

    pub(super) fn granted_steps(&self) -> Option<&RawValue> {
        self.state.grant.job.steps.as_deref()
    }

    pub(super) fn threads(&self) -> &TaskTracker {
        self.state.threads.get_or_init(|| {
            // A closed tracker still accepts threads, and its `wait` completes whenever it has none.
            let threads = TaskTracker::new();
            threads.close();
            threads
        })
    }

    pub(super) fn has_threads(&self) -> bool {
        self.state.threads.get().is_some_and(|threads| !threads.is_empty())
    }

    pub(super) fn updates(&self) -> MutexGuard<'_, Updates> {
        self.state.updates.lock()
    }

    pub(super) async fn wait_for_updates(&self) {
        while self.updates().pending_touches() == 0 {
            self.state.updated.notified().await;
        }
    }

    /// Discards what an earlier run has already sent.
    pub(super) fn drop_held_updates(&self) {
        *self.held_updates() = Updates::default();
    }

    pub(super) fn publish_held_updates(&self) {
        let held_updates = mem::take(&mut *self.held_updates());
        if held_updates.pending_touches() > 0 {
            self.update(|updates| updates.append(held_updates));
        }
    }

    fn held_updates(&self) -> MutexGuard<'_, Updates> {
        self.state.held_updates.lock()
    }

    fn publish(&self, edit: impl FnOnce(&mut Updates)) {
        if self.is_replaying() {
            edit(&mut self.held_updates());
        } else {
            self.update(edit);
        }
    }

    fn update(&self, edit: impl FnOnce(&mut Updates)) {
        edit(&mut self.updates());
        self.state.updated.notify_one();
    }
}

impl fmt::Debug for Task {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Task").field("id", &self.id()).field("kind", &self.kind()).finish_non_exhaustive()
    }
}

/// Returns the JSON of a value that the cluster can store, or else an error that names the value.
pub(super) fn check_encoded(
    name: &str,
    encoded: serde_json::Result<Box<RawValue>>,
    limit: usize,
) -> Result<Box<RawValue>, ClientError> {
    let json = encoded.map_err(|error| ClientError::Usage(format!("cannot encode the {name}: {error}")))?;
    match json.get().len() {
        bytes if bytes > limit => {
            Err(ClientError::Usage(format!("cannot store the {name}: {bytes} bytes exceed the limit of {limit} bytes")))
        }
        _ => Ok(json),
    }
}
