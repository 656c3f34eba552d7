//! The state on disk: typed rows under typed keys.
//!
//! Apply writes rows to [`RowChanges`], which the Raft state machine encodes and stores in one batch. Apply reads data
//! that is not in memory (finished jobs, specs, stored responses) through [`RowReader`]. Rows are a function of the
//! log, so these reads are deterministic. At startup, [`super::State::load`] rebuilds the in-memory state from the
//! rows.
//!
//! [`keys`] lists the kinds of rows. A key determines the type of its value ([`TypedKey`]).
//!
//! Most jobs are submitted, claimed once and finished. A live job gets a dedicated row only after any other change.
//! Until then, 64 consecutive IDs share a row ([`submitted_only`], [`first_grant`]).

mod applications;
pub mod batches;
mod finished;
pub mod first_grant;
mod job_span;
pub mod keys;
pub mod live;
pub mod mailbox;
mod meter;
mod overlay;
pub mod runs;
mod scan;
mod scheduling;
pub mod search;
pub mod submitted_only;
mod successor;
mod typed;
mod values;
mod workers;
pub mod workflow;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    access::{AuthMode, Token, TokenId},
    applied::{CommandResponse, EntryPosition},
    command::{CancelHow, WorkerCapabilities, panic_record::PanicRecord},
    grants::SpanGrants,
    ids::{ClusterMs, Index, JobId, LeaseId},
    job::{Attempt, Dependency, Job, JobCounts, Json, LogLine, Needs, OpResult, Reason, Spec, Status},
    needs::LearnedUsage,
    notice::FailureNotice,
    outbox::{Outbox, RowOutcomes, RowReceipt},
    schedule::{Schedule, Taken, TakenSpan},
    settings::{ClusterPolicy, Drain, Pool},
    stream::StreamEvent,
    template::SubmittedAt,
    totals::Ends,
    workflow::{Child, ChildOutcome, Step},
};
use serde::{Deserialize, Serialize};

pub use applications::{LimitOwner, RetentionRecord};
pub(crate) use finished::{FinishTimeEntry, FinishTimeKey};
pub use finished::{FinishedJob, FinishedKey, FinishedPlace};
pub use job_span::JobSpan;
pub use keys::RowKey;
pub use meter::{Cost, Meter};
pub use raftq_types::command::{StartFailureStreak, WorkerDetails};
pub use scan::Scan;
pub use scheduling::{
    GroupTotals, JobProfile, LimitGroup, LimitSource, LimitSources, PriorityTurn, ProfileTurn, Turn, UpgradeProgress,
};
pub use typed::{PrefixedKey, ScanKey, TypedKey, TypedRows};
pub use values::{GroupEntry, JobLogEntry, ReceiptReview, Removal, ScheduleOwnership, StoredKeyName, SubmittedSpec};
pub use workers::{DepartedWorker, EXPOSES_THE_NODE, RegisteredWorker, WorkerOffer, WorkerRecord};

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
    KeyName(KeyNameRecord),
    KeySlot(Box<StoredResponse>),
    Counters(Box<Counters>),
    Drain(Box<Drain>),
    Pool(Pool),
    Policy(ClusterPolicy),
    Limit(u32),
    Count(u64),
    Status(Status),
    Worker(Box<WorkerRecord>),
    Dependencies(Box<[Dependency]>),
    Learned(Box<LearnedUsage>),
    Schedule(Box<Schedule>),
    Ends(Ends),
    /// Like [`Row::KeyName`], but responses for slightly higher numbers might be stored.
    KeyAhead(KeyNameRecord),
    /// A job's spec and submission time. [`Row::Spec`] holds the spec of a schedule, or of a job that the oldest
    /// versions stored.
    Born(Arc<Spec>, SubmittedAt),
    Grants(Box<SpanGrants>),
    /// A finished job and its only attempt.
    Done(Box<Job>, Box<Attempt>),
    /// Like [`Row::Schedule`], with the processed slots. Requires feature level 2.
    ScheduleSpans(Box<Schedule>, Vec<TakenSpan>),
    /// Requires feature level 2.
    DeferredChildren(Vec<Arc<Spec>>),
    /// Requires feature level 3.
    FailureCommand(Box<str>),
    /// Requires feature level 3.
    Notice(FailureNotice),
    /// Requires feature level 4, as do `Token` and `User`.
    AuthMode(AuthMode),
    Token(Box<Token>),
    User(Box<str>),
    /// A job that was deleted by its finish, and the lease. Requires feature level 4.
    Removal(JobId, LeaseId),
    /// The expiry time of a pause. Requires feature level 4. Indefinite pauses are a [`Row::Mark`].
    PausedUntil(ClusterMs),
    /// Requires feature level 4.
    Counts(JobCounts),
    /// Like [`Row::Worker`], with the user whose token registered the worker. Requires feature level 5.
    WorkerOf(Box<WorkerRecord>, Box<str>),
    /// Requires feature level 6.
    Faults(Box<PanicRecord>),
    /// A worker, the user whose token registered the worker, if any, and further details. Requires feature level 7.
    WorkerAndMore(Box<WorkerRecord>, Option<Box<str>>, WorkerDetails),
    /// A resource group's learned usage and the largest requests of its jobs. Requires feature level 7.
    LearnedOf(Box<LearnedUsage>, Needs),
    /// See [`crate::state::feasibility_scan::FeasibilityScan`]. Requires feature level 7. Lower levels store a mark.
    FeasibilityScan(bool, Vec<DepartedWorker>),
    /// Like [`Row::Limit`], for a group that jobs create implicitly. Requires feature level 8.
    LimitOfJobs(u32),
    /// Requires feature level 9.
    SingleKey(Box<SingleUseKey>),
    /// Like [`Row::Limit`], for a group with a rate or a delay. Requires feature level 11, as do the following
    /// variants.
    LimitGroup(Box<LimitGroup>),
    Turn(Turn),
    /// Like [`Row::WorkerAndMore`], with the worker's capabilities.
    CapableWorker(Box<WorkerRecord>, Option<Box<str>>, WorkerDetails, Box<WorkerCapabilities>),
    /// Like [`Row::FeasibilityScan`], if a departed worker has named resources.
    DepartedOffers(bool, Vec<(WorkerOffer, ClusterMs)>),
    /// Like [`Row::LearnedOf`], with run times in proportional steps.
    LearnedProportionally(Box<LearnedUsage>, Option<Needs>),
    GroupTotals(Box<GroupTotals>),
    /// Like [`Row::Mark`], for a group member that the totals of this batch include.
    CountedIn(Index),
    Upgrade(UpgradeProgress),
    /// Requires feature level 12, as do the following variants.
    Step(Box<Step>),
    Child(Child, Option<Box<ChildOutcome>>),
    Signal(Option<Json>),
    /// The serial numbers of the oldest unread signal with a name, and of the next signal.
    SignalQueue(u32, u32),
    OpenWait(Box<workflow::OpenWait>),
    Orphan(CancelHow),
    Batch(Box<batches::Batch>),
    /// The jobs of a span that have each membership.
    BatchSpan(Vec<(batches::Membership, u64)>),
    Memberships(Vec<batches::Membership>),
    AwaitedBatches(Vec<(Arc<str>, batches::BatchId)>),
    BatchFailure(Box<batches::BatchFailure>),
    FailedKey(JobId, batches::Membership),
    BatchIds(BTreeSet<batches::BatchId>),
    Turns(Vec<PriorityTurn>),
    /// Like [`Row::Child`], for a child whose result is in [`RowKey::SharedResult`]. Requires feature level 13, as do
    /// the following variants.
    ChildWithSharedResult(Child, Box<ChildOutcome>),
    PendingOutcome(Box<workflow::PendingOutcome>),
    /// Like [`Row::FailedKey`], for failures in several batches of a group.
    FailedKeys(Vec<(JobId, batches::Membership)>),
    /// The run that owns a declared batch, if any.
    DeclaredBatch(Option<batches::ScheduleRun>),
    /// Like [`Row::Log`], for an entry that belongs to the job's stream.
    StreamEvent(Box<StreamEvent>),
    /// The name of stored signals, whose other keys contain only its hash.
    SignalName(Arc<str>),
    ScheduleOwner(Arc<str>),
    /// A schedule that a deploy removed in this entry.
    RemovedSchedule(Index),
    LimitOwner(Box<LimitOwner>),
    QueueRetention(Box<RetentionRecord>),
    /// Requires feature level 14, as do the following variants.
    QueuedSignal(mailbox::QueuedSignal),
    SignalSlots(mailbox::SignalSlots),
    SignalKey(Arc<str>),
    RunHistory(Box<runs::RunHistory>),
    RunRecord(Box<runs::RunRecord>),
    /// Requires feature level 15.
    Lineage(Box<batches::Lineage>),
    BatchOwners(batches::BatchOwners),
    /// Like [`Row::LimitGroup`], with the sources of its values. Requires feature level 16.
    SourcedLimitGroup(Box<LimitGroup>, LimitSources),
    /// Requires feature level 16.
    SkippedSlots(Vec<Taken>),
    /// Requires feature level 17, as do the following variants.
    Tokens(Vec<(TokenId, Token)>),
    /// Like [`Row::SourcedLimitGroup`], with the queue whose job has set a value.
    SharedLimitGroup(Box<LimitGroup>, LimitSources, Arc<str>),
    Outbox(Outbox),
    RowOutcomes(RowOutcomes),
    RowReceipt(Box<RowReceipt>),
    ReceiptReview(ReceiptReview),
}

impl Row {
    /// Returns a job's spec and submission time. The oldest versions stored specs without the time and wrote a row for
    /// every job.
    pub fn into_spec(self) -> Option<(Arc<Spec>, SubmittedAt)> {
        match self {
            Self::Born(spec, submitted_at) => Some((spec, submitted_at)),
            Self::Spec(spec) => Some((spec, SubmittedAt::default())),
            _ => None,
        }
    }
}

/// Returns whether the first leader has applied the initial settings. The last row that they write is never deleted.
pub fn has_initial_settings(rows: &dyn RowReader) -> bool {
    rows.read(keys::Policy).is_some()
}

/// The state of an idempotency name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyNameRecord {
    pub highest: u64,
    pub used: ClusterMs,
}

/// The stored response for an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredResponse {
    pub number: u64,
    pub digest: u128,
    pub index: Index,
    pub answer: CommandResponse,
}

/// An idempotency name that was used only with number 0, and its response ([`crate::state::single_use_keys`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleUseKey {
    pub principal: Arc<str>,
    pub name: Arc<str>,
    pub digest: u128,
    pub answer: CommandResponse,
}

impl From<SingleUseKey> for StoredResponse {
    /// Sets the index to 0, because the index is never read.
    fn from(SingleUseKey { digest, answer: response, .. }: SingleUseKey) -> Self {
        Self { number: 0, digest, index: Index(0), answer: response }
    }
}

/// Counters, and the position of the last entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    pub last_job: JobId,
    pub last_lease: LeaseId,
    pub position: EntryPosition,
    pub ends: Ends,
    pub archived: u64,
    /// The number of finished jobs that still exist, including archived jobs.
    pub ended: u64,
}

impl Counters {
    /// Counts a job that finished with this status.
    pub fn count_finished(&mut self, status: Status) {
        self.ends.count(status);
        self.ended += 1;
    }
}

/// Everything that one batch of entries has changed. `None` deletes a row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowChanges {
    pub rows: BTreeMap<RowKey, Option<Row>>,
    /// Jobs that were deleted with all their rows (specs, results, attempts, logs, ...). Apply these before `rows`.
    pub dropped_jobs: BTreeSet<JobId>,
    /// Idempotency names that were deleted with all their responses. Apply these before `rows`.
    pub dropped_names: BTreeSet<(Arc<str>, Arc<str>)>,
    /// Every method that reads or writes a row charges this meter, so apply never changes `rows` directly.
    #[doc(hidden)]
    pub meter: Meter,
}

/// The rows on disk, as of the last stored batch.
pub trait RowReader {
    fn get(&self, key: &RowKey) -> Option<Row>;

    /// Visits rows in key order, starting at `from`, until `each` returns false. Only rows of the same kind as `from`
    /// are visited. For kinds with several rows per job (results, attempts, log, reasons), the scan stops after the
    /// rows of that job.
    ///
    /// The scan also stops before `end`, a key of the same kind. Returning false from `each` is no substitute, because
    /// the store steps over all deleted rows on its way to the next row.
    fn scan(&self, from: &RowKey, end: Option<&RowKey>, each: &mut dyn FnMut(RowKey, Row) -> bool);
}
