//! A job's status, and the lifecycle transitions that do not involve other jobs.
//!
//! This module does not access other jobs, rows or indexes. The state machine calls these methods and keeps the rows
//! and indexes up to date. Each change of a job calls the small methods many times from that crate, so they are inline.

use std::{collections::BTreeSet, sync::Arc};

use super::{step_state::StepState, workflow::Workflow};
use crate::{
    feature_level::Rules,
    ids::{ClusterMs, LeaseId, OptionalWallMs, Priority, WallMs},
    job::{
        CancelSignal, CapacityReservation, ExcludedWorkers, Job, JobExtras, LastLease, Lease, LeaseEnd, LeasePhase,
        LossHistory, Op, OpStatus, RunStats, Status, StopRequest, Suspension, TimeLimit, WaitState,
    },
    limits,
};

static NO_RUNS: RunStats = RunStats {
    attempts: 0,
    retries_used: 0,
    lost: 0,
    start_failures: 0,
    recorded: 0,
    reserved_at: OptionalWallMs::NONE,
    exec_at: OptionalWallMs::NONE,
    ended_at: OptionalWallMs::NONE,
    last: None,
};

static NO_EXTRAS: JobExtras = JobExtras {
    unique: None,
    log_serial: 0,
    log_dropped: 0,
    log_bytes: 0,
    output_bytes: 0,
    reasons: 0,
    waits: false,
    replaced_by: None,
    workflow: None,
    superseded_by: None,
    place_taken_by: None,
    step_state: None,
    stream: None,
    mailbox: None,
    lineage: None,
    deadlines_restarted_at: None,
    places: None,
    outlived_step: false,
};

impl OpStatus {
    #[inline]
    pub fn lease(&self) -> Option<&Lease> {
        match self {
            OpStatus::Reserved(lease) | OpStatus::Running(lease) | OpStatus::Canceling(lease, _) => Some(lease),
            OpStatus::Queued | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => None,
        }
    }

    pub fn lease_mut(&mut self) -> Option<&mut Lease> {
        match self {
            OpStatus::Reserved(lease) | OpStatus::Running(lease) | OpStatus::Canceling(lease, _) => Some(lease),
            OpStatus::Queued | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => None,
        }
    }

    /// The op's status as users see it. Holds belong to the job.
    #[inline]
    pub fn status(&self) -> Status {
        match self {
            OpStatus::Queued => Status::Queued,
            OpStatus::Reserved(_) => Status::Reserved,
            OpStatus::Running(_) => Status::Running,
            OpStatus::Canceling(..) => Status::Canceling,
            OpStatus::Success => Status::Success,
            OpStatus::Error => Status::Error,
            OpStatus::Canceled => Status::Canceled,
        }
    }

    #[inline]
    pub fn is_final(&self) -> bool {
        self.status().is_final()
    }
}

impl Op {
    pub fn new(kind: Arc<str>, priority: Priority) -> Self {
        Self { kind, priority, status: OpStatus::Queued, runs: None }
    }

    #[inline]
    pub fn runs(&self) -> &RunStats {
        self.runs.as_deref().unwrap_or(&NO_RUNS)
    }

    pub fn runs_mut(&mut self) -> &mut RunStats {
        self.runs.get_or_insert_default()
    }

    /// Returns when the op's last run started, if the start has been recorded.
    pub fn run_started_at(&self) -> Option<WallMs> {
        let waits = self.status.lease().is_some_and(Lease::is_prefetched);
        self.runs().exec_at.time().filter(|_| !waits)
    }
}

impl Job {
    /// Computes the job's status from its ops, in order.
    ///
    /// The first canceling, failed or canceled op determines the status. Otherwise, a reserved or running op does. If
    /// there is neither, the job has succeeded or its [`WaitState`] determines the status.
    #[inline]
    pub fn status(&self) -> Status {
        let mut status = None;
        let mut all_success = true;
        for op in &self.ops {
            all_success &= matches!(op.status, OpStatus::Success);
            match op.status.status() {
                Status::Reserved => status = Some(Status::Reserved),
                Status::Running => status = Some(Status::Running),
                stop @ (Status::Canceling | Status::Error | Status::Canceled) => return stop,
                Status::Success | Status::Queued | Status::Delayed | Status::Blocked | Status::Suspended => {}
            }
        }
        match status {
            Some(status) => status,
            None if all_success => Status::Success,
            None => self.wait.status(),
        }
    }

    /// Returns the index of the op that is running or runs next, or the op at which the job finished.
    #[inline]
    pub fn current(&self) -> usize {
        let unsuccessful = self.ops.iter().position(|op| !matches!(op.status, OpStatus::Success));
        unsuccessful.unwrap_or(self.ops.len() - 1)
    }

    #[inline]
    pub fn current_op(&self) -> &Op {
        &self.ops[self.current()]
    }

    #[inline]
    pub fn current_op_mut(&mut self) -> &mut Op {
        let current = self.current();
        &mut self.ops[current]
    }

    /// Returns the lowest priority number of the unfinished ops, or 0 if all ops have finished.
    #[inline]
    pub fn priority(&self) -> Priority {
        let unfinished = self.ops.iter().filter(|op| !op.status.is_final());
        unfinished.map(|op| op.priority).min().unwrap_or_default()
    }

    #[inline]
    pub fn lease(&self) -> Option<&Lease> {
        self.current_op().status.lease()
    }

    /// Returns whether the job must not run twice and the outcome of its run is unknown.
    pub fn is_in_doubt(&self) -> bool {
        !self.policy.rerun_on_loss && self.ops.iter().any(|op| op.runs().lost > 0)
    }

    /// Returns whether only a user's decision may repeat this job. Any failed attempt may have had its effect.
    pub fn is_unrepeatable(&self, rules: &Rules) -> bool {
        let may_have_run = !self.policy.rerun_on_loss && self.has_failed() && self.had_leases();
        self.is_in_doubt() || (rules.keys_separate_work && may_have_run)
    }

    /// Returns whether the job would be requeued if its worker were lost now.
    pub fn survives_loss(&self) -> bool {
        self.policy.rerun_on_loss && self.current_op().runs().lost < self.policy.lost_limit
    }

    /// Copies the current op's losses, and what its steps require of a worker, into the shape, by which claims index jobs.
    pub fn update_shape(&mut self) {
        let history = match self.current_op().runs().lost {
            0 => LossHistory::Clean,
            _ if self.survives_loss() => LossHistory::Lost,
            _ => LossHistory::LastChance,
        };
        let has_steps = self.workflow().is_some_and(Workflow::has_steps);
        if (self.shape.loss_history, self.shape.has_steps) != (history, has_steps) {
            let shape = Arc::make_mut(&mut self.shape);
            shape.loss_history = history;
            shape.has_steps = has_steps;
        }

        let needs_outcome_worker = self.needs_outcome_worker();
        let needs_undo_worker = self.needs_undo_worker();
        if (self.shape.needs_outcome_worker, self.shape.needs_undo_worker) != (needs_outcome_worker, needs_undo_worker)
        {
            let shape = Arc::make_mut(&mut self.shape);
            shape.needs_outcome_worker = needs_outcome_worker;
            shape.needs_undo_worker = needs_undo_worker;
        }
    }

    #[inline]
    pub fn workflow(&self) -> Option<&Workflow> {
        self.extras().workflow.as_deref()
    }

    /// Estimates how much the job adds to the response of a claim.
    pub fn grant_bytes(&self) -> u64 {
        let step_bytes =
            self.workflow().map_or(0, |workflow| workflow.bytes.min(crate::limits::GRANTED_STEP_BYTES_MAX));
        u64::from(self.spec_bytes) + u64::from(self.extras().output_bytes) + step_bytes
    }

    /// Returns the workflow's counters, which are created if necessary.
    pub fn workflow_mut(&mut self) -> &mut Workflow {
        self.extras_mut().workflow.get_or_insert_default()
    }

    /// Changes the workflow's counters, if the job has any.
    pub fn update_workflow(&mut self, edit: impl FnOnce(&mut Workflow)) {
        self.extras.as_mut().and_then(|extras| extras.workflow.as_deref_mut()).map(edit);
    }

    /// Returns whether any op has recorded or announced steps.
    #[inline]
    pub fn has_steps(&self) -> bool {
        self.workflow().is_some_and(|workflow| workflow.steps > 0) || self.step_state().is_some()
    }

    /// Returns whether the job has suspended itself until one of its waits ends.
    pub fn awaits_steps(&self) -> bool {
        self.workflow().is_some_and(|workflow| workflow.is_suspended)
    }

    /// Returns what the job's holder is asked to do. A paused queue or worker also recalls a prefetched job.
    #[inline]
    pub fn stop_request(&self) -> Option<StopRequest> {
        match &self.current_op().status {
            OpStatus::Canceling(_, signal) => Some(StopRequest::Canceled(*signal)),
            OpStatus::Running(lease) if lease.time_limit == Some(TimeLimit::Exceeded) => Some(StopRequest::Timeout),
            OpStatus::Running(lease) if lease.is_prefetched() && (lease.cancel_after || lease.hold_after) => {
                Some(StopRequest::Recall)
            }
            OpStatus::Running(lease) if lease.cancel_after && self.stops_between_steps() => Some(StopRequest::Recall),
            _ => None,
        }
    }

    /// Returns whether the job has had a lease that is no longer active.
    pub fn had_leases(&self) -> bool {
        self.ops.iter().any(|op| op.runs().last.is_some())
    }

    /// Returns the worker that holds the job, or else the last one that held it.
    pub fn latest_worker(&self) -> Option<&str> {
        match self.lease() {
            Some(lease) => Some(&*lease.holder.worker),
            None => self.ops.iter().rev().find_map(|op| op.runs().last.as_ref()).map(|last| &*last.worker),
        }
    }

    /// Returns whether a worker ever held this job. If not, the job has no results, attempts, progress or checkpoint.
    pub fn was_granted(&self) -> bool {
        self.lease().is_some() || self.ops.iter().any(|op| op.runs().last.is_some() || op.runs().recorded > 0)
    }

    /// Returns whether the job has exactly one op with exactly one recorded attempt.
    pub fn has_one_attempt(&self) -> bool {
        matches!(&*self.ops, [op] if op.runs().recorded == 1)
    }

    pub fn retries_left(&self, op: usize) -> u32 {
        self.policy.retries.saturating_sub(self.ops[op].runs().retries_used)
    }

    #[inline]
    pub fn extras(&self) -> &JobExtras {
        self.extras.as_deref().unwrap_or(&NO_EXTRAS)
    }

    pub fn extras_mut(&mut self) -> &mut JobExtras {
        self.extras.get_or_insert_default()
    }

    /// Returns the slots of the retained reasons that were added after submission, oldest first.
    pub fn reason_slots(&self) -> impl Iterator<Item = u32> + use<> {
        let given = self.extras().reasons;
        (given.saturating_sub(limits::REASONS_KEPT)..given).map(|number| number % limits::REASONS_KEPT)
    }

    /// Returns the workers that failed to start the job.
    #[inline]
    pub fn excluded_workers(&self) -> &ExcludedWorkers {
        &self.wait.placement().excluded
    }

    #[inline]
    pub fn reservation(&self) -> Option<&CapacityReservation> {
        self.wait.placement().reservation.as_ref()
    }

    /// Returns whether the job has no retries left and waits for a user to retry or cancel it.
    #[inline]
    pub fn awaits_retry(&self) -> bool {
        self.wait.suspension == Some(Suspension::Failed)
    }

    pub fn is_on_hold(&self) -> bool {
        self.wait.suspension == Some(Suspension::OnHold)
    }

    #[inline]
    pub fn is_unschedulable(&self) -> bool {
        self.wait.suspension == Some(Suspension::Unschedulable)
    }

    /// Returns whether the job has failed, regardless of whether its policy finished or suspended the job.
    pub fn has_failed(&self) -> bool {
        self.awaits_retry() || self.status() == Status::Error
    }

    /// Returns when the job failed, if it has.
    pub fn failed_at(&self) -> Option<WallMs> {
        let last_lease_ended_at = || self.current_op().runs().ended_at.time();
        self.has_failed().then(|| self.ended_at.time().or_else(last_lease_ended_at).unwrap_or(self.changed_at))
    }

    /// Returns whether a worker holds the job or has started it.
    pub fn has_started(&self) -> bool {
        self.lease().is_some() || self.started_at.time().is_some()
    }

    #[inline]
    pub fn lease_phase(&self) -> Option<LeasePhase> {
        match &self.current_op().status {
            OpStatus::Reserved(_) => Some(LeasePhase::Reserved),
            OpStatus::Running(lease) if lease.is_prefetched() => Some(LeasePhase::Prefetched),
            OpStatus::Running(_) => Some(LeasePhase::Running),
            OpStatus::Canceling(..) => Some(LeasePhase::Canceling),
            OpStatus::Queued | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => None,
        }
    }

    pub fn limits(&self) -> &BTreeSet<Arc<str>> {
        &self.shape.limits
    }

    /// Returns the outcome of `lease`, if it was the last lease of an op.
    pub fn last_of(&self, lease: LeaseId) -> Option<&LastLease> {
        self.ops.iter().filter_map(|op| op.runs().last.as_ref()).find(|last| last.lease == lease)
    }

    /// Grants the job to a worker: queued → reserved, and → running if `start` is set.
    pub fn grant(&mut self, lease: Lease, start: bool, wall: WallMs) {
        self.wait.suspension = None;
        self.wait.set_not_before(None);
        self.update_workflow(Workflow::begin_run);
        self.update_step_state(StepState::begin_run);
        self.set_outcome_worker(lease.holder.step_outcomes);
        self.adapt_compensation(lease.holder.undo);
        self.reserve(lease, wall);
        if start {
            self.start(wall);
        }
    }

    /// Transitions from queued to reserved.
    pub fn reserve(&mut self, lease: Lease, wall: WallMs) {
        let op = self.current_op_mut();
        assert_eq!(op.status, OpStatus::Queued, "only a queued op is claimed");
        op.status = OpStatus::Reserved(Box::new(lease));
        let runs = op.runs_mut();
        runs.reserved_at = OptionalWallMs::at(wall);
        runs.exec_at = OptionalWallMs::NONE;
        runs.ended_at = OptionalWallMs::NONE;
    }

    /// Transitions from reserved to running and counts the attempt.
    pub fn start(&mut self, wall: WallMs) {
        let op = self.current_op_mut();
        let OpStatus::Reserved(lease) = std::mem::replace(&mut op.status, OpStatus::Queued) else {
            panic!("only a reserved op is started");
        };
        op.status = OpStatus::Running(lease);
        let runs = op.runs_mut();
        runs.exec_at = OptionalWallMs::at(wall);
        runs.attempts = runs.attempts.saturating_add(1);
        if self.started_at == OptionalWallMs::NONE {
            self.started_at = OptionalWallMs::at(wall);
        }
    }

    /// Starts the clock of the op's time limit, unless the job still waits for a slot or has been told to stop. The pool
    /// enforces its limits itself, because its leases do not expire.
    pub fn start_time_limit(&mut self, now: ClusterMs) {
        let limit_ms = self.policy.time_limits_ms.get(&(self.current() as u32)).copied();
        let Some(lease) = self.current_op_mut().status.lease_mut() else { return };
        let is_exceeded = lease.time_limit == Some(TimeLimit::Exceeded);
        if lease.holder.leader_term.is_none() && !lease.is_prefetched() && !is_exceeded {
            lease.time_limit = limit_ms.map(|limit_ms| TimeLimit::At(now.after(limit_ms)));
        }
    }

    /// Restarts the time limit of a run that continues across a wait, as a new run would have.
    pub fn restart_time_limit(&mut self, now: ClusterMs) {
        if self.has_outcome_worker() && self.lease().is_some_and(|lease| lease.time_limit.is_some()) {
            self.start_time_limit(now);
        }
    }

    /// Reverts from running or canceling to reserved, because the op did not actually start.
    pub fn take_back_start(&mut self) {
        let op = self.current_op_mut();
        let (OpStatus::Running(lease) | OpStatus::Canceling(lease, _)) =
            std::mem::replace(&mut op.status, OpStatus::Queued)
        else {
            panic!("only a running op has a start to take back");
        };
        op.status = OpStatus::Reserved(lease);
        let runs = op.runs_mut();
        runs.attempts = runs.attempts.saturating_sub(1);
        runs.exec_at = OptionalWallMs::NONE;
    }

    /// Removes the current op's lease, records the cause and requeues the op.
    pub fn end_lease(&mut self, ended_by: LeaseEnd, wall: WallMs) -> Lease {
        let op = self.current_op_mut();
        let lease = match std::mem::replace(&mut op.status, OpStatus::Queued) {
            OpStatus::Reserved(lease) | OpStatus::Running(lease) | OpStatus::Canceling(lease, _) => lease,
            OpStatus::Queued | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => {
                panic!("only a lease that is there can end")
            }
        };
        let runs = op.runs_mut();
        runs.ended_at = OptionalWallMs::at(wall);
        runs.last = Some(LastLease { lease: lease.id, ended_by, worker: lease.holder.worker.clone() });
        if lease.hold_after {
            self.wait.suspend(Suspension::OnHold);
        }
        *lease
    }

    /// Cancels every unfinished op.
    pub fn cancel_rest(&mut self, wall: WallMs) {
        for op in self.ops.iter_mut().filter(|op| !op.status.is_final()) {
            op.status = OpStatus::Canceled;
        }
        self.seal(wall);
    }

    /// Cancels a superseded job that is about to repeat an op, because the old payload would run after the new one. A
    /// job with steps continues, because it resumes instead of starting over.
    pub fn end_if_superseded(&mut self, wall: WallMs) {
        let Some(successor) = self.extras().superseded_by else { return };
        let op = self.current_op();
        let would_repeat = op.status == OpStatus::Queued && op.runs().last.is_some() && self.wait.suspension.is_none();
        if would_repeat && !self.has_steps() {
            self.extras_mut().replaced_by = Some(successor);
            self.cancel_rest(wall);
        }
    }

    /// Fails the current op and all later ops.
    pub fn fail_rest(&mut self, wall: WallMs) {
        for op in self.ops.iter_mut().filter(|op| !op.status.is_final()) {
            op.status = OpStatus::Error;
        }
        self.seal(wall);
    }

    /// Fails the current op and cancels the later ops, as requested by a cancel with `after_op`.
    pub fn fail_one(&mut self, wall: WallMs) {
        self.current_op_mut().status = OpStatus::Error;
        self.cancel_rest(wall);
    }

    /// Marks the current op as successful.
    pub fn succeed(&mut self, wall: WallMs) {
        self.current_op_mut().status = OpStatus::Success;
        self.update_workflow(|workflow| workflow.first_step = workflow.steps);
        self.update_step_state(StepState::begin_op);
        if self.status().is_final() {
            self.seal(wall);
        }
    }

    fn seal(&mut self, wall: WallMs) {
        self.wait = WaitState::default();
        self.update_workflow(|workflow| workflow.is_suspended = false);
        self.update_step_state(StepState::finish);
        self.ended_at = OptionalWallMs::at(wall);
    }

    /// Signals the holder of the running op to stop.
    pub fn request_stop(&mut self, signal: CancelSignal) {
        let op = self.current_op_mut();
        op.status = match std::mem::replace(&mut op.status, OpStatus::Queued) {
            OpStatus::Running(lease) | OpStatus::Canceling(lease, _) => OpStatus::Canceling(lease, signal),
            OpStatus::Reserved(_) | OpStatus::Queued | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => {
                panic!("only a running op is asked to stop")
            }
        };
    }

    /// Returns the cluster time at which a tick must handle this job because its lease or a wait expires.
    #[inline]
    pub fn due(&self) -> Option<ClusterMs> {
        self.lease().map_or_else(|| self.wait.next_expiry(), |lease| lease.deadline)
    }
}

impl RunStats {
    /// Reorders records from slot order to write order. Once the ring is full, the next slot to be written holds the
    /// oldest record.
    pub fn sort_oldest_first<T>(&self, slots: &mut [T]) {
        if slots.len() == limits::ATTEMPTS_KEPT as usize {
            slots.rotate_left((self.recorded % limits::ATTEMPTS_KEPT) as usize);
        }
    }
}
