//! Client requests and their responses: one history per job, and one for submissions and drains.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use raftq_types::{
    applied::CommandResponse,
    ids::{JobId, LeaseId},
    job::Status,
};

use super::linearizability::TimedCall;

/// The history shared by all clients.
#[derive(Debug)]
pub struct History {
    begun: Instant,
    newest: AtomicU64,
    observations: Mutex<Observations>,
}

/// The start and completion times of a call. The completion time is [`super::NEVER_COMPLETED`] if the outcome is
/// unknown.
pub type CallSpan = (u64, u64);

#[derive(Debug, Default)]
pub struct Observations {
    pub jobs: BTreeMap<JobId, Vec<TimedCall<JobCall>>>,
    pub drain_calls: Vec<TimedCall<DrainOperation>>,
    /// The earliest allowed start of each delayed or scheduled job. Clients do not modify these jobs.
    pub due: BTreeMap<JobId, u64>,
    /// Jobs claimed only by workers that crash immediately. Clients do not modify these jobs.
    pub abandoned_jobs: BTreeSet<JobId>,
    /// The leases of the crashed workers, with their minimum durations in µs.
    pub abandoned_leases: BTreeMap<LeaseId, u64>,
    /// A job and a lease of each cluster that was restored from this one.
    pub restored: Vec<(JobId, LeaseId)>,
    /// Both responses to each write that was retried with the same idempotency key.
    pub repeats: Vec<[CommandResponse; 2]>,
    pub waits: Vec<ResponseTime>,
    /// A hash of each member's state, taken when all members had applied the same entries.
    pub members: BTreeMap<u64, u64>,
    /// Violations detected while recording.
    pub faults: Vec<String>,
}

/// How long a node took to return a result or an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseTime {
    pub allowed: Duration,
    pub took: Duration,
}

/// A call and its outcome, if known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobCall {
    pub operation: Operation,
    pub outcome: Option<CallOutcome>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Submit,
    /// A claim got this job, and started it.
    Grant(LeaseId),
    Touch(LeaseId),
    End(LeaseId, FinishKind),
    /// Cancels the job unless it is running.
    Cancel,
    Requeue,
    Hold,
    Delete,
    /// Writes a mark that is unique to this edit into the spec.
    Edit(u64),
    Read,
    /// A read found this mark in the spec of a live job. 0 if there was none.
    FindMark(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FinishKind {
    Success,
    Release,
    GiveUp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    Done,
    /// There was nothing to do.
    Same,
    Refused,
    /// `None`: there is no such job.
    Is(Option<Status>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainOperation {
    Submit { accepted: bool },
    Drain(bool),
}

impl CallOutcome {
    /// Returns the outcome of a read that found a job, or `None` if this version does not know the status.
    pub fn from_status(name: &str) -> Option<Self> {
        Status::ALL.into_iter().find(|status| status.name() == name).map(|status| Self::Is(Some(status)))
    }
}

impl Default for History {
    fn default() -> Self {
        Self { begun: Instant::now(), newest: AtomicU64::new(0), observations: Mutex::default() }
    }
}

impl History {
    /// Returns a strictly increasing timestamp in µs since the history began.
    pub fn now(&self) -> u64 {
        let passed = self.begun.elapsed().as_micros() as u64;
        let newest = self.newest.try_update(Ordering::SeqCst, Ordering::SeqCst, |newest| Some(passed.max(newest + 1)));
        newest.map_or(passed, |newest| passed.max(newest + 1))
    }

    pub fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().expect("no holder of this lock panics")
    }
}

impl Observations {
    pub fn record_job_call(
        &mut self,
        id: JobId,
        (begun, ended): CallSpan,
        operation: Operation,
        outcome: Option<CallOutcome>,
    ) {
        self.jobs.entry(id).or_default().push(TimedCall { begun, ended, call: JobCall { operation, outcome } });
    }

    /// Returns whether clients can modify this job during its lifetime.
    pub fn is_mutable(&self, id: JobId) -> bool {
        !self.due.contains_key(&id) && !self.abandoned_jobs.contains(&id)
    }

    pub fn record_drain_call(&mut self, (begun, ended): CallSpan, call: DrainOperation) {
        self.drain_calls.push(TimedCall { begun, ended, call });
    }
}

/// A job with one op, as docs/reference/jobs.md describes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct JobModel {
    phase: JobPhase,
    /// The most recently closed lease and its outcome. The holder may retry that request.
    last: Option<(LeaseId, FinishKind)>,
    /// The mark of the last edit.
    mark: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum JobPhase {
    #[default]
    Absent,
    Waiting,
    Held(LeaseId),
    Suspended(SuspensionCause),
    Success,
    Canceled,
    Deleted,
}

/// Why a job is suspended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum SuspensionCause {
    Failed,
    OnHold,
}

impl JobModel {
    /// Returns the job's state after the call, or `None` if the call could not have had the recorded outcome.
    pub fn step(&self, call: &JobCall) -> Option<Self> {
        let (next, outcome) = self.apply(call.operation)?;
        call.outcome.is_none_or(|known| known == outcome).then_some(next)
    }

    /// Returns the next state and the expected outcome, or `None` if the operation is impossible in this state.
    fn apply(&self, operation: Operation) -> Option<(Self, CallOutcome)> {
        use JobPhase::{Absent, Canceled, Deleted, Held, Success, Suspended, Waiting};
        let to = |phase| Some((Self { phase, ..*self }, CallOutcome::Done));
        let same = |outcome| Some((*self, outcome));

        match (operation, self.phase) {
            (Operation::Read, phase) => same(CallOutcome::Is(phase.status())),
            (Operation::Submit, Absent) => to(Waiting),
            (Operation::Grant(lease), Waiting) => to(Held(lease)),
            (Operation::FindMark(mark), Waiting | Held(_) | Suspended(_)) if mark == self.mark => {
                same(CallOutcome::Done)
            }
            (Operation::Submit | Operation::Grant(_) | Operation::FindMark(_), _) => None,
            (Operation::Touch(lease), Held(current_lease)) if lease == current_lease => same(CallOutcome::Done),
            (Operation::End(lease, kind), Held(current_lease)) if lease == current_lease => {
                Some((Self { phase: kind.phase(), last: Some((lease, kind)), ..*self }, CallOutcome::Done))
            }
            (Operation::End(lease, kind), _) if self.last == Some((lease, kind)) => same(CallOutcome::Done),
            (Operation::Cancel, Waiting | Suspended(_)) => to(Canceled),
            (Operation::Requeue, Suspended(_) | Canceled) => to(Waiting),
            (Operation::Requeue, Waiting | Held(_) | Success) => same(CallOutcome::Same),
            (Operation::Hold, Waiting | Suspended(SuspensionCause::Failed)) => to(Suspended(SuspensionCause::OnHold)),
            (Operation::Hold, Suspended(SuspensionCause::OnHold)) => same(CallOutcome::Same),
            (Operation::Edit(mark), Waiting | Suspended(_)) => Some((Self { mark, ..*self }, CallOutcome::Done)),
            (Operation::Delete, Waiting | Suspended(_) | Success | Canceled) => {
                Some((Self { phase: Deleted, ..Self::default() }, CallOutcome::Done))
            }
            (
                Operation::Touch(_)
                | Operation::End(..)
                | Operation::Cancel
                | Operation::Requeue
                | Operation::Hold
                | Operation::Delete
                | Operation::Edit(_),
                _,
            ) => same(CallOutcome::Refused),
        }
    }
}

impl FinishKind {
    fn phase(self) -> JobPhase {
        match self {
            Self::Success => JobPhase::Success,
            Self::Release => JobPhase::Waiting,
            Self::GiveUp => JobPhase::Suspended(SuspensionCause::Failed),
        }
    }
}

impl JobPhase {
    fn status(self) -> Option<Status> {
        match self {
            Self::Absent | Self::Deleted => None,
            Self::Waiting => Some(Status::Queued),
            Self::Held(_) => Some(Status::Running),
            Self::Suspended(_) => Some(Status::Suspended),
            Self::Success => Some(Status::Success),
            Self::Canceled => Some(Status::Canceled),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        CallOutcome::{Done, Same},
        *,
    };

    /// Returns whether two holds of a job suspended for `cause` can have these outcomes.
    fn are_hold_outcomes_possible(cause: SuspensionCause, outcomes: [CallOutcome; 2]) -> bool {
        let hold = |outcome| JobCall { operation: Operation::Hold, outcome: Some(outcome) };
        let job = JobModel { phase: JobPhase::Suspended(cause), ..JobModel::default() };
        outcomes.into_iter().try_fold(job, |job, outcome| job.step(&hold(outcome))).is_some()
    }

    #[test]
    fn hold_changes_failed_job_once_and_suspended_job_never() {
        assert!(are_hold_outcomes_possible(SuspensionCause::Failed, [Done, Same]));
        assert!(!are_hold_outcomes_possible(SuspensionCause::Failed, [Same, Same]));
        assert!(!are_hold_outcomes_possible(SuspensionCause::Failed, [Done, Done]));
        assert!(are_hold_outcomes_possible(SuspensionCause::OnHold, [Same, Same]));
        assert!(!are_hold_outcomes_possible(SuspensionCause::OnHold, [Done, Same]));
    }
}
