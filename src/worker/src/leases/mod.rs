//! The lease holder, which runs jobs, collects updates from their commands, and reports to the queue. The holder
//! retains each call until the queue accepts it, and distinguishes a lost lease from all other failures. The built-in
//! pool and remote workers (`raftq worker`) share this code, so each bug is fixed in one place.
//!
//! ```text
//!              LeaseGrant               TaskEvent
//!   queue ───────────► LeaseTable ◄─────────────── LeasedTasks ──► Runner ──► commands
//!         ◄─────────── (pure)      ───────────────►
//!          LeaseCall                 stop, interrupt
//! ```
//!
//! The pool and the remote worker each handle four things differently:
//!
//! | | Pool on the leader | Remote worker |
//! |---|---|---|
//! | Lease duration | While the node is the leader | Until a deadline, which each touch renews |
//! | After a lost response | The pool reads the state | The client retries with the same idempotency key |
//! | A granted job starts | As soon as a slot is free | The same, but a reserved job waits for a confirmation |
//! | Stop requests arrive | As effects of log entries | Through a long poll, and in the results of renewals |

pub mod actions;
mod batch_limit;
mod pacing;
mod prefetch;
mod prefetch_window;
mod rejection;
mod table;
mod tasks;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures::FutureExt;

/// The types of the queue that a holder needs, for modules that may not import the queue.
pub use raftq_types::{applied::LeaseState, job::CancelSignal};
pub use rejection::{LeaseRejection, RejectionKind};
pub use table::{GrantState, HolderInstruction, LeaseGrant, LeaseTable};
pub use tasks::{FoundOnPeer, PeerFileProbe, TaskEvent};

use raftq_types::{
    command::LeaseAction,
    ids::{JobId, LeaseId},
    job::Needs,
    resources::{ResourceRequests, Supplies},
};

use self::{prefetch_window::PrefetchWindow, tasks::LeasedTasks};
use super::{
    AttemptOutcome, AttemptReport, FailureReason, Runner, Task, TaskHandle, TaskUpdates,
    leases::actions::FinishCall,
    resources::{ResourceInventory, ResourceLedger},
};

/// How long to collect log lines and progress before a touch carries them.
const TOUCH_BATCH_DELAY: Duration = Duration::from_millis(100);
/// The holder warns each time this many consecutive jobs fail to start.
const START_FAILURES_PER_WARNING: u32 = 3;

/// One call under a lease. The holder retains the call until the queue responds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseCall {
    pub job: JobId,
    pub lease: LeaseId,
    /// For a success, the specs of child jobs are in `children` instead of the action.
    pub action: LeaseAction,
    /// The specs of the jobs that a successful command submitted, one string each. The pool and the remote worker
    /// encode them differently.
    pub children: Vec<String>,
}

impl LeaseCall {
    pub fn is_touch(&self) -> bool {
        matches!(self.action, LeaseAction::Touch { .. })
    }

    /// Whether accepting this call terminates the lease.
    fn ends_lease(&self) -> bool {
        !matches!(self.action, LeaseAction::Touch { .. } | LeaseAction::Start { .. })
    }
}

/// The runs that have finished since the last call to [`LeaseHolder::handle_event`].
#[derive(Debug, Default)]
pub struct FinishedTasks {
    pub leases: Vec<LeaseId>,
    /// Something other than a slot was freed, such as memory or a GPU, so a larger job may fit now.
    pub frees_capacity: bool,
    /// A warning for the machine's operator.
    pub warning: Option<String>,
}

/// Why the holder builds a touch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TouchPurpose {
    /// To carry updates. The touch is omitted if there are none.
    Updates,
    /// To extend the lease, with or without updates.
    Renewal,
}

/// Connects the [`LeaseTable`], which decides what to do, with the tasks and resources that its decisions affect.
pub struct LeaseHolder {
    table: LeaseTable,
    tasks: LeasedTasks,
    resources: ResourceLedger,
    prefetch: PrefetchWindow,
    /// Leases with updates for the next touch.
    updated_leases: BTreeSet<LeaseId>,
    /// Leases for whose next touch the holder itself has something to add.
    requested_touches: BTreeSet<LeaseId>,
    touch_at: Option<Instant>,
    /// The number of consecutive jobs that failed to start, possibly because something is missing on this machine.
    start_failures: u32,
    /// The time between TERM and KILL for a command whose lease is lost.
    loss_grace: Duration,
    /// Whether touches carry command output.
    sends_output: bool,
    /// Whether the worker has reached the end of its lifetime.
    has_expired: bool,
    interruption_cause: Option<&'static str>,
}

impl LeaseHolder {
    pub fn new(runner: Runner, loss_grace: Duration) -> Self {
        Self {
            table: LeaseTable::default(),
            tasks: LeasedTasks::new(runner, None),
            resources: ResourceLedger::default(),
            prefetch: PrefetchWindow::default(),
            updated_leases: BTreeSet::new(),
            requested_touches: BTreeSet::new(),
            touch_at: None,
            start_failures: 0,
            loss_grace,
            sends_output: false,
            has_expired: false,
            interruption_cause: None,
        }
    }

    /// Makes the holder check whether another machine has a command's missing files before reporting the failure.
    pub fn with_peer_file_probe(self, runner: Runner, peer_probe: PeerFileProbe) -> Self {
        Self { tasks: LeasedTasks::new(runner, Some(peer_probe)), ..self }
    }

    /// Makes touches carry output, for a worker from which the leader cannot request it. A final touch, sent with the
    /// finish, carries the output that the report omits.
    pub fn with_output_in_touches(self) -> Self {
        Self { sends_output: true, ..self }
    }

    /// Gives the holder named resources to assign to its jobs.
    pub fn with_resources(self, inventory: ResourceInventory) -> Self {
        Self { resources: ResourceLedger::new(inventory), ..self }
    }

    /// Sets the share of a job that requests no cores. Call this after [`Self::with_resources`].
    pub fn with_slot_cores(mut self, milli: u64) -> Self {
        self.resources.set_slot_cores(milli);
        self
    }

    /// Identifies the cluster for the GPU locks. Call this before the first claim that can receive jobs.
    pub fn set_cluster_id(&mut self, id: &str) {
        self.resources.set_cluster_id(id);
    }

    /// Returns the named resources that the next claim offers. A command retains its resources until its process tree
    /// is gone, even if its lease was lost. Call this only while no claim is in flight.
    pub fn offer_resources(&mut self) -> Supplies {
        self.resources.retain(|lease| self.table.active_grant(lease).is_some());
        self.resources.offer()
    }

    pub fn gpu_ids(&self) -> Vec<std::sync::Arc<str>> {
        self.resources.gpu_ids()
    }

    /// Allocates a granted job's named resources from the last offer. Call this in the order of the grants. If the job
    /// does not fit, the holder releases the job and returns false.
    pub fn allocate_resources(
        &mut self,
        grant: LeaseGrant,
        requests: &ResourceRequests,
        gpus: &[std::sync::Arc<str>],
    ) -> bool {
        let fits = self.resources.allocate(grant.lease, requests, gpus);
        if !fits {
            self.release_unstarted(grant, "the requested resources are not available on this worker");
        }
        fits
    }

    /// Attributes all later interruptions to the end of the worker's lifetime.
    pub fn mark_expired(&mut self) {
        self.has_expired = true;
    }

    /// Sets the cause that the history of later interruptions states, as a clause that can follow "because".
    pub fn set_interruption_cause(&mut self, cause: &'static str) {
        self.interruption_cause = Some(cause);
    }

    pub fn table(&self) -> &LeaseTable {
        &self.table
    }

    /// Runs a job in response to [`HolderInstruction::Run`], after stopping any earlier run of the job.
    pub fn start(&mut self, task: Task) -> TaskHandle {
        // A job has only one lease, so this grant proves that its earlier leases have ended.
        let earlier_leases = self.table.earlier_leases(task.job, task.lease);
        for lease in &earlier_leases {
            self.handle_lease_lost(*lease);
        }

        let needs = self.table.active_grant(task.lease).map_or_else(Needs::default, |grant| grant.needs);
        let assignment = self.resources.assignment(task.lease, needs);
        self.prefetch.record_start(task.lease);
        self.tasks.start(task, assignment, &earlier_leases)
    }

    /// Removes a granted job that was deleted before it could start.
    pub fn forget(&mut self, lease: LeaseId) {
        self.table.forget(lease);
        self.tasks.forget(lease);
    }

    /// See [`LeaseTable::grant`].
    pub fn grant(&mut self, grant: LeaseGrant) -> Option<HolderInstruction> {
        self.table.grant(grant)
    }

    /// See [`LeaseTable::reserve`].
    pub fn reserve(&mut self, grant: LeaseGrant, start: LeaseAction) {
        self.table.reserve(grant, start);
    }

    /// See [`LeaseTable::release`].
    pub fn release(&mut self, grant: LeaseGrant, release: LeaseAction) {
        self.table.release(grant, release);
    }

    /// Returns a granted job to the queue instead of calling [`Self::start`].
    pub fn release_unstarted(&mut self, grant: LeaseGrant, reason: &str) {
        self.tasks.forget(grant.lease);
        self.table.release(grant, actions::release_unstarted(reason));
    }

    /// Returns the next event. Waits indefinitely while no command is running and no GPU is locked elsewhere.
    pub async fn next_event(&mut self) -> TaskEvent {
        tokio::select! {
            biased;
            event = self.tasks.next() => event,
            () = self.resources.gpu_check_due() => TaskEvent::GpuCheckDue,
        }
    }

    /// Handles an event and all other events that are ready. The supervisor reports exits in batches, and a single
    /// request should report each batch to the queue. A prefetched job does not wait for further events.
    pub async fn handle_event(&mut self, event: TaskEvent) -> FinishedTasks {
        let mut finished = FinishedTasks::default();
        self.process_event(event, &mut finished);
        if self.has_prefetched() {
            return finished;
        }

        // Each attempt publishes its report from its own task, so let the rest of the batch do that first.
        tokio::task::yield_now().await;
        while let Some(event) = self.tasks.next().now_or_never() {
            self.process_event(event, &mut finished);
        }
        finished
    }

    fn process_event(&mut self, event: TaskEvent, finished: &mut FinishedTasks) {
        match event {
            TaskEvent::StillRunning(lease) => self.report_pid(lease),
            TaskEvent::Updated(lease) => self.schedule_touch(lease),
            TaskEvent::GpuCheckDue => {
                let check = self.resources.check_gpu_locks();
                finished.frees_capacity = check.has_freed_gpu;
                finished.warning = check.warning;
            }
            TaskEvent::Exited(lease, report, found_on_peer) => {
                if let Some(warning) = self.count_start_failure(&report) {
                    finished.warning = Some(warning);
                }

                finished.frees_capacity |= self.handle_exit(lease, &report, found_on_peer);
                finished.leases.push(lease);
                self.prefetch.record_finish(lease);
            }
        }
    }

    /// Schedules a touch because the holder itself has something to report for this lease.
    pub fn request_touch(&mut self, lease: LeaseId) {
        self.requested_touches.insert(lease);
        self.schedule_touch(lease);
    }

    fn schedule_touch(&mut self, lease: LeaseId) {
        self.updated_leases.insert(lease);
        self.touch_at.get_or_insert_with(|| Instant::now() + TOUCH_BATCH_DELAY);
    }

    /// Counts the consecutive failures that this machine may have caused, and returns a warning when one is due.
    fn count_start_failure(&mut self, report: &AttemptReport) -> Option<String> {
        let AttemptOutcome::Failure(reason) = report.outcome else {
            self.start_failures = 0;
            return None;
        };
        if !reason.may_be_machine_specific() && !report.disk_full {
            return None;
        }

        self.start_failures += 1;
        let count = self.start_failures;
        let error = report.error.as_deref().unwrap_or(reason.as_str());
        count
            .is_multiple_of(START_FAILURES_PER_WARNING)
            .then(|| format!("{count} consecutive jobs failed to start on this machine; last error: {error}"))
    }

    /// Queues the final calls of a task and frees its resources. Returns whether it held more than a slot.
    fn handle_exit(&mut self, lease: LeaseId, report: &AttemptReport, FoundOnPeer(is_on_peer): FoundOnPeer) -> bool {
        // The table accepts a process ID and a touch only for a running command, so both must precede the finish.
        self.report_pid(lease);
        let remaining_updates = self.queue_final_touch(lease);

        self.tasks.forget(lease);
        let had_resources = self.resources.release(lease);

        let was_interrupted = report.started && report.outcome == AttemptOutcome::Failure(FailureReason::Interrupted);
        let worker_expired = self.has_expired && was_interrupted;
        // Without an exit status, the error already says what happened to the command.
        let cause = self.interruption_cause.filter(|_| was_interrupted && report.signal.or(report.exit_code).is_some());

        let had_needs = self.table.handle_exit(lease, |log_seq| {
            let mut finish = actions::finish(report, remaining_updates, log_seq);
            if let LeaseAction::Failure { retryable, report, .. } = &mut finish.action {
                if let Some(cause) = cause {
                    report.error =
                        Some(format!("{} because {cause}", report.error.as_deref().unwrap_or("stopped")).into());
                }
                report.facts.worker_expired = worker_expired;
                report.facts.available_on_peer = is_on_peer;
                // Another node can start the command.
                if is_on_peer {
                    *retryable = Some(true);
                }
            }
            finish
        });

        had_needs || had_resources
    }

    /// Queues a touch if an exited command left anything that a finish cannot carry. Returns the updates for the finish.
    fn queue_final_touch(&mut self, lease: LeaseId) -> TaskUpdates {
        self.updated_leases.remove(&lease);
        self.requested_touches.remove(&lease);

        let updates = self.tasks.take_updates(lease);
        if updates.needs_touch() || (self.sends_output && self.tasks.has_long_output(lease)) {
            self.table.touch(lease, |log_seq| actions::touch(updates, log_seq));
            return TaskUpdates::default();
        }
        updates
    }

    /// Reports the command's process ID. The claim could only include the holder's process ID.
    fn report_pid(&mut self, lease: LeaseId) {
        if let Some(pid) = self.tasks.pid(lease) {
            self.table.report_pid(lease, pid);
        }
    }

    /// When the next touch is due, if any command has sent something.
    pub fn next_touch_at(&self) -> Option<Instant> {
        self.touch_at
    }

    /// Builds touches from the commands' updates, if a touch is due or a request is being sent anyway. Returns whether
    /// there is anything to send.
    pub fn collect_touches(&mut self) -> bool {
        let is_due = self.touch_at.is_some_and(|at| at <= Instant::now());
        if is_due || self.table.has_pending_calls() {
            self.touch_at = None;
            self.touch_updated_leases();
        }
        self.table.has_pending_calls()
    }

    fn touch_updated_leases(&mut self) {
        if self.updated_leases.is_empty() {
            return;
        }

        // Behind an unacknowledged touch, updates stay with their task, which limits their size during an outage.
        let unacknowledged = self.table.leases_with_pending_touch();
        for lease in std::mem::take(&mut self.updated_leases) {
            if unacknowledged.contains(&lease) {
                self.updated_leases.insert(lease);
            } else {
                self.touch(lease, TouchPurpose::Updates);
            }
        }
    }

    /// Touches a lease even if its command has sent nothing, unless a touch is already on its way.
    pub fn renew(&mut self, lease: LeaseId) {
        if self.table.is_congested() {
            // An ordinary touch would wait behind the rejected calls while the lease expires.
            self.table.renew_ahead(lease);
        } else if self.table.active_grant(lease).is_some() && !self.table.leases_with_pending_touch().contains(&lease) {
            self.updated_leases.remove(&lease);
            self.touch(lease, TouchPurpose::Renewal);
        }
    }

    fn touch(&mut self, lease: LeaseId, purpose: TouchPurpose) {
        self.report_pid(lease);

        let updates = self.tasks.take_updates(lease);
        let was_requested = self.requested_touches.remove(&lease);
        if was_requested || purpose == TouchPurpose::Renewal || !updates.is_empty() {
            self.table.touch(lease, |log_seq| actions::touch(updates, log_seq));
        }
    }

    /// Takes the next request. Pass the outcome to [`Self::handle_response`], [`Self::handle_rejection`],
    /// [`Self::handle_temporary_rejection`] or [`Self::handle_no_response`].
    pub fn take_request(&mut self) -> Vec<LeaseCall> {
        self.table.take_request()
    }

    /// Handles a response. Stops commands as instructed, and returns the remaining instructions.
    pub fn handle_response(
        &mut self,
        results: &[Result<LeaseState, LeaseRejection>],
        granted: &[LeaseGrant],
    ) -> Vec<HolderInstruction> {
        let instructions = self.table.handle_response(results, granted);
        self.schedule_deferred_touches();
        self.apply_instructions(instructions)
    }

    /// Handles the rejection of an entire request.
    pub fn handle_rejection(&mut self, rejection: &LeaseRejection) -> Vec<HolderInstruction> {
        let instructions = self.table.handle_rejection(rejection);
        self.schedule_deferred_touches();
        self.apply_instructions(instructions)
    }

    pub fn handle_no_response(&mut self) {
        self.table.handle_no_response();
    }

    /// See [`LeaseTable::handle_temporary_rejection`].
    pub fn handle_temporary_rejection(&mut self) {
        self.table.handle_temporary_rejection();
    }

    /// Schedules the touches that were waiting for the response to an earlier touch.
    fn schedule_deferred_touches(&mut self) {
        if !self.updated_leases.is_empty() {
            self.touch_at.get_or_insert_with(Instant::now);
        }
    }

    /// See [`LeaseTable::reconcile`].
    pub fn reconcile(&mut self, states: &[GrantState]) -> Vec<HolderInstruction> {
        let instructions = self.table.reconcile(states);
        self.apply_instructions(instructions)
    }

    /// Stops a job at a user's request.
    pub fn stop(&mut self, lease: LeaseId, signal: CancelSignal) {
        let instruction = self.table.stop(lease, signal);
        self.apply_instructions(instruction);
    }

    /// Handles a lease that was terminated by something other than this holder's calls.
    pub fn handle_lease_lost(&mut self, lease: LeaseId) {
        let instruction = self.table.handle_lease_lost(lease);
        self.apply_instructions(instruction);
    }

    /// Stops a job that the queue reports as having exceeded its time limit.
    pub fn time_out(&self, lease: LeaseId) {
        self.tasks.time_out(lease);
    }

    /// Returns the grace period of a running job, if the job has its own.
    pub fn grace(&self, lease: LeaseId) -> Option<Duration> {
        self.tasks.grace(lease)
    }

    /// Stops a run because the holder is shutting down. The run is reported as interrupted.
    pub fn interrupt(&self, lease: LeaseId, grace: Duration) {
        self.tasks.interrupt(lease, grace);
    }

    /// Stops commands as instructed, and returns the instructions that the caller must carry out.
    fn apply_instructions(
        &mut self,
        instructions: impl IntoIterator<Item = HolderInstruction>,
    ) -> Vec<HolderInstruction> {
        let mut remaining = Vec::new();
        for instruction in instructions {
            match instruction {
                HolderInstruction::Stop(lease, signal) => self.tasks.cancel(lease, signal),
                HolderInstruction::TimeOut(lease) => self.tasks.time_out(lease),
                HolderInstruction::Kill(lease) => self.tasks.interrupt(lease, self.loss_grace),
                HolderInstruction::Run(_) | HolderInstruction::Renewed(_) | HolderInstruction::Pause => {
                    remaining.push(instruction);
                }
            }
        }
        remaining
    }
}
