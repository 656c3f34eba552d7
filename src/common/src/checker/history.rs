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
    applied::Answer,
    feature_level::FeatureLevel,
    ids::{JobId, LeaseId},
    job::Status,
};

use super::linearizability::Timed;

/// The history shared by all clients.
#[derive(Debug)]
pub struct History {
    begun: Instant,
    newest: AtomicU64,
    told: Mutex<Told>,
}

/// The start and completion times of a call. The completion time is [`super::OPEN`] if the outcome is unknown.
pub type Span = (u64, u64);

#[derive(Debug, Default)]
pub struct Told {
    pub jobs: BTreeMap<JobId, Vec<Timed<JobCall>>>,
    pub door: Vec<Timed<DoorCall>>,
    /// The earliest allowed start of each delayed or scheduled job. Clients do not modify these jobs.
    pub due: BTreeMap<JobId, u64>,
    /// Jobs claimed only by workers that crash immediately. Clients do not modify these jobs.
    pub mortal: BTreeSet<JobId>,
    /// The leases of the crashed workers, with their minimum durations in µs.
    pub lent: BTreeMap<LeaseId, u64>,
    /// A job and a lease of each cluster that was restored from this one.
    pub restored: Vec<(JobId, LeaseId)>,
    /// Both responses to each write that was retried with the same idempotency key.
    pub repeats: Vec<[Answer; 2]>,
    pub waits: Vec<Wait>,
    /// A hash of each member's state, taken when all members had applied the same entries.
    pub members: BTreeMap<u64, u64>,
    /// Violations detected while recording.
    pub faults: Vec<String>,
}

/// How long a node took to return a result or an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    pub allowed: Duration,
    pub took: Duration,
}

/// A call and its outcome, if known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobCall {
    pub ask: Ask,
    pub outcome: Option<Outcome>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    Submit,
    /// A claim got this job, and started it.
    Grant(LeaseId),
    Touch(LeaseId),
    End(LeaseId, How),
    /// Cancels the job unless it is running.
    Cancel,
    Kick,
    /// Carries a lower bound on the cluster's feature level, which determines whether a failed job can be put on hold.
    Bury(FeatureLevel),
    Delete,
    /// Writes a mark that is unique to this edit into the spec.
    Edit(u64),
    Read,
    /// A read found this mark in the spec of a live job. 0 if there was none.
    FindMark(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum How {
    Success,
    Release,
    Bury,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// There was nothing to do.
    Same,
    Refused,
    /// `None`: there is no such job.
    Is(Option<Status>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DoorCall {
    Submit { accepted: bool },
    Drain(bool),
}

impl Outcome {
    /// Returns the outcome of a read that found a job, or `None` if this version does not know the status.
    pub fn of_status(name: &str) -> Option<Self> {
        Status::ALL.into_iter().find(|status| status.name() == name).map(|status| Self::Is(Some(status)))
    }
}

impl Default for History {
    fn default() -> Self {
        Self { begun: Instant::now(), newest: AtomicU64::new(0), told: Mutex::default() }
    }
}

impl History {
    /// Returns a strictly increasing timestamp in µs since the history began.
    pub fn now(&self) -> u64 {
        let passed = self.begun.elapsed().as_micros() as u64;
        let newest =
            self.newest.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |newest| Some(passed.max(newest + 1)));
        newest.map_or(passed, |newest| passed.max(newest + 1))
    }

    pub fn told(&self) -> MutexGuard<'_, Told> {
        self.told.lock().expect("no holder of this lock panics")
    }
}

impl Told {
    pub fn job(&mut self, id: JobId, (begun, ended): Span, ask: Ask, outcome: Option<Outcome>) {
        self.jobs.entry(id).or_default().push(Timed { begun, ended, call: JobCall { ask, outcome } });
    }

    /// Returns whether clients can modify this job during its lifetime.
    pub fn is_changed(&self, id: JobId) -> bool {
        !self.due.contains_key(&id) && !self.mortal.contains(&id)
    }

    pub fn door(&mut self, (begun, ended): Span, call: DoorCall) {
        self.door.push(Timed { begun, ended, call });
    }
}

/// A job with one op, as docs/jobs.md describes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Job {
    phase: Phase,
    /// The most recently closed lease and its outcome. The holder may retry that request.
    last: Option<(LeaseId, How)>,
    /// The mark of the last edit.
    mark: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Absent,
    Waiting,
    Held(LeaseId),
    Buried(Cause),
    Success,
    Canceled,
    Deleted,
}

/// Why a job is buried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Cause {
    Failed,
    PutAside,
    /// Either cause is possible, because the feature level at the time of the bury is uncertain.
    Either,
}

impl Job {
    /// Returns the job's state after the call, or `None` if the call could not have had the recorded outcome.
    pub fn after(&self, call: &JobCall) -> Option<Self> {
        // Since feature level 9, burying a failed job puts it on hold. At earlier levels, the call has no effect.
        if let (Ask::Bury(level), Phase::Buried(cause @ (Cause::Failed | Cause::Either))) = (call.ask, self.phase) {
            let is_new = level >= FeatureLevel(9);
            let cause = match call.outcome {
                Some(Outcome::Same) if !is_new => cause,
                Some(Outcome::Same) if cause == Cause::Either => Cause::PutAside,
                Some(Outcome::Done) => Cause::PutAside,
                None if is_new => Cause::PutAside,
                None => Cause::Either,
                Some(_) => return None,
            };
            return Some(Self { phase: Phase::Buried(cause), ..*self });
        }
        let (next, outcome) = self.answer(call.ask)?;
        call.outcome.is_none_or(|known| known == outcome).then_some(next)
    }

    fn answer(&self, ask: Ask) -> Option<(Self, Outcome)> {
        use Phase::{Absent, Buried, Canceled, Deleted, Held, Success, Waiting};
        let to = |phase| Some((Self { phase, ..*self }, Outcome::Done));
        let same = |outcome| Some((*self, outcome));
        match (ask, self.phase) {
            (Ask::Read, phase) => same(Outcome::Is(phase.status())),
            (Ask::Submit, Absent) => to(Waiting),
            (Ask::Grant(lease), Waiting) => to(Held(lease)),
            (Ask::FindMark(mark), Waiting | Held(_) | Buried(_)) if mark == self.mark => same(Outcome::Done),
            (Ask::Submit | Ask::Grant(_) | Ask::FindMark(_), _) => None,
            (Ask::Touch(lease), Held(held)) if lease == held => same(Outcome::Done),
            (Ask::End(lease, how), Held(held)) if lease == held => {
                Some((Self { phase: how.phase(), last: Some((lease, how)), ..*self }, Outcome::Done))
            }
            (Ask::End(lease, how), _) if self.last == Some((lease, how)) => same(Outcome::Done),
            (Ask::Cancel, Waiting | Buried(_)) => to(Canceled),
            (Ask::Kick, Buried(_) | Canceled) => to(Waiting),
            (Ask::Kick, Waiting | Held(_) | Success) => same(Outcome::Same),
            (Ask::Bury(level), Waiting) if level >= FeatureLevel(7) => to(Buried(Cause::PutAside)),
            (Ask::Bury(_), Waiting) => to(Buried(Cause::Either)),
            (Ask::Bury(_), Buried(_)) => same(Outcome::Same),
            (Ask::Edit(mark), Waiting | Buried(_)) => Some((Self { mark, ..*self }, Outcome::Done)),
            (Ask::Delete, Waiting | Buried(_) | Success | Canceled) => {
                Some((Self { phase: Deleted, ..Self::default() }, Outcome::Done))
            }
            (Ask::Touch(_) | Ask::End(..) | Ask::Cancel | Ask::Kick | Ask::Bury(_) | Ask::Delete | Ask::Edit(_), _) => {
                same(Outcome::Refused)
            }
        }
    }
}

impl How {
    fn phase(self) -> Phase {
        match self {
            Self::Success => Phase::Success,
            Self::Release => Phase::Waiting,
            Self::Bury => Phase::Buried(Cause::Failed),
        }
    }
}

impl Phase {
    fn status(self) -> Option<Status> {
        match self {
            Self::Absent | Self::Deleted => None,
            Self::Waiting => Some(Status::Queued),
            Self::Held(_) => Some(Status::Running),
            Self::Buried(_) => Some(Status::Buried),
            Self::Success => Some(Status::Success),
            Self::Canceled => Some(Status::Canceled),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Outcome::{Done, Same},
        *,
    };

    /// Returns whether two buries of a job buried for `cause` can have these outcomes.
    fn can_answer(cause: Cause, level: u32, outcomes: [Outcome; 2]) -> bool {
        let bury = |outcome| JobCall { ask: Ask::Bury(FeatureLevel(level)), outcome: Some(outcome) };
        let job = Job { phase: Phase::Buried(cause), ..Job::default() };
        outcomes.into_iter().try_fold(job, |job, outcome| job.after(&bury(outcome))).is_some()
    }

    #[test]
    fn bury_changes_a_failed_job_once_and_one_that_is_put_aside_never() {
        assert!(can_answer(Cause::Failed, 9, [Done, Same]) && can_answer(Cause::Failed, 8, [Same, Same]));
        assert!(!can_answer(Cause::Failed, 9, [Same, Same]) && !can_answer(Cause::Failed, 9, [Done, Done]));
        assert!(can_answer(Cause::PutAside, 9, [Same, Same]) && !can_answer(Cause::PutAside, 9, [Done, Same]));
    }
}
