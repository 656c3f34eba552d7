//! A job in the model: its spec, and the state of each op.

use std::sync::Arc;

use raftq_types::{
    applied::JobBrief,
    ids::{ClusterMs, Index, JobId, LeaseId, Priority, WallMs},
    job::{
        Attempt, CancelSignal, JobCounts, Json, LeaderTerm, LeaseEnd, LogLine, Needs, OpResult, Reason, Spec, Status,
        Suspension, TimeLimit,
    },
};

use super::{Model, dependencies::Dependency, wait::Wait};

#[derive(Clone, Debug)]
pub struct Job {
    pub id: JobId,
    pub spec: Arc<Spec>,
    pub ops: Vec<Op>,
    pub wait: Wait,
    /// The job that took over this job's unique key. A replaced job cannot be requeued.
    pub replaced_by: Option<JobId>,
    pub superseded_by: Option<JobId>,
    /// The time from which the job's delay is measured.
    pub submitted_at: ClusterMs,
    /// The time from which the start deadlines are measured.
    pub deadlines_from: WallMs,
    pub version: Index,
    pub received_at: WallMs,
    pub changed_at: WallMs,
    pub ended_at: Option<WallMs>,
    pub archived: bool,
    /// All log lines, oldest first.
    pub log: Vec<Arc<LogLine>>,
    /// The number of evicted log lines.
    pub log_dropped: usize,
    /// All reasons that commands have added. The core retains only the most recent reasons.
    pub reasons: Vec<Reason>,
    pub progress: Option<Json>,
    pub checkpoint: Option<Json>,
    /// When an op of the job was first started.
    pub started_at: Option<WallMs>,
    /// The dependencies of each op, with their known outcomes.
    pub depends: Vec<Vec<Dependency>>,
    /// The minimum resource requests that failures have set.
    pub raised: Needs,
    /// How often the job was released, suspended and requeued.
    pub counts: JobCounts,
}

#[derive(Clone, Debug)]
pub struct Op {
    pub priority: Priority,
    pub status: OpStatus,
    pub attempts: u32,
    /// When the last lease was granted, when its attempt started, and when the lease ended.
    pub reserved_at: Option<WallMs>,
    pub exec_at: Option<WallMs>,
    pub lease_ended_at: Option<WallMs>,
    /// The records of all leases, and of outcomes without a lease. The core retains only the most recent records.
    pub history: Vec<Arc<Attempt>>,
    pub retries_used: u32,
    pub lost: u32,
    pub start_failures: u32,
    pub result: Arc<OpResult>,
    /// The last lease that ended, and how.
    pub last: Option<(LeaseId, LeaseEnd)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpStatus {
    Queued,
    Reserved(Lease),
    Running(Lease),
    Canceling(Lease, CancelSignal),
    Success,
    Error,
    Canceled,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    pub id: LeaseId,
    pub worker: Box<str>,
    pub host: Box<str>,
    pub pid: u32,
    /// Whether the job waits on its worker for a slot.
    pub prefetched: bool,
    /// The leader term of the pool, if a pool holds the lease.
    pub leader_term: Option<LeaderTerm>,
    pub length_ms: u64,
    pub deadline: Option<ClusterMs>,
    pub log_next: u64,
    /// Whether the later ops are canceled after this op.
    pub cancel_after: bool,
    /// Whether the job is put on hold when this lease ends.
    pub hold_after: bool,
    pub time_limit: Option<TimeLimit>,
    /// The end of the grace period, once the holder has been told to stop.
    pub grace_until: Option<ClusterMs>,
}

impl Lease {
    /// A pool's lease without a process also counts as prefetched.
    pub fn is_prefetched(&self) -> bool {
        self.prefetched || (self.leader_term.is_some() && self.pid == 0)
    }
}

impl Job {
    /// Derives the status from the ops in order. Success and queued change nothing, reserved and running set the
    /// status, and canceling, error and canceled set the status and stop the scan. The job is a success if all ops are.
    pub fn status(&self) -> Status {
        let mut status = Status::Queued;
        for op in &self.ops {
            match op.status {
                OpStatus::Success | OpStatus::Queued => {}
                OpStatus::Reserved(_) => status = Status::Reserved,
                OpStatus::Running(_) => status = Status::Running,
                OpStatus::Canceling(..) => return Status::Canceling,
                OpStatus::Error => return Status::Error,
                OpStatus::Canceled => return Status::Canceled,
            }
        }
        if self.ops.iter().all(|op| op.status == OpStatus::Success) {
            return Status::Success;
        }
        if status == Status::Queued { self.waiting_status() } else { status }
    }

    /// Whether the job was suspended for a failure, as opposed to manually or for lack of a worker.
    pub fn has_failed(&self) -> bool {
        self.is_suspended(Suspension::Failed)
    }

    pub fn is_suspended(&self, suspension: Suspension) -> bool {
        self.wait.suspension == Some(suspension)
    }

    pub fn kind(&self) -> &str {
        &self.spec.ops[self.current()].kind
    }

    /// The backoff doubles after each failure up to the cap. The core adds up to one base of jitter.
    pub fn backoff_ms(&self, earlier_failures: u32) -> u64 {
        let policy = &self.spec.policy;
        (0..earlier_failures).fold(policy.backoff_base_ms, |ms, _| ms.saturating_mul(2)).min(policy.backoff_cap_ms)
    }

    /// Whether the job must not run twice and the outcome of a run is unknown.
    pub fn is_in_doubt(&self) -> bool {
        !self.spec.policy.rerun_on_loss && self.ops.iter().any(|op| op.lost > 0)
    }

    /// Whether the job must not run twice and may have run.
    pub fn is_unrepeatable(&self) -> bool {
        let has_failed = self.has_failed() || self.status() == Status::Error;
        let may_have_run = has_failed && self.ops.iter().any(|op| op.last.is_some());
        self.is_in_doubt() || (!self.spec.policy.rerun_on_loss && may_have_run)
    }

    fn waiting_status(&self) -> Status {
        match self.wait {
            Wait { suspension: Some(_), .. } => Status::Suspended,
            Wait { start: Some(_), .. } => Status::Delayed,
            _ if self.depends[self.current()].iter().all(Dependency::is_met) => Status::Queued,
            _ => Status::Blocked,
        }
    }

    /// Returns the first op that has not succeeded, even if the job has finished.
    pub fn next_op(&self) -> usize {
        self.ops.iter().take_while(|op| op.status == OpStatus::Success).count()
    }

    /// The op that runs or is next to run: the first that is not a success.
    pub fn current(&self) -> usize {
        self.ops.iter().position(|op| op.status != OpStatus::Success).expect("a live job has an unfinished op")
    }

    /// The minimum over the unfinished ops, 0 if there is none.
    pub fn priority(&self) -> Priority {
        self.ops.iter().filter(|op| !op.is_final()).map(|op| op.priority).min().unwrap_or_default()
    }

    /// The op that has a lease, and the lease.
    pub fn leased_op(&self) -> Option<(usize, &Lease)> {
        self.ops.iter().enumerate().find_map(|(number, op)| op.lease().map(|lease| (number, lease)))
    }

    pub fn count_start(&mut self, op: usize, at: WallMs) {
        self.ops[op].attempts += 1;
        self.ops[op].exec_at = Some(at);
        self.started_at.get_or_insert(at);
    }

    pub fn brief(&self, changed: bool) -> JobBrief {
        JobBrief { id: self.id, status: self.status(), version: self.version, changed }
    }

    /// Finishes the job by setting every unfinished op to this status.
    pub fn end_unfinished(&mut self, status: &OpStatus) {
        for op in self.ops.iter_mut().filter(|op| !op.is_final()) {
            op.status = status.clone();
        }
        self.wait = Wait::default();
    }
}

impl Op {
    pub fn is_final(&self) -> bool {
        matches!(self.status, OpStatus::Success | OpStatus::Error | OpStatus::Canceled)
    }

    pub fn lease(&self) -> Option<&Lease> {
        match &self.status {
            OpStatus::Reserved(lease) | OpStatus::Running(lease) | OpStatus::Canceling(lease, _) => Some(lease),
            OpStatus::Queued | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => None,
        }
    }

    pub fn cancel_signal(&self) -> Option<CancelSignal> {
        if let OpStatus::Canceling(_, signal) = self.status { Some(signal) } else { None }
    }

    pub fn lease_mut(&mut self) -> Option<&mut Lease> {
        match &mut self.status {
            OpStatus::Reserved(lease) | OpStatus::Running(lease) | OpStatus::Canceling(lease, _) => Some(lease),
            OpStatus::Queued | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => None,
        }
    }
}

impl Model {
    /// Records that this entry changed the job. Updates the version and time, and sets `ended_at` if and only if the
    /// job has finished.
    pub(super) fn changed(&mut self, id: JobId) {
        let index = self.index;
        let wall = self.now.wall;
        let job = self.jobs.get_mut(&id).expect("only jobs that exist change");
        job.end_if_superseded();
        job.version = index;
        job.changed_at = wall;

        let status = job.status();
        let spec = job.spec.clone();
        let has_successor = job.replaced_by.or(job.superseded_by).is_some();
        if !status.is_final() {
            job.ended_at = None;
        } else if job.ended_at.is_none() {
            job.ended_at = Some(wall);
            *self.totals.entry(spec.queue.clone()).or_default().entry(status).or_default() += 1;
            self.ended.insert(id, status);
            if has_successor {
                self.hand_over_dependents(id);
            }
        }

        self.note_suspension(id);
        self.note_job(id);
        self.unchecked.insert(id);
        self.effects.news.insert(id);
    }

    /// When a job fails and is suspended, wakes the dependents that wait for its failure.
    fn note_suspension(&mut self, id: JobId) {
        let job = &self.jobs[&id];
        if job.status() != Status::Suspended {
            self.suspended.remove(&id);
            self.ended.retain(|ended, status| *ended != id || *status != Status::Suspended);
        } else if self.suspended.insert(id) && job.has_failed() {
            self.ended.insert(id, Status::Suspended);
            if job.superseded_by.is_some() {
                self.hand_over_dependents(id);
            }
        }
    }

    pub(super) fn count(&mut self, id: JobId, add: impl Fn(&mut JobCounts)) {
        add(&mut self.job_mut(id).counts);
    }

    pub(super) fn add_reason(&mut self, id: JobId, text: Option<&str>) {
        let source = self.principal.clone();
        text.inspect(|text| self.give_reason(id, &source, text));
    }

    pub(super) fn give_reason(&mut self, id: JobId, source: &str, text: &str) {
        let reason = Reason { source: source.into(), text: text.into(), at: self.now.wall };
        self.jobs.get_mut(&id).expect("the caller found it").reasons.push(reason);
    }
}
