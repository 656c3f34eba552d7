//! The state on disk: typed rows under typed keys.
//!
//! Apply writes rows to [`Changes`], which the Raft state machine encodes and stores in one batch. It reads rows that
//! are not in memory (ended jobs, specs, kept answers) through [`Rows`]. A row is a function of the log, so reading one
//! inside apply is deterministic. At start, [`super::State::load`] rebuilds the state in memory from the rows.
//!
//! Most jobs are submitted, granted once, and end. Until more than that has happened to a job it has no row of its own:
//! 64 neighbours share one ([`submitted_only`], [`first_grant`]).

pub mod first_grant;
mod keys;
pub mod live;
mod overlay;
pub mod submitted_only;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    access::{AuthMode, Token},
    applied::{Answer, Position},
    command::{Free, panic_record::Faults},
    grants::Grants,
    ids::{ClusterMs, Index, JobId, LeaseId, WallMs},
    job::{Attempt, Dep, Job, JobCounts, Json, LogLine, Needs, OpResult, Reason, Spec, Status},
    needs::Learned,
    notice::Notice,
    schedule::{Schedule, TakenSpan},
    settings::{ClusterPolicy, Drain, Pool},
    template::SubmittedAt,
    totals::Ends,
};
use serde::{Deserialize, Serialize};

pub use keys::RowKey;

/// Reads all rows of a kind: `load!(rows, first key, key, row => take them, ...)`. A row that no pattern fits is a
/// broken invariant.
macro_rules! load {
    ($rows:expr, $from:expr, $($key:pat, $row:pat => $take:expr),+ $(,)?) => {
        $rows.scan(&$from, &mut |key, row| {
            match (key, row) {
                $(($key, $row) => { $take; })+
                (key, _) => panic!("the row of {key:?} holds something else"),
            }
            true
        })
    };
}
pub(crate) use load;

/// The value of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    Mark,
    Job(Box<Job>),
    Spec(Arc<Spec>),
    Result(OpResult),
    Attempt(Box<Attempt>),
    Log(LogLine),
    Reason(Reason),
    Json(Json),
    KeyName(KeyName),
    KeySlot(Box<KeySlot>),
    Counters(Box<Counters>),
    Drain(Box<Drain>),
    Pool(Pool),
    Policy(ClusterPolicy),
    Limit(u32),
    Count(u64),
    Status(Status),
    Worker(Box<Worker>),
    Dependencies(Box<[Dep]>),
    Learned(Box<Learned>),
    Schedule(Box<Schedule>),
    Ends(Ends),
    /// As [`Row::KeyName`], but answers to slightly higher numbers may be kept.
    KeyAhead(KeyName),
    /// The spec of a job, and when it was submitted. [`Row::Spec`] is the spec of a schedule, or of a job of the oldest
    /// versions.
    Born(Arc<Spec>, SubmittedAt),
    Grants(Box<Grants>),
    /// An ended job and its only attempt.
    Done(Box<Job>, Box<Attempt>),
    /// As [`Row::Schedule`], with the slots that were taken. From feature level 2 on.
    ScheduleSpans(Box<Schedule>, Vec<TakenSpan>),
    /// From feature level 2 on.
    KeptJobs(Vec<Arc<Spec>>),
    /// From feature level 3 on.
    FailureCommand(Box<str>),
    /// From feature level 3 on.
    Notice(Notice),
    /// From feature level 4 on, as the next two.
    AuthMode(AuthMode),
    Token(Box<Token>),
    User(Box<str>),
    /// The job that was deleted by its finish, and the lease. From feature level 4 on.
    Removal(JobId, LeaseId),
    /// When the pause of a queue ends by itself. From feature level 4 on; other pauses are a [`Row::Mark`].
    PausedUntil(ClusterMs),
    /// From feature level 4 on.
    Counts(JobCounts),
    /// As [`Row::Worker`], and the user whose token has registered it. From feature level 5 on.
    WorkerOf(Box<Worker>, Box<str>),
    /// From feature level 6 on.
    Faults(Box<Faults>),
    /// A worker, the user whose token has registered it, if any, and what else is known. From feature level 7 on.
    WorkerAndMore(Box<Worker>, Option<Box<str>>, WorkerMore),
    /// What a resource group has learned, and the most that its jobs had asked for. From feature level 7 on.
    LearnedOf(Box<Learned>, Needs),
    /// See [`crate::state::feasibility_scan::Looks`]. From feature level 7 on; otherwise it is a mark.
    Looks(bool, Vec<Gone>),
    /// As [`Row::Limit`], for a group that jobs bring along. From feature level 8 on.
    LimitOfJobs(u32),
    /// From feature level 9 on.
    SingleKey(Box<SingleKey>),
}

/// An ended job, with its attempt if it had only one: most jobs need one row for both.
pub struct Ended {
    pub job: Box<Job>,
    pub attempt: Option<Box<Attempt>>,
}

impl From<Ended> for Row {
    fn from(ended: Ended) -> Self {
        match ended.attempt {
            Some(attempt) => Self::Done(ended.job, attempt),
            None => Self::Job(ended.job),
        }
    }
}

impl Row {
    /// The contents of an ended job's row.
    pub fn into_ended(self) -> Option<Ended> {
        match self {
            Self::Job(job) => Some(Ended { job, attempt: None }),
            Self::Done(job, attempt) => Some(Ended { job, attempt: Some(attempt) }),
            _ => None,
        }
    }

    /// The spec of a job, and when it was submitted. The oldest versions stored specs without that time, and a row for
    /// every job.
    pub fn into_spec(self) -> Option<(Arc<Spec>, SubmittedAt)> {
        match self {
            Self::Born(spec, submitted_at) => Some((spec, submitted_at)),
            Self::Spec(spec) => Some((spec, SubmittedAt::default())),
            _ => None,
        }
    }
}

/// Whether the first leader has applied the initial settings. Their last row is never deleted.
pub fn has_initial_settings(rows: &dyn Rows) -> bool {
    rows.get(&RowKey::Policy).is_some()
}

/// In what a pool says about itself: its commands can read what the node can.
pub const EXPOSES_THE_NODE: &str = "exposes_the_node";

/// How many jobs in a row that a worker could not start make it suspect.
pub const SUSPECT_FROM: u32 = 3;

/// A worker in the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    /// What the worker says about itself: kind, host, version, slots, metadata.
    pub info: Json,
    pub expires: ClusterMs,
    pub seen_at: WallMs,
    pub resources: Option<Free>,
    /// In a row of its own kind ([`Row::WorkerAndMore`]).
    #[serde(skip)]
    pub more: WorkerMore,
}

/// What is known of a worker since feature level 7.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerMore {
    /// The queues from which it takes commands, as far as it says so.
    pub queues: Vec<Arc<str>>,
    pub trouble: Option<Box<Trouble>>,
}

/// Jobs in a row that a worker could not start and left to others ([`crate::commands::placement::start_failure`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    pub jobs: u32,
    /// The last of them, and why.
    pub job: JobId,
    pub reason: Box<str>,
    pub error: Option<Box<str>>,
    pub since: WallMs,
    /// It claims nothing until then. 0: it does not rest.
    pub rests_until: ClusterMs,
}

impl Worker {
    /// Whether this is the machine of a member's pool. It sends no heartbeats, so it never expires.
    pub fn is_pool(&self) -> bool {
        self.expires == ClusterMs::NEVER
    }

    /// Its trouble, once that is worth a word.
    pub fn suspicion(&self) -> Option<&Trouble> {
        self.more.trouble.as_deref().filter(|trouble| trouble.jobs >= SUSPECT_FROM)
    }

    pub fn rests_until(&self) -> Option<ClusterMs> {
        self.more.trouble.as_ref().map(|trouble| trouble.rests_until).filter(|until| *until > ClusterMs(0))
    }
}

/// The state of an idempotency name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyName {
    pub highest: u64,
    pub used: ClusterMs,
}

/// A kept answer to an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySlot {
    pub number: u64,
    pub digest: u128,
    pub index: Index,
    pub answer: Answer,
}

/// A name that was used for number 0 alone, and the answer ([`crate::state::single_keys`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleKey {
    pub principal: Arc<str>,
    pub name: Arc<str>,
    pub digest: u128,
    pub answer: Answer,
}

impl From<SingleKey> for KeySlot {
    /// Without the index, which nobody reads.
    fn from(SingleKey { digest, answer, .. }: SingleKey) -> Self {
        Self { number: 0, digest, index: Index(0), answer }
    }
}

/// Counters, and the position of the last entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    pub last_job: JobId,
    pub last_lease: LeaseId,
    pub position: Position,
    pub ends: Ends,
    pub archived: u64,
    /// Number of ended jobs that still exist, archived or not.
    pub ended: u64,
}

impl Counters {
    /// Counts one more job that has ended with this status.
    pub fn count_end(&mut self, status: Status) {
        self.ends.count(status);
        self.ended += 1;
    }
}

/// Everything that one batch of entries has changed. `None` deletes a row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    pub rows: BTreeMap<RowKey, Option<Row>>,
    /// Jobs that were deleted with all their rows (specs, results, attempts, logs, ...). To be applied before `rows`.
    pub dropped_jobs: BTreeSet<JobId>,
    /// Idempotency names that were dropped with all their answers. To be applied before `rows`.
    pub dropped_names: BTreeSet<(Arc<str>, Arc<str>)>,
}

/// The rows on disk, as of the last stored batch.
pub trait Rows {
    fn get(&self, key: &RowKey) -> Option<Row>;

    /// Visits rows from `from` on, in key order, until `each` returns false. Only rows of the kind of `from` are
    /// visited. If a job has several rows of that kind (results, attempts, log, reasons), the scan may stop after that
    /// job's.
    fn scan(&self, from: &RowKey, each: &mut dyn FnMut(RowKey, Row) -> bool);
}

/// What such a worker had, which queues it served, and until when that counts.
pub type Gone = (Option<Free>, Vec<Arc<str>>, ClusterMs);
