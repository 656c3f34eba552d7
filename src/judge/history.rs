//! What clients asked and were told: a history for each job, and one for the door that a drain closes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use super::linear::Timed;
use crate::queue::{
    applied::Answer,
    feature_level::FeatureLevel,
    ids::{JobId, LeaseId},
    job::Status,
};

/// What all clients write into.
#[derive(Debug)]
pub struct History {
    begun: Instant,
    newest: AtomicU64,
    told: Mutex<Told>,
}

/// The moments at which a call began and ended. [`super::OPEN`] if nobody knows how it ended.
pub type Span = (u64, u64);

#[derive(Debug, Default)]
pub struct Told {
    pub jobs: BTreeMap<JobId, Vec<Timed<JobCall>>>,
    pub door: Vec<Timed<DoorCall>>,
    /// The moments before which jobs with a delay or a time to run must not start. Nobody changes these jobs.
    pub due: BTreeMap<JobId, u64>,
    /// Jobs that only workers take that die at once. Nobody changes these jobs.
    pub mortal: BTreeSet<JobId>,
    /// The leases of such workers, and for how many µs they were granted at least.
    pub lent: BTreeMap<LeaseId, u64>,
    /// A job and a lease of each cluster that was restored from this one.
    pub restored: Vec<(JobId, LeaseId)>,
    /// Both answers to each write that was repeated under its key.
    pub repeats: Vec<[Answer; 2]>,
    pub waits: Vec<Wait>,
    /// A hash of what each member held when all had applied the same.
    pub members: BTreeMap<u64, u64>,
    /// What was wrong at once.
    pub faults: Vec<String>,
}

/// How long a node took to answer or refuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    pub allowed: Duration,
    pub took: Duration,
}

/// A call and its outcome, if anybody knows it.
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
    /// Unless it runs.
    Cancel,
    Kick,
    /// The cluster had at least this feature level, on which it depends whether a failed job can be put aside.
    Bury(FeatureLevel),
    Delete,
    /// It leaves a mark in the spec that no other edit has.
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
    /// What a read says that has found a job. `None` for a status that this version doesn't know.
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
    /// The present moment, in µs since the history began. No two are equal.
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

    /// Whether clients change this job while it lives.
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
    /// The last lease that ended, and how. Its holder may say so again.
    last: Option<(LeaseId, How)>,
    /// That of the last edit.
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
    /// One of the two: the feature level of a bury is not known well enough.
    Either,
}

impl Job {
    /// The job after this call. `None` if the call can't have had this outcome.
    pub fn after(&self, call: &JobCall) -> Option<Self> {
        // From feature level 9 on a bury puts a failed job aside. Before, it changed nothing.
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

    /// Whether a job that is buried like this can answer two buries so.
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
