//! The steps of a job's life that concern no other job, and its status.
//!
//! Nothing here knows of other jobs, rows or indexes: `raftq_core::step::Step` calls these methods and keeps rows
//! and indexes up to date.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    ids::{ClusterMs, LeaseId, Priority, Stamp, WallMs},
    job::{CancelSignal, Hold, Job, JobExtras, LastLease, Lease, LeaseEnd, Op, OpStatus, Runs, Status, Unable},
    limits,
};

static NO_RUNS: Runs = Runs {
    attempts: 0,
    retries_used: 0,
    lost: 0,
    start_failures: 0,
    recorded: 0,
    reserved_at: Stamp::NONE,
    exec_at: Stamp::NONE,
    ended_at: Stamp::NONE,
    last: None,
};

static NO_EXTRAS: JobExtras =
    JobExtras { unique: None, log_serial: 0, log_dropped: 0, log_bytes: 0, output_bytes: 0, reasons: 0, waits: false };

impl OpStatus {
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

    pub fn is_final(&self) -> bool {
        self.status().is_final()
    }
}

impl Op {
    pub fn new(kind: Arc<str>, priority: Priority) -> Self {
        Self { kind, priority, status: OpStatus::Queued, runs: None }
    }

    pub fn runs(&self) -> &Runs {
        self.runs.as_deref().unwrap_or(&NO_RUNS)
    }

    pub fn runs_mut(&mut self) -> &mut Runs {
        self.runs.get_or_insert_default()
    }

    /// When the last run of this op began, if the log knows of it.
    pub fn run_started_at(&self) -> Option<WallMs> {
        let waits = self.status.lease().is_some_and(Lease::waits_for_slot);
        self.runs().exec_at.time().filter(|_| !waits)
    }
}

impl Job {
    /// Computes the job's status from its ops, in order. A reserved or running op sets it, and a later op may still
    /// change it. The first op that is canceling, failed or canceled decides. If no op sets it, the job is a success or
    /// its hold decides.
    pub fn status(&self) -> Status {
        let mut status = None;
        let mut all_success = true;
        for op in &self.ops {
            all_success &= op.status == OpStatus::Success;
            match op.status.status() {
                Status::Reserved => status = Some(Status::Reserved),
                Status::Running => status = Some(Status::Running),
                stop @ (Status::Canceling | Status::Error | Status::Canceled) => return stop,
                Status::Success | Status::Queued | Status::Delayed | Status::Blocked | Status::Buried => {}
            }
        }
        match status {
            Some(status) => status,
            None if all_success => Status::Success,
            None => self.hold_status(),
        }
    }

    fn hold_status(&self) -> Status {
        match self.hold {
            Hold::None | Hold::Elsewhere(_) | Hold::Next(_) => Status::Queued,
            Hold::Delayed(_) | Hold::RunAt(_) => Status::Delayed,
            Hold::Blocked => Status::Blocked,
            Hold::Buried | Hold::Aside | Hold::Unserved => Status::Buried,
        }
    }

    /// The op that runs or runs next, or the one at which the job ended.
    pub fn current(&self) -> usize {
        let unsuccessful = self.ops.iter().position(|op| op.status != OpStatus::Success);
        unsuccessful.unwrap_or(self.ops.len() - 1)
    }

    pub fn current_op(&self) -> &Op {
        &self.ops[self.current()]
    }

    pub fn current_op_mut(&mut self) -> &mut Op {
        let current = self.current();
        &mut self.ops[current]
    }

    /// The lowest priority of its unfinished ops, 0 if there is none.
    pub fn priority(&self) -> Priority {
        let unfinished = self.ops.iter().filter(|op| !op.status.is_final());
        unfinished.map(|op| op.priority).min().unwrap_or_default()
    }

    pub fn lease(&self) -> Option<&Lease> {
        self.current_op().status.lease()
    }

    /// Whether it must not run twice, and nobody knows how its run ended.
    pub fn is_in_doubt(&self) -> bool {
        !self.policy.rerun_on_loss && self.ops.iter().any(|op| op.runs().lost > 0)
    }

    /// Whether a lease of this job has ended.
    pub fn had_leases(&self) -> bool {
        self.ops.iter().any(|op| op.runs().last.is_some())
    }

    /// Whether a worker ever had this job. A job that none had has no results, attempts, progress or checkpoint.
    pub fn was_granted(&self) -> bool {
        self.lease().is_some() || self.ops.iter().any(|op| op.runs().last.is_some() || op.runs().recorded > 0)
    }

    /// Whether the job has one op, of which one attempt was recorded.
    pub fn has_one_attempt(&self) -> bool {
        matches!(&*self.ops, [op] if op.runs().recorded == 1)
    }

    pub fn retries_left(&self, op: usize) -> u32 {
        self.policy.retries.saturating_sub(self.ops[op].runs().retries_used)
    }

    pub fn extras(&self) -> &JobExtras {
        self.extras.as_deref().unwrap_or(&NO_EXTRAS)
    }

    pub fn extras_mut(&mut self) -> &mut JobExtras {
        self.extras.get_or_insert_default()
    }

    /// The slots of the reasons given after submission that are still kept, the oldest first.
    pub fn reason_slots(&self) -> impl Iterator<Item = u32> + use<> {
        let given = self.extras().reasons;
        (given.saturating_sub(limits::REASONS_KEPT)..given).map(|number| number % limits::REASONS_KEPT)
    }

    /// The workers that may not claim it for now.
    pub fn unable(&self) -> &Unable {
        static NONE: Unable = BTreeSet::new();
        match &self.hold {
            Hold::Elsewhere(elsewhere) => &elsewhere.unable,
            _ => &NONE,
        }
    }

    pub fn limits(&self) -> &BTreeSet<Arc<str>> {
        &self.shape.limits
    }

    /// The record of how `lease` ended, if it was the last lease of an op.
    pub fn last_of(&self, lease: LeaseId) -> Option<&LastLease> {
        self.ops.iter().filter_map(|op| op.runs().last.as_ref()).find(|last| last.lease == lease)
    }

    /// Grants the job to a worker: queued → reserved, and → running if `start` is set.
    pub fn grant(&mut self, lease: Lease, start: bool, wall: WallMs) {
        self.hold = Hold::None;
        self.reserve(lease, wall);
        if start {
            self.start(wall);
        }
    }

    /// queued → reserved.
    pub fn reserve(&mut self, lease: Lease, wall: WallMs) {
        let op = self.current_op_mut();
        assert_eq!(op.status, OpStatus::Queued, "only a queued op is claimed");
        op.status = OpStatus::Reserved(Box::new(lease));
        let runs = op.runs_mut();
        (runs.reserved_at, runs.exec_at, runs.ended_at) = (Stamp::at(wall), Stamp::NONE, Stamp::NONE);
    }

    /// reserved → running. Counts one more attempt.
    pub fn start(&mut self, wall: WallMs) {
        let op = self.current_op_mut();
        let OpStatus::Reserved(lease) = std::mem::replace(&mut op.status, OpStatus::Queued) else {
            panic!("only a reserved op is started");
        };
        op.status = OpStatus::Running(lease);
        let runs = op.runs_mut();
        runs.exec_at = Stamp::at(wall);
        runs.attempts = runs.attempts.saturating_add(1);
        if self.started_at == Stamp::NONE {
            self.started_at = Stamp::at(wall);
        }
    }

    /// running → reserved: the op has not started after all.
    pub fn take_back_start(&mut self) {
        let op = self.current_op_mut();
        let OpStatus::Running(lease) = std::mem::replace(&mut op.status, OpStatus::Queued) else {
            panic!("only a running op has a start to take back");
        };
        op.status = OpStatus::Reserved(lease);
        let runs = op.runs_mut();
        (runs.attempts, runs.exec_at) = (runs.attempts.saturating_sub(1), Stamp::NONE);
    }

    /// Ends the current op's lease and records how. The op is queued afterwards.
    pub fn end_lease(&mut self, ended_by: LeaseEnd, wall: WallMs) -> Lease {
        let op = self.current_op_mut();
        let lease = match std::mem::replace(&mut op.status, OpStatus::Queued) {
            OpStatus::Reserved(lease) | OpStatus::Running(lease) | OpStatus::Canceling(lease, _) => lease,
            OpStatus::Queued | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => {
                panic!("only a lease that is there can end")
            }
        };
        let runs = op.runs_mut();
        runs.ended_at = Stamp::at(wall);
        runs.last = Some(LastLease { lease: lease.id, ended_by, worker: lease.holder.worker.clone() });
        *lease
    }

    /// Every unfinished op → canceled.
    pub fn cancel_rest(&mut self, wall: WallMs) {
        self.hold = Hold::None;
        for op in self.ops.iter_mut().filter(|op| !op.status.is_final()) {
            op.status = OpStatus::Canceled;
        }
        self.seal(wall);
    }

    /// The current op and every later one → error.
    pub fn fail_rest(&mut self, wall: WallMs) {
        self.hold = Hold::None;
        for op in self.ops.iter_mut().filter(|op| !op.status.is_final()) {
            op.status = OpStatus::Error;
        }
        self.seal(wall);
    }

    /// The current op → error, the later ones → canceled, as a cancel with `after_op` had asked.
    pub fn fail_one(&mut self, wall: WallMs) {
        self.current_op_mut().status = OpStatus::Error;
        self.cancel_rest(wall);
    }

    /// The current op → success.
    pub fn succeed(&mut self, wall: WallMs) {
        self.current_op_mut().status = OpStatus::Success;
        if self.status().is_final() {
            self.seal(wall);
        }
    }

    fn seal(&mut self, wall: WallMs) {
        self.ended_at = Stamp::at(wall);
    }

    /// Tells the holder of the running op to stop.
    pub fn ask_to_stop(&mut self, signal: CancelSignal) {
        let op = self.current_op_mut();
        op.status = match std::mem::replace(&mut op.status, OpStatus::Queued) {
            OpStatus::Running(lease) | OpStatus::Canceling(lease, _) => OpStatus::Canceling(lease, signal),
            OpStatus::Reserved(_) | OpStatus::Queued | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => {
                panic!("only a running op is asked to stop")
            }
        };
    }

    /// The cluster time at which a tick must handle this job: the end of its lease or delay.
    pub fn due(&self) -> Option<ClusterMs> {
        match (self.lease(), &self.hold) {
            (Some(lease), _) => lease.deadline,
            (None, Hold::Delayed(until)) => Some(*until),
            (None, Hold::Elsewhere(elsewhere)) => Some(elsewhere.until),
            (None, Hold::Next(next)) => Some(next.until),
            (None, Hold::None | Hold::RunAt(_) | Hold::Blocked | Hold::Buried | Hold::Aside | Hold::Unserved) => None,
        }
    }
}

impl Lease {
    /// The pool took the job ahead of its slots, and has not told yet that it has started it.
    pub fn waits_for_slot(&self) -> bool {
        self.holder.leader_term.is_some() && self.holder.pid == 0
    }
}

impl Runs {
    /// Puts records that were read slot by slot into the order in which they were written. Once all slots are used, the
    /// slot that is written next holds the oldest.
    pub fn oldest_first<T>(&self, slots: &mut [T]) {
        if slots.len() == limits::ATTEMPTS_KEPT as usize {
            slots.rotate_left((self.recorded % limits::ATTEMPTS_KEPT) as usize);
        }
    }
}
