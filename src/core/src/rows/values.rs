//! The type of the value under each key, and the [`Row`] variants that store it.
//!
//! A stored variant never changes, so a value that gains a field gains a variant. `encode` picks the oldest variant
//! that can hold the value, which keeps the row readable by older versions until the new field is used.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    access::{AuthMode, Token, TokenId},
    command::{CancelHow, panic_record::PanicRecord},
    grants::SpanGrants,
    ids::{ClusterMs, Index, JobId, LeaseId},
    job::{Attempt, Dependency, Job, JobCounts, Json, LogLine, OpResult, Reason, Spec, Status},
    needs::LearnedUsage,
    notice::FailureNotice,
    outbox::{Outbox, RowId, RowOutcomes, RowReceipt},
    schedule::{Schedule, Taken},
    settings::{ClusterPolicy, Drain, Pool},
    stream::StreamEvent,
    template::SubmittedAt,
    totals::Ends,
    workflow::Step,
};

use crate::rows::{
    Counters, GroupTotals, KeyNameRecord, LimitGroup, LimitOwner, LimitSources, PriorityTurn, RetentionRecord, Row,
    SingleUseKey, StoredResponse, Turn, TypedKey, UpgradeProgress,
    batches::{Batch, BatchFailure, BatchId, BatchOwners, Lineage, Membership, ScheduleRun},
    keys,
    mailbox::{QueuedSignal, SignalSlots},
    runs::{RunHistory, RunRecord},
    workflow::{self, OpenWait, PendingOutcome},
};

/// Implements [`TypedKey`] for keys whose values have one variant: `Key, Key => Variant(Value);`.
macro_rules! values {
    ($($($key:ty),+ => $variant:ident($value:ty);)*) => {$($(
        impl TypedKey for $key {
            type Value = $value;

            fn encode(value: $value) -> Row {
                Row::$variant(value)
            }

            fn decode(row: Row) -> Option<$value> {
                if let Row::$variant(value) = row { Some(value) } else { None }
            }
        }
    )+)*};
}

/// Implements [`TypedKey`] for keys whose presence is the only information.
macro_rules! marks {
    ($($key:ty),+ $(,)?) => {$(
        impl TypedKey for $key {
            type Value = ();

            fn encode((): ()) -> Row {
                Row::Mark
            }

            fn decode(row: Row) -> Option<()> {
                matches!(row, Row::Mark).then_some(())
            }
        }
    )+};
}

values! {
    // Jobs
    keys::Live => Job(Box<Job>);
    keys::Granted => Grants(Box<SpanGrants>);
    keys::Result => Result(OpResult);
    keys::Attempt => Attempt(Box<Attempt>);
    keys::Reason => Reason(Reason);
    keys::Counts => Counts(JobCounts);
    keys::Checkpoint, keys::Progress, keys::Environment, keys::SharedResult => Json(Json);
    keys::Dependencies => Dependencies(Box<[Dependency]>);
    keys::Waking => Status(Status);
    keys::DeferredChildren => DeferredChildren(Vec<Arc<Spec>>);
    keys::HeldBy, keys::WasHeldBy => User(Box<str>);

    // Bitmaps of the jobs in a span
    keys::Fresh, keys::Members, keys::Search, keys::NotPlain, keys::QueueEndedAt => Count(u64);

    // Job IDs
    keys::MovingDependents, keys::OutdatedCallbacks, keys::CountedRunBatch, keys::DiscardedRuns => Count(u64);
    keys::Halting, keys::PlainJobsFrom, keys::MailboxOwner, keys::LatestContinuation => Count(u64);

    // Log indexes
    keys::LimitUsedAt, keys::StreamFile => Count(u64);

    // Batch IDs
    keys::NextBatch => Count(u64);

    // Counters
    keys::Counters => Counters(Box<Counters>);
    keys::QueueEnds => Ends(Ends);
    keys::EndedMinute, keys::EnvironmentUses, keys::SharedResultUses => Count(u64);

    // Idempotency
    keys::KeySlot => KeySlot(Box<StoredResponse>);
    keys::SingleKey => SingleKey(Box<SingleUseKey>);

    // The cluster
    keys::Drain => Drain(Box<Drain>);
    keys::Pool => Pool(Pool);
    keys::Policy => Policy(ClusterPolicy);
    keys::AuthMode => AuthMode(AuthMode);
    keys::Token, keys::FormerToken => Token(Box<Token>);
    keys::TokensAtUpgrade => Tokens(Vec<(TokenId, Token)>);
    keys::FailureCommand => FailureCommand(Box<str>);
    keys::Notice => Notice(FailureNotice);
    keys::Faults => Faults(Box<PanicRecord>);
    keys::Upgrade => Upgrade(UpgradeProgress);
    keys::ScheduleSpec => Spec(Arc<Spec>);
    keys::LimitOwner => LimitOwner(Box<LimitOwner>);
    keys::QueueRetention => QueueRetention(Box<RetentionRecord>);
    keys::Turn => Turn(Turn);
    keys::Turns => Turns(Vec<PriorityTurn>);

    // Outboxes
    keys::Outbox => Outbox(Outbox);
    keys::UnconfirmedRows => RowOutcomes(RowOutcomes);
    keys::RowReceipt => RowReceipt(Box<RowReceipt>);
    keys::ReceiptReview => ReceiptReview(ReceiptReview);
    keys::ReviewedUntil => Count(u64);

    // Runs of schedules
    keys::RunHistory => RunHistory(Box<RunHistory>);
    keys::RunRecord => RunRecord(Box<RunRecord>);
    keys::SkippedSlots => SkippedSlots(Vec<Taken>);

    // Workflows
    workflow::StepKey => Step(Box<Step>);
    workflow::SignalKey => Signal(Option<Json>);
    workflow::SignalNameKey => SignalName(Arc<str>);
    workflow::StepNameKey, workflow::ChangeKey, workflow::ParentStopKey, workflow::PlaceKey => Count(u64);
    workflow::NextDescendantKey, workflow::FailureJobKey => Count(u64);
    keys::OpenWait => OpenWait(Box<OpenWait>);
    keys::MailboxSignal => QueuedSignal(QueuedSignal);
    keys::MailboxQueue => SignalSlots(SignalSlots);
    keys::MailboxKeySlot => SignalKey(Arc<str>);
    keys::MailboxSpec => Spec(Arc<Spec>);
    keys::Orphan => Orphan(CancelHow);
    keys::PendingOutcome => PendingOutcome(Box<PendingOutcome>);

    // Batches
    keys::Batch => Batch(Box<Batch>);
    keys::CurrentBatch, keys::LastBatch, keys::RunBatch => Count(BatchId);
    keys::BatchSpan => BatchSpan(Vec<(Membership, u64)>);
    keys::Memberships => Memberships(Vec<Membership>);
    keys::AwaitedBatches => AwaitedBatches(Vec<(Arc<str>, BatchId)>);
    keys::BatchFailure => BatchFailure(Box<BatchFailure>);
    keys::DeclaredBatch => DeclaredBatch(Option<ScheduleRun>);
    keys::DueBatches, keys::HaltingBatches, keys::EndedReaders, keys::MovingParents => BatchIds(BTreeSet<u64>);
    keys::GroupTotals => GroupTotals(Box<GroupTotals>);
    keys::BatchOwners => BatchOwners(BatchOwners);
    workflow::LineageKey => Lineage(Box<Lineage>);
}

marks! {
    keys::Unique, keys::Succeeded, keys::MailboxKey,
    keys::RunOfSchedule, keys::WholeRunOverlap,
    keys::Fair, keys::SharedLimit,
    workflow::ReceivedKey, workflow::SharedResultUseKey,
    workflow::DescendantKey, workflow::SharedDescendantKey, workflow::OwnedKey, workflow::ShareKey,
    keys::PausedWorker, keys::PausedDevice, keys::PausedHostGpu,
    keys::BatchExpiry, keys::Guest, keys::BatchReader, keys::RetainedInput, keys::DeferredRemoval,
}

/// Everything that is needed to rebuild a job as it was submitted.
#[derive(Clone, Debug)]
pub struct SubmittedSpec {
    pub spec: Arc<Spec>,
    pub submitted_at: SubmittedAt,
}

impl SubmittedSpec {
    pub fn build_job(&self, id: JobId) -> Job {
        self.submitted_at.build_job(id, &self.spec)
    }
}

impl TypedKey for keys::Spec {
    type Value = SubmittedSpec;

    fn encode(value: SubmittedSpec) -> Row {
        Row::Born(value.spec, value.submitted_at)
    }

    fn decode(row: Row) -> Option<SubmittedSpec> {
        row.into_spec().map(|(spec, submitted_at)| SubmittedSpec { spec, submitted_at })
    }
}

/// The receipts of one round of an outbox that still exist.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ReceiptReview {
    /// The time since the previous review.
    pub interval_ms: u64,
    /// Each row with its job, unless it was rejected.
    pub rows: Vec<(RowId, Option<JobId>)>,
}

/// An entry of a job's log.
#[derive(Clone, Debug)]
pub enum JobLogEntry {
    Line(LogLine),
    StreamEvent(Box<StreamEvent>),
}

impl TypedKey for keys::Log {
    type Value = JobLogEntry;

    fn encode(entry: JobLogEntry) -> Row {
        match entry {
            JobLogEntry::Line(line) => Row::Log(line),
            JobLogEntry::StreamEvent(event) => Row::StreamEvent(event),
        }
    }

    fn decode(row: Row) -> Option<JobLogEntry> {
        match row {
            Row::Log(line) => Some(JobLogEntry::Line(line)),
            Row::StreamEvent(event) => Some(JobLogEntry::StreamEvent(event)),
            _ => None,
        }
    }
}

/// Whether the [`GroupTotals`] of feature level 11 include a member of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupEntry {
    Listed,
    CountedIn(Index),
}

impl TypedKey for keys::Group {
    type Value = GroupEntry;

    fn encode(entry: GroupEntry) -> Row {
        match entry {
            GroupEntry::Listed => Row::Mark,
            GroupEntry::CountedIn(batch) => Row::CountedIn(batch),
        }
    }

    fn decode(row: Row) -> Option<GroupEntry> {
        match row {
            Row::Mark => Some(GroupEntry::Listed),
            Row::CountedIn(batch) => Some(GroupEntry::CountedIn(batch)),
            _ => None,
        }
    }
}

/// A finish that deleted its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Removal {
    pub job: JobId,
    pub lease: LeaseId,
}

impl TypedKey for keys::Removal {
    type Value = Removal;

    fn encode(removal: Removal) -> Row {
        Row::Removal(removal.job, removal.lease)
    }

    fn decode(row: Row) -> Option<Removal> {
        if let Row::Removal(job, lease) = row { Some(Removal { job, lease }) } else { None }
    }
}

/// The stored state of an idempotency name.
#[derive(Clone, Copy, Debug)]
pub struct StoredKeyName {
    pub record: KeyNameRecord,
    /// Whether responses can exist for numbers slightly above the record's.
    pub lags: bool,
}

impl TypedKey for keys::KeyName {
    type Value = StoredKeyName;

    fn encode(name: StoredKeyName) -> Row {
        if name.lags { Row::KeyAhead(name.record) } else { Row::KeyName(name.record) }
    }

    fn decode(row: Row) -> Option<StoredKeyName> {
        match row {
            Row::KeyName(record) => Some(StoredKeyName { record, lags: false }),
            Row::KeyAhead(record) => Some(StoredKeyName { record, lags: true }),
            _ => None,
        }
    }
}

impl TypedKey for keys::Paused {
    /// The end of the pause, unless it is indefinite.
    type Value = Option<ClusterMs>;

    fn encode(end: Self::Value) -> Row {
        end.map_or(Row::Mark, Row::PausedUntil)
    }

    fn decode(row: Row) -> Option<Self::Value> {
        match row {
            Row::Mark => Some(None),
            Row::PausedUntil(end) => Some(Some(end)),
            _ => None,
        }
    }
}

impl TypedKey for keys::Limit {
    type Value = LimitGroup;

    fn encode(mut group: LimitGroup) -> Row {
        let set_in = group.set_in.take();
        let has_only_max = group.rate.is_none() && group.delayed_until.is_none();
        let sources = group.sources;
        let group = LimitGroup { sources: LimitSources::default(), ..group };
        match group.max {
            _ if let Some(queue) = set_in => Row::SharedLimitGroup(Box::new(group), sources, queue),
            _ if sources != group.implied_sources() => Row::SourcedLimitGroup(Box::new(group), sources),
            Some(max) if has_only_max && group.is_implicit => Row::LimitOfJobs(max),
            Some(max) if has_only_max => Row::Limit(max),
            _ => Row::LimitGroup(Box::new(group)),
        }
    }

    fn decode(row: Row) -> Option<LimitGroup> {
        let group = match row {
            Row::Limit(max) => LimitGroup { max: Some(max), ..LimitGroup::default() },
            Row::LimitOfJobs(max) => LimitGroup { max: Some(max), is_implicit: true, ..LimitGroup::default() },
            Row::LimitGroup(group) => *group,
            Row::SharedLimitGroup(group, sources, queue) => {
                return Some(LimitGroup { sources, set_in: Some(queue), ..*group });
            }
            Row::SourcedLimitGroup(group, sources) => return Some(LimitGroup { sources, ..*group }),
            _ => return None,
        };
        Some(LimitGroup { sources: group.implied_sources(), ..group })
    }
}

impl TypedKey for keys::Learned {
    type Value = LearnedUsage;

    fn encode(usage: LearnedUsage) -> Row {
        let mut usage = Box::new(usage);
        let is_proportional = std::mem::take(&mut usage.has_proportional_time);
        match usage.requested.take() {
            requested if is_proportional => Row::LearnedProportionally(usage, requested),
            Some(requested) => Row::LearnedOf(usage, requested),
            None => Row::Learned(usage),
        }
    }

    fn decode(row: Row) -> Option<LearnedUsage> {
        match row {
            Row::Learned(usage) => Some(*usage),
            Row::LearnedOf(mut usage, requested) => {
                usage.requested = Some(requested);
                Some(*usage)
            }
            Row::LearnedProportionally(mut usage, requested) => {
                usage.requested = requested;
                usage.has_proportional_time = true;
                Some(*usage)
            }
            _ => None,
        }
    }
}

impl TypedKey for keys::Schedule {
    type Value = Schedule;

    fn encode(schedule: Schedule) -> Row {
        let mut schedule = Box::new(schedule);
        let spans = std::mem::take(&mut schedule.spans);
        if spans.is_empty() { Row::Schedule(schedule) } else { Row::ScheduleSpans(schedule, spans) }
    }

    fn decode(row: Row) -> Option<Schedule> {
        match row {
            Row::Schedule(schedule) => Some(*schedule),
            Row::ScheduleSpans(schedule, spans) => Some(Schedule { spans, ..*schedule }),
            _ => None,
        }
    }
}

/// What the latest deploy did with a schedule.
#[derive(Clone, Debug)]
pub enum ScheduleOwnership {
    DeclaredBy(Arc<str>),
    RemovedIn(Index),
}

impl TypedKey for keys::ScheduleOwner {
    type Value = ScheduleOwnership;

    fn encode(ownership: ScheduleOwnership) -> Row {
        match ownership {
            ScheduleOwnership::DeclaredBy(application) => Row::ScheduleOwner(application),
            ScheduleOwnership::RemovedIn(index) => Row::RemovedSchedule(index),
        }
    }

    fn decode(row: Row) -> Option<ScheduleOwnership> {
        match row {
            Row::ScheduleOwner(application) => Some(ScheduleOwnership::DeclaredBy(application)),
            Row::RemovedSchedule(index) => Some(ScheduleOwnership::RemovedIn(index)),
            _ => None,
        }
    }
}

impl TypedKey for keys::FailedKey {
    type Value = Vec<(JobId, Membership)>;

    fn encode(failures: Self::Value) -> Row {
        match failures[..] {
            [(id, membership)] => Row::FailedKey(id, membership),
            _ => Row::FailedKeys(failures),
        }
    }

    fn decode(row: Row) -> Option<Self::Value> {
        match row {
            Row::FailedKey(id, membership) => Some(vec![(id, membership)]),
            Row::FailedKeys(failures) => Some(failures),
            _ => None,
        }
    }
}
