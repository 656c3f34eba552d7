//! The [`Runner`], which accepts tasks, runs them through the supervisor, and returns reports.

mod attempt;
mod cluster_access;
pub(crate) mod environment;
pub mod exec_args;
mod inherit_cwd;
mod jobs_file;
pub mod missing_paths;
mod non_finite;
mod orphans;
mod output_writer;
pub mod report;
pub mod scratch;
pub(crate) mod scratch_root;
mod share;
pub mod shutdown_detection;
pub mod supervisor_client;
pub mod task_state;
mod watchdog;

use std::{
    collections::{HashMap, VecDeque},
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use raftq_common::{clock::boottime::Boottime, os::abort_on_panic::abort_on_panic, task, token::SigningKey};
use raftq_output::OutputStore;
use raftq_types::ids::{JobId, LeaseId};
use tokio::{
    runtime,
    sync::{oneshot, watch},
    task::JoinHandle,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    protocol::{FromSupervisor, ToSupervisor, failure_reason::FailureReason},
    resources::ResourceAssignment,
    runner::{
        attempt::run_attempt,
        cluster_access::ProgramDirectory,
        environment::HostEnvironment,
        report::AttemptReport,
        scratch::ScratchPool,
        scratch_root::HEARTBEAT_INTERVAL,
        supervisor_client::{Outbox, SupervisorHandle, SupervisorOptions, keep_running},
        task_state::{LiveTail, TaskState, TaskUpdates},
    },
    sys::{
        blocking::run_blocking,
        capacity::{Capacity, free_disk_mb},
    },
};

/// Printed before the process exits because it can no longer reach its commands.
const FATAL_MESSAGE: &str =
    "the connection to the command supervisor failed; exiting, and the running jobs will be rerun";
const TAIL_TIMEOUT: Duration = Duration::from_secs(2);
/// How many last tails are kept, of at most 64 KiB each.
const LAST_TAILS_MAX: usize = 128;
/// How long processes that wait in the kernel may take to die, beyond their grace.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// One attempt at one op.
#[derive(Clone, Debug)]
pub struct Task {
    pub job: JobId,
    pub op: u32,
    pub attempt: u32,
    /// Unique among all runs of this runner.
    pub lease: LeaseId,
    pub kind: String,
    /// The arguments, as JSON.
    pub args: String,
    /// The variables that the command inherits from its submitter, as a JSON object of strings. The op's own `env`
    /// replaces them.
    pub environment: Option<String>,
    pub cluster: ClusterAccess,
    /// Whether the lease has [`Runner::credential_key`], so that the command gets a credential.
    pub needs_credential: bool,
    /// The checkpoint of the previous attempt.
    pub checkpoint: Option<Vec<u8>>,
    /// The results of the earlier ops, as [`super::leases::actions::encode_earlier_results`] writes them. `None` for
    /// the first op.
    pub results: Option<String>,
    pub keep_output: bool,
    /// Whether the file for standard output has the output of a job that this job replaces.
    pub replaces_stdout: bool,
    /// The files that every attempt starts afresh, if they receive its standard output or error.
    pub declared_outputs: Vec<String>,
    /// The job's memory request. A command that exceeds it is killed only if the machine runs low on memory.
    pub needs_ram_mb: u64,
    /// The job's own grace period, which replaces [`SupervisorOptions::grace_ms`].
    pub grace_ms: Option<u64>,
    /// When the job was meant to start.
    pub scheduled_at: Option<raftq_types::ids::WallMs>,
    pub permit: RunPermit,
}

/// How a command reaches the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterAccess {
    /// The value of `RAFTQ_SERVER` in its environment.
    pub servers: String,
    /// The CA file for verifying the nodes, if they use a custom CA (`RAFTQ_CA`).
    pub ca: Option<PathBuf>,
}

/// Until when a task may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunPermit {
    /// While this node is the leader, as reported through [`Runner::set_leadership_deadline`].
    Leadership,
    /// Until this time, or a later time from [`Runner::extend_lease`]. The command then receives TERM, and KILL
    /// `loss_grace_ms` later. Both must happen before the lease expires.
    Lease(Boottime),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelMode {
    /// Sends TERM, and KILL after the grace period.
    Term,
    /// Sends KILL immediately.
    Kill,
}

/// Some process trees did not exit in time. The supervisor keeps killing them, and their runs finish when they are
/// gone.
#[derive(Debug, thiserror::Error)]
#[error("{0} process trees did not exit")]
pub struct KillTimeoutError(pub usize);

/// Runs tasks. Cheap to clone: all clones are the same runner.
#[derive(Clone)]
pub struct Runner {
    shared: Arc<RunnerInner>,
    link_runtime: runtime::Handle,
    link_task: Arc<Mutex<Option<JoinHandle<()>>>>,
}

pub(crate) struct RunnerInner {
    pub(crate) options: SupervisorOptions,
    pub(crate) marker: String,
    pub(crate) outbox: Outbox,
    pub(crate) shutdown: CancellationToken,
    /// The number of consecutive pings without a response.
    pub(crate) unanswered_pings: AtomicU32,
    pub(crate) scratch_pool: ScratchPool,
    pub(crate) host_env: HostEnvironment,
    program_directory: Option<ProgramDirectory>,
    signing_key: SigningKey,
    tasks: Mutex<HashMap<u64, Arc<TaskState>>>,
    /// The final tails of recent commands that wrote more than their reports hold, oldest first. These serve clients
    /// that follow the output.
    last_tails: Mutex<VecDeque<(u64, LiveTail)>>,
    running: watch::Sender<usize>,
    alive_until: watch::Sender<Boottime>,
    /// The serial numbers of the last deadline that was sent, and of the last one that the supervisor confirmed.
    alive_serial: AtomicU64,
    confirmed_serial: AtomicU64,
    /// When the supervisor last received a stop signal.
    signaled_at: watch::Sender<Option<Boottime>>,
    background_tasks: TaskTracker,
}

impl Runner {
    /// Must be called within a tokio runtime.
    pub fn new(supervisor: SupervisorHandle) -> Self {
        Self::with_runtime(runtime::Handle::current(), supervisor)
    }

    /// Creates a runner whose connection to the supervisor is served by `link_runtime`.
    pub fn with_runtime(link_runtime: runtime::Handle, supervisor: SupervisorHandle) -> Self {
        let program_directory = ProgramDirectory::create(supervisor.scratch_root(), &supervisor.options)
            .inspect_err(|error| tracing::warn!(%error, "cannot put raftq on the PATH of commands"));
        let shared = Arc::new(RunnerInner {
            options: supervisor.options.clone(),
            marker: supervisor.marker.clone(),
            outbox: Outbox::new(),
            shutdown: CancellationToken::new(),
            unanswered_pings: AtomicU32::new(0),
            scratch_pool: ScratchPool::new(Arc::clone(&supervisor.directory)),
            host_env: HostEnvironment::capture(&supervisor.options.pass_env),
            program_directory: program_directory.ok(),
            signing_key: SigningKey::draw(),
            tasks: Mutex::default(),
            last_tails: Mutex::default(),
            running: watch::Sender::new(0),
            alive_until: watch::Sender::new(Boottime::ZERO),
            alive_serial: AtomicU64::new(0),
            confirmed_serial: AtomicU64::new(0),
            signaled_at: watch::Sender::new(None),
            background_tasks: TaskTracker::new(),
        });

        shared
            .background_tasks
            .spawn(abort_on_panic(FATAL_MESSAGE, task::boxed(heartbeat_scratch_root(shared.clone()))));
        let link_task =
            link_runtime.spawn(abort_on_panic(FATAL_MESSAGE, task::boxed(keep_running(shared.clone(), supervisor))));
        Self { shared, link_runtime, link_task: Arc::new(Mutex::new(Some(link_task))) }
    }

    /// The runtime for the task that calls [`Self::set_leadership_deadline`].
    pub fn link_runtime(&self) -> &runtime::Handle {
        &self.link_runtime
    }

    /// Returns this machine's capacity for jobs.
    pub fn machine_capacity(&self) -> Capacity {
        Capacity::detect(&self.shared.options.scratch)
    }

    /// The public key that verifies the credentials of this runner's commands.
    pub fn credential_key(&self) -> [u8; 32] {
        self.shared.signing_key.public_key()
    }

    /// Whether commands run as another user than this process.
    pub fn switches_user(&self) -> bool {
        self.shared.options.users.always_switches_user()
    }

    /// This process's private directory on the scratch disk.
    pub(crate) fn scratch_root(&self) -> PathBuf {
        self.shared.scratch_pool.root.path().to_owned()
    }

    /// Returns the current free space on the scratch disk.
    pub fn free_disk_mb(&self) -> u64 {
        free_disk_mb(&self.shared.options.scratch)
    }

    /// Sets the deadline for tasks with [`RunPermit::Leadership`]. They can run until that time, and new tasks wait for
    /// a later deadline once it has passed. Returns a serial number for [`Self::confirmed_deadline`].
    pub fn set_leadership_deadline(&self, until: Boottime) -> u64 {
        let mut serial = 0;
        // Notify the supervisor before waking the waiting tasks, so that the deadline precedes their start requests.
        self.shared.alive_until.send_modify(|deadline| {
            *deadline = until;
            serial = self.shared.send_deadline(until);
        });
        serial
    }

    /// The serial number of the newest deadline that the supervisor has confirmed. Also requests a new confirmation.
    pub fn confirmed_deadline(&self) -> u64 {
        self.shared.outbox.send(&ToSupervisor::Ping);
        self.shared.confirmed_serial.load(Ordering::Relaxed)
    }

    /// Extends the lease of a task with [`RunPermit::Lease`]. The time never goes back.
    pub fn extend_lease(&self, lease: LeaseId, until: Boottime) {
        if let Some(state) = self.shared.task(lease.0) {
            // Update the task first. If its start request has not been sent, the supervisor ignores the message, and
            // the request carries the new deadline instead.
            state.extend(until);
            self.shared.outbox.send(&ToSupervisor::Extend { lease: lease.0, until });
        }
    }

    /// Starts a task. An invalid task produces a report that describes the error.
    pub fn run(&self, task: Task) -> TaskHandle {
        self.run_with(task, ResourceAssignment::default(), Vec::new())
    }

    /// Starts a task once the process trees of `earlier_runs` are gone, and tells its command which cores and devices
    /// to use.
    pub fn run_with(&self, task: Task, assignment: ResourceAssignment, earlier_runs: Vec<TaskHandle>) -> TaskHandle {
        let lease = task.lease.0;
        let lease_deadline = match task.permit {
            RunPermit::Leadership => None,
            RunPermit::Lease(until) => Some(until),
        };
        let (exit_sender, exit_receiver) = oneshot::channel();
        let (report_sender, report) = watch::channel(None);
        let state = Arc::new(TaskState::new(lease_deadline, task.checkpoint.clone(), exit_sender));
        let handle =
            TaskHandle { shared: self.shared.clone(), lease, grace_ms: task.grace_ms, state: state.clone(), report };

        // Register before spawning, so that `kill_all` finds the task as soon as this call returns.
        if !self.shared.register(lease, &state) {
            let error = "the lease is already running, or the runner has stopped";
            report_sender.send_replace(Some(Arc::new(AttemptReport::unstarted(FailureReason::StartFailed, error))));
            return handle;
        }

        let shared = self.shared.clone();
        self.shared.background_tasks.spawn(async move {
            // A stopped task need not wait, because its attempt starts no command.
            for earlier_run in earlier_runs {
                state.stopped.run_until_cancelled(earlier_run.wait()).await;
            }

            let report = run_attempt(&shared, task, &assignment, &state, exit_receiver).await;
            // Publish the report before updating the count, so that a caller that waits for zero finds every report.
            report_sender.send_replace(Some(Arc::new(report)));
            shared.forget(lease);
        });
        handle
    }

    /// The files of long outputs, if there are any.
    pub fn outputs(&self) -> Option<&Arc<OutputStore>> {
        self.shared.options.outputs.store()
    }

    /// Returns the last 32 KiB of each stream of a recently finished command, or `None` if the report holds as much.
    pub fn last_tail(&self, lease: LeaseId) -> Option<LiveTail> {
        let tails = self.shared.last_tails.lock().expect("no holder of this lock panics");
        tails.iter().rfind(|(owner, _)| *owner == lease.0).map(|(_, tail)| tail.clone())
    }

    /// Stops all tasks with the reason `interrupted`, and waits until every process tree is gone.
    pub async fn kill_all(&self, grace: Duration) -> Result<(), KillTimeoutError> {
        let grace_ms = grace.as_millis() as u64;
        for (lease, state) in self.shared.tasks() {
            self.shared.stop(lease, &state, FailureReason::Interrupted, grace_ms);
        }
        self.wait_until_idle(grace + KILL_TIMEOUT).await
    }

    /// Waits until nothing runs.
    pub async fn wait_until_idle(&self, time_limit: Duration) -> Result<(), KillTimeoutError> {
        let mut running = self.shared.running.subscribe();
        let idle = tokio::time::timeout(time_limit, running.wait_for(|count| *count == 0)).await;
        if idle.is_ok() { Ok(()) } else { Err(KillTimeoutError(self.running())) }
    }

    /// When a stop signal was last sent to all processes, including the commands.
    pub(crate) fn commands_signaled_at(&self) -> Option<Boottime> {
        *self.shared.signaled_at.borrow()
    }

    pub fn running(&self) -> usize {
        *self.shared.running.borrow()
    }

    /// Kills all commands, stops the supervisor, and waits for both.
    pub async fn stop(&self) {
        // The commands go first, because their exit reports need the link to the supervisor.
        let loss_grace = Duration::from_millis(self.shared.options.loss_grace_ms);
        if let Err(error) = self.kill_all(loss_grace).await {
            tracing::error!(%error, "cannot stop the commands");
        }

        self.shared.shutdown.cancel();
        let link_task = self.link_task.lock().expect("no holder of this lock panics").take();
        if let Some(link_task) = link_task
            && let Err(error) = link_task.await
        {
            tracing::error!(%error, "the supervisor's monitor task failed");
        }

        // Attempts use the scratch directory until their tasks end.
        self.shared.background_tasks.close();
        self.shared.background_tasks.wait().await;
        let root = Arc::clone(&self.shared.scratch_pool.root);
        if let Err(error) = run_blocking(move || root.remove()).await.and_then(|removed| removed) {
            let path = self.shared.scratch_pool.root.path().display();
            tracing::warn!(%error, %path, "cannot remove the scratch directory");
        }
    }
}

/// Prevents machines that share the file system from treating this runner's directory as abandoned.
async fn heartbeat_scratch_root(shared: Arc<RunnerInner>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(HEARTBEAT_INTERVAL) => {}
            () = shared.shutdown.cancelled() => return,
        }
        let root = Arc::clone(&shared.scratch_pool.root);
        drop(run_blocking(move || root.heartbeat()).await);
    }
}

/// A handle for a running or finished task. Clones refer to the same task, and dropping them does not stop it.
#[derive(Clone)]
pub struct TaskHandle {
    shared: Arc<RunnerInner>,
    lease: u64,
    grace_ms: Option<u64>,
    state: Arc<TaskState>,
    report: watch::Receiver<Option<Arc<AttemptReport>>>,
}

impl TaskHandle {
    pub fn lease(&self) -> LeaseId {
        LeaseId(self.lease)
    }

    /// Waits until the whole process tree is gone.
    pub async fn wait(&self) -> Arc<AttemptReport> {
        let mut receiver = self.report.clone();
        if let Ok(report) = receiver.wait_for(Option::is_some).await {
            return report.clone().expect("waited for");
        }

        // The attempt's task was dropped without a report.
        let error = "the runner has stopped";
        Arc::new(match self.pid() {
            Some(_) => AttemptReport::failure(FailureReason::Interrupted, error),
            None => AttemptReport::unstarted(FailureReason::Interrupted, error),
        })
    }

    /// Stops the task for a user, with the reason `killed`. A second call may change TERM to KILL.
    pub fn cancel(&self, mode: CancelMode) {
        let grace_ms = if mode == CancelMode::Kill { 0 } else { self.shared.grace_ms(self.grace_ms) };
        self.shared.stop(self.lease, &self.state, FailureReason::Killed, grace_ms);
    }

    /// Stops the task because the cluster reports that its time limit has passed.
    pub(crate) fn time_out(&self) {
        self.shared.stop(self.lease, &self.state, FailureReason::Time, self.shared.grace_ms(self.grace_ms));
    }

    /// The job's own grace period, if it has one.
    pub(crate) fn grace(&self) -> Option<Duration> {
        self.grace_ms.map(Duration::from_millis)
    }

    /// Stops the task because this worker stops, with the reason `interrupted`.
    pub fn interrupt(&self, grace: Duration) {
        self.shared.stop(self.lease, &self.state, FailureReason::Interrupted, grace.as_millis() as u64);
    }

    /// The process id of the main process, if it has started.
    pub fn pid(&self) -> Option<i32> {
        self.state.pid()
    }

    /// Waits until the command has a process, which may never happen. Completes only once, is cancel-safe, and supports
    /// one waiter.
    pub async fn wait_until_started(&self) {
        self.state.started.notified().await;
    }

    /// What the command has sent since the last call.
    pub fn take_updates(&self) -> TaskUpdates {
        self.state.take_updates()
    }

    /// Waits until there is something for [`TaskHandle::take_updates`]. Cancel-safe, for one waiter.
    pub async fn wait_for_updates(&self) {
        self.state.changed.notified().await;
    }

    /// Returns the last 32 KiB of each stream of the running command, or `None` if the command has finished or the
    /// supervisor does not respond.
    pub async fn tail(&self) -> Option<LiveTail> {
        let tail = self.state.wait_for_tail()?;
        self.shared.outbox.send(&ToSupervisor::Tail { lease: self.lease });
        tokio::time::timeout(TAIL_TIMEOUT, tail).await.ok()?.ok()
    }
}

impl RunnerInner {
    fn grace_ms(&self, job_grace_ms: Option<u64>) -> u64 {
        job_grace_ms.unwrap_or(self.options.grace_ms)
    }

    fn register(&self, lease: u64, state: &Arc<TaskState>) -> bool {
        let mut tasks = self.tasks.lock().expect("no holder of this lock panics");
        if self.shutdown.is_cancelled() || tasks.contains_key(&lease) {
            return false;
        }

        // The count is published under the lock, so that an older count cannot replace a newer one.
        tasks.insert(lease, state.clone());
        self.running.send_replace(tasks.len());
        true
    }

    fn forget(&self, lease: u64) {
        let mut tasks = self.tasks.lock().expect("no holder of this lock panics");
        tasks.remove(&lease);
        self.running.send_replace(tasks.len());
    }

    fn task(&self, lease: u64) -> Option<Arc<TaskState>> {
        self.tasks.lock().expect("no holder of this lock panics").get(&lease).cloned()
    }

    pub(crate) fn tasks(&self) -> Vec<(u64, Arc<TaskState>)> {
        let tasks = self.tasks.lock().expect("no holder of this lock panics");
        tasks.iter().map(|(lease, state)| (*lease, state.clone())).collect()
    }

    fn stop(&self, lease: u64, state: &TaskState, reason: FailureReason, grace_ms: u64) {
        state.stop(reason, || {
            self.outbox.send(&ToSupervisor::Stop { lease, reason, grace_ms });
        });
    }

    pub(crate) fn leadership_deadline(&self) -> Boottime {
        *self.alive_until.borrow()
    }

    /// Waits until the node has confirmed its leadership. After a stall of the node, this takes a few milliseconds.
    pub(crate) async fn wait_for_leadership(&self) {
        if Boottime::now() >= self.leadership_deadline() {
            let mut alive_until = self.alive_until.subscribe();
            // The sender lives as long as `self`, so this returns no error.
            drop(alive_until.wait_for(|until| Boottime::now() < *until).await);
        }
    }

    /// Sends the current leadership deadline to a new supervisor.
    pub(crate) fn resend_deadline(&self) {
        // Hold the borrow while sending, so that a newer deadline cannot be sent before this one.
        let until = self.alive_until.borrow();
        self.send_deadline(*until);
    }

    fn send_deadline(&self, until: Boottime) -> u64 {
        let serial = self.alive_serial.fetch_add(1, Ordering::Relaxed) + 1;
        self.outbox.send(&ToSupervisor::Alive { until, serial });
        serial
    }

    fn keep_last_tail(&self, lease: u64, tail: LiveTail) {
        let mut tails = self.last_tails.lock().expect("no holder of this lock panics");
        tails.push_back((lease, tail));
        let surplus = tails.len().saturating_sub(LAST_TAILS_MAX);
        tails.drain(..surplus);
    }

    /// Updates the runner's shared state from a message, and forwards the message to its task.
    pub(crate) fn deliver(&self, message: FromSupervisor) {
        if let FromSupervisor::Tail { lease, stdout, stderr, ram_mb, is_last: true } = &message {
            self.keep_last_tail(*lease, LiveTail { stdout: stdout.clone(), stderr: stderr.clone(), ram_mb: *ram_mb });
        }

        let lease = match &message {
            FromSupervisor::Pong { alive_serial } => {
                self.confirmed_serial.store(*alive_serial, Ordering::Relaxed);
                return self.unanswered_pings.store(0, Ordering::Relaxed);
            }
            FromSupervisor::Signaled { at } => {
                self.signaled_at.send_replace(Some(*at));
                return;
            }
            FromSupervisor::Started { lease, .. }
            | FromSupervisor::Lines { lease, .. }
            | FromSupervisor::Tail { lease, .. } => *lease,
            FromSupervisor::Dropped { lease, bytes } => {
                if let Some(outputs) = self.options.outputs.store() {
                    outputs.record_lost_bytes(*bytes);
                }
                *lease
            }
            FromSupervisor::Ended(exit) => exit.lease,
        };

        if let Some(state) = self.task(lease) {
            state.deliver(message);
        }
    }
}
