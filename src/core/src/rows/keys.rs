//! The row kinds. One table describes every kind, and macros generate the keys in this file and their encoding in
//! `src/raft/src/state/rows.rs`.
//!
//! Each kind has a variant of [`RowKey`], which storage uses, and a struct of the same name, which determines the type
//! of the value ([`super::TypedKey`]). A struct's default is the lowest key of its kind.

use std::sync::Arc;

use raftq_types::{
    access::TokenId,
    ids::{JobId, WallMs},
    notice::NoticeId,
};

use super::{PrefixedKey, ScanKey, search::SearchTerm, successor::Successor};

/// Passes the table to a macro. Each line lists the key's parts, the kind's family and number, which must never change,
/// and the number of rows per job. `One` and `Several` rows have keys that start with the job ID and are deleted with
/// the job. All other rows are `Independent`.
///
/// Append new kinds at the end, because changed rows are written in this order. Declare their values in `values.rs`.
#[doc(hidden)]
#[macro_export]
macro_rules! row_keys {
    ($then:ident) => {
        $then! {
            /// A live job that has changed since submission. Read at startup.
            Live(job: JobId) = LIVE 0 One;
            /// The live jobs of this span that were only submitted ([`crate::rows::submitted_only`]). Read at
            /// startup.
            Fresh(span: u64) = LIVE 1 Independent;
            /// The grants of the live jobs of this span that were only claimed ([`crate::rows::first_grant`]).
            /// Read at startup.
            Granted(span: u64) = LIVE 2 Independent;
            /// A finished job that is not archived.
            Ended(job: JobId) = ENDED 0 One;
            Archived(job: JobId) = ARCHIVED 0 One;
            /// Indexes `Ended` by finish time, for archiving by age. Holds the jobs of a span that finished at this
            /// time.
            EndedAt(end: WallMs, span: u64) = INDEX 1 Independent;
            /// Indexes `Archived` by finish time, for deleting by age.
            ArchivedAt(end: WallMs, span: u64) = INDEX 2 Independent;
            Spec(job: JobId) = JOBS 1 One;
            Result(job: JobId, op: u32) = JOBS 2 Several;
            /// A ring of the newest attempts.
            Attempt(job: JobId, op: u32, slot: u32) = JOBS 3 Several;
            Log(job: JobId, serial: u64) = JOBS 4 Several;
            /// Reasons added after submission.
            Reason(job: JobId, slot: u32) = JOBS 5 Several;
            Checkpoint(job: JobId) = JOBS 6 One;
            Progress(job: JobId) = JOBS 7 One;
            /// Indexes jobs by group, for list queries.
            Group(group: Arc<str>, job: JobId) = INDEX 3 Independent;
            /// Indexes finished jobs by unique key. The newest job with the key takes precedence.
            Unique(unique: Arc<str>, job: JobId) = INDEX 4 Independent;
            KeyName(principal: Arc<str>, name: Arc<str>) = KEYS 1 Independent;
            /// A ring of the newest responses.
            KeySlot(principal: Arc<str>, name: Arc<str>, slot: u32) = KEYS 2 Independent;
            Counters = SETTINGS 1 Independent;
            Drain = SETTINGS 2 Independent;
            Pool = SETTINGS 3 Independent;
            Policy = SETTINGS 4 Independent;
            /// A paused queue. The empty name means all queues.
            Paused(queue: Arc<str>) = SETTINGS 5 Independent;
            Limit(name: Arc<str>) = SETTINGS 6 Independent;
            Learned(group: Arc<str>) = SETTINGS 7 Independent;
            Worker(name: Arc<str>) = SETTINGS 8 Independent;
            /// Dependencies of a blocked job.
            Dependencies(job: JobId) = JOBS 8 One;
            Environment(digest: u128) = SETTINGS 9 Independent;
            /// The number of unarchived jobs that finished in this minute of wall time.
            EndedMinute(minute: u64) = SETTINGS 10 Independent;
            /// A finished job whose outcome has not reached all dependents yet.
            Waking(job: JobId) = INDEX 5 Independent;
            /// The number of schedules and jobs, live or finished, that reference this environment.
            EnvironmentUses(digest: u128) = SETTINGS 11 Independent;
            Schedule(name: Arc<str>) = SETTINGS 12 Independent;
            /// The spec for the jobs of a schedule.
            ScheduleSpec(name: Arc<str>) = SETTINGS 13 Independent;
            /// Set when workers or resource requests change, so that the next tick scans for unschedulable jobs.
            FeasibilityScanDue = SETTINGS 14 Independent;
            /// The finished-job counts of a queue.
            QueueEnds(queue: Arc<str>) = SETTINGS 15 Independent;
            /// The child jobs of this op that were deferred because the queue was not accepting jobs.
            DeferredChildren(parent: JobId, op: u32) = SETTINGS 16 Independent;
            /// The cluster's failure hook.
            FailureCommand = SETTINGS 17 Independent;
            /// A failure whose hook has not been submitted yet.
            Notice(id: NoticeId) = SETTINGS 18 Independent;
            AuthMode = SETTINGS 19 Independent;
            Token(id: TokenId) = SETTINGS 20 Independent;
            /// The user whose token holds this job's lease.
            HeldBy(job: JobId) = INDEX 9 Independent;
            /// A ring of the newest finishes that deleted their jobs, by lease.
            Removal(slot: u64) = INDEX 6 Independent;
            /// How often a job was released, suspended and requeued. Absent if all counts are zero.
            Counts(job: JobId) = JOBS 9 One;
            /// Indexes successful jobs by unique key.
            Succeeded(unique: Arc<str>, job: JobId) = INDEX 7 Independent;
            /// The live jobs of a group that belong to this span.
            Members(group: Arc<str>, span: u64) = INDEX 8 Independent;
            Faults = SETTINGS 21 Independent;
            /// The user whose token held this lease, if the attempt was recorded. Requires feature level 8.
            WasHeldBy(job: JobId, lease: u64) = JOBS 10 Several;
            /// A single-use idempotency name, ordered by time of use ([`crate::state::single_use_keys`]). Requires
            /// feature level 9.
            SingleKey(step: u32, fingerprint: u32) = INDEX 10 Independent;
            /// A queue whose tenants take turns. Requires feature level 11, as do the following kinds.
            Fair(queue: Arc<str>) = SETTINGS 22 Independent;
            /// The next turn of a tenant in a fair queue at feature level 11.
            Turn(queue: Arc<str>, tenant: Arc<str>) = SETTINGS 23 Independent;
            PausedWorker(name: Arc<str>) = SETTINGS 24 Independent;
            /// The finished jobs of a group's current batch. A `Batch` replaces this row at feature level 12.
            GroupTotals(group: Arc<str>) = INDEX 11 Independent;
            /// A group that is being put on hold, and the last member that was examined.
            Halting(group: Arc<str>) = SETTINGS 25 Independent;
            Upgrade = SETTINGS 26 Independent;
            /// The jobs of this span that match a search term ([`crate::rows::search`]).
            Search(term: SearchTerm, span: u64) = INDEX 12 Independent;
            /// A job's steps, children and signals ([`crate::rows::workflow`]). Requires feature level 12, as do the
            /// following kinds.
            Workflow(job: JobId, table: u32, id: u128) = JOBS 11 Several;
            /// A wait that has not ended. Read at startup, as are `AwaitedChild` and `Orphan`.
            OpenWait(job: JobId, step: u32) = INDEX 13 Independent;
            AwaitedChild(parent: JobId, step: u32, index: u32) = INDEX 14 Independent;
            /// A child that must be canceled because its parent has ended.
            Orphan(child: JobId) = INDEX 15 Independent;
            /// One run of a group by one user ([`crate::rows::batches`]).
            Batch(batch: u64) = INDEX 16 Independent;
            /// The current batch of a user or a run in a group ([`crate::query::group_names`]).
            CurrentBatch(group: Arc<str>, owner: Arc<str>) = INDEX 17 Independent;
            /// The memberships of the live jobs of this span. Read at startup.
            BatchSpan(span: u64) = INDEX 18 Independent;
            /// The memberships of a finished job.
            Memberships(job: JobId) = INDEX 19 Independent;
            /// The batches to which a job's dependencies on groups are bound.
            AwaitedBatches(job: JobId) = INDEX 20 Independent;
            BatchFailure(batch: u64, is_canceled: u32, rank: JobId, job: JobId) = INDEX 21 Independent;
            /// Indexes `BatchFailure` by unique key.
            FailedKey(group: Arc<str>, unique: Arc<str>) = INDEX 22 Independent;
            /// Indexes the batches to which no job refers by the time of their deletion.
            BatchExpiry(at: WallMs, batch: u64) = INDEX 23 Independent;
            /// The ID of the newest batch.
            LastBatch = SETTINGS 27 Independent;
            /// The batches whose callbacks the next tick must check.
            DueBatches = SETTINGS 28 Independent;
            /// The batches whose members the next tick must put on hold.
            HaltingBatches = SETTINGS 29 Independent;
            PausedDevice(worker: Arc<str>, gpu: Arc<str>) = SETTINGS 30 Independent;
            /// The next turns of a tenant in a fair queue, which replace its `Turn`.
            Turns(queue: Arc<str>, tenant: Arc<str>) = SETTINGS 33 Independent;
            /// A limit group that several tenants of a fair queue use.
            SharedLimit(queue: Arc<str>, limit: Arc<str>) = SETTINGS 34 Independent;
            /// The jobs of this span that retention must read before it deletes them.
            NotPlain(span: u64) = INDEX 24 Independent;
            /// The first job that `NotPlain` covers.
            PlainJobsFrom = SETTINGS 35 Independent;
            /// A child's outcome that has not reached all waiting steps yet. Read at startup. Requires feature level 13,
            /// as do the following kinds.
            PendingOutcome(child: JobId) = INDEX 32 Independent;
            /// The one copy of a child's large result, which outlives the child.
            SharedResult(child: JobId) = JOBS 12 Independent;
            /// The number of parents and pending outcomes that refer to a `SharedResult`.
            SharedResultUses(child: JobId) = INDEX 33 Independent;
            /// Indexes the [guests](crate::rows::batches::BatchRole::Guest) of a batch.
            Guest(batch: u64, job: JobId) = INDEX 25 Independent;
            /// See [`crate::state::gpu_pauses`].
            PausedHostGpu(host: Arc<str>, id: Arc<str>, identity: Arc<str>) = SETTINGS 90 Independent;
            /// A batch that a request or a run of a schedule has started explicitly.
            DeclaredBatch(batch: u64) = INDEX 50 Independent;
            /// The batch that a run of a schedule has started in a group.
            RunBatch(run: JobId, group: Arc<str>, owner: Arc<str>) = INDEX 51 Independent;
            /// A live job that depends on a batch, and can therefore read its results.
            BatchReader(batch: u64, reader: JobId) = INDEX 52 Independent;
            /// An archived job that is missing from `ArchivedAt`, because a live job can still read its result.
            RetainedInput(reader: JobId, job: JobId) = INDEX 53 Independent;
            /// The readers that have ended, and whose `RetainedInput` rows the next tick must release.
            EndedReaders = SETTINGS 50 Independent;
            /// The application that has declared or removed a schedule.
            ScheduleOwner(name: Arc<str>) = SETTINGS 55 Independent;
            LimitOwner(name: Arc<str>) = SETTINGS 56 Independent;
            QueueRetention(queue: Arc<str>) = SETTINGS 57 Independent;
            /// Indexes the finished jobs of a queue that has its own deletion age, like `EndedAt`.
            QueueEndedAt(queue: Arc<str>, end: WallMs, span: u64) = INDEX 55 Independent;
            /// A signal that no wait has taken ([`crate::rows::mailbox`]). The rows of a mailbox are deleted with the job
            /// that has it last. Requires feature level 14, as do the following kinds.
            MailboxSignal(mailbox: JobId, name: Arc<str>, slot: u32) = JOBS 13 Independent;
            MailboxQueue(mailbox: JobId, name: Arc<str>) = INDEX 60 Independent;
            /// A deduplication key that the mailbox has received.
            MailboxKey(mailbox: JobId, key: Arc<str>) = INDEX 61 Independent;
            /// A ring of the newest deduplication keys.
            MailboxKeySlot(mailbox: JobId, slot: u64) = INDEX 62 Independent;
            /// The latest spec that came with a signal.
            MailboxSpec(mailbox: JobId) = JOBS 14 Independent;
            /// The job that has the mailbox, after a handover.
            MailboxOwner(mailbox: JobId) = INDEX 63 Independent;
            /// The last job in the chain of continuations that began with this job.
            LatestContinuation(chain: JobId) = INDEX 64 Independent;
            /// A replaced job whose dependents have not all moved to its successor. Read at startup.
            MovingDependents(job: JobId) = INDEX 80 Independent;
            /// The ID up to which the callbacks of a batch have missed a change of its members.
            OutdatedCallbacks(batch: u64) = INDEX 81 Independent;
            /// The runs of a schedule ([`crate::rows::runs`]).
            RunHistory(schedule: Arc<str>) = INDEX 82 Independent;
            RunRecord(job: JobId) = INDEX 83 Independent;
            RunOfSchedule(schedule: Arc<str>, job: JobId) = INDEX 84 Independent;
            /// A batch that is part of a run's outcome, and the last job that is older than the batch.
            CountedRunBatch(run: JobId, batch: u64) = INDEX 85 Independent;
            /// The batch that collects the resubmitted members of a batch that had ended.
            NextBatch(batch: u64) = INDEX 86 Independent;
            /// A removed schedule whose runs up to a job have yet to be deleted.
            DiscardedRuns(schedule: Arc<str>) = SETTINGS 80 Independent;
            /// A schedule whose overlap policy also considers the batches of its runs.
            WholeRunOverlap(schedule: Arc<str>) = SETTINGS 81 Independent;
            /// The latest slots of a schedule that have submitted no job, oldest first.
            SkippedSlots(schedule: Arc<str>) = SETTINGS 117 Independent;
            /// The entry in which an implicit limit group was last in use while its table was full. Requires feature
            /// level 15.
            LimitUsedAt(name: Arc<str>) = SETTINGS 82 Independent;
            /// A `RetainedInput` that has asked to be deleted on success. Requires feature level 15.
            DeferredRemoval(job: JobId) = INDEX 90 Independent;
            /// The jobs whose descendants have yet to follow them. Requires feature level 15.
            MovingParents = SETTINGS 100 Independent;
            /// Requires feature level 15.
            BatchOwners(batch: u64) = INDEX 101 Independent;
            /// Indexes jobs by a digest of each file that receives their output. Requires feature level 16.
            StreamFile(file: u64, job: JobId) = INDEX 140 Independent;
            /// A deleted token that still owns jobs, or links to the token that owns them now. Requires feature level
            /// 17, as do the following kinds.
            FormerToken(id: TokenId) = INDEX 150 Independent;
            /// The tokens as they were when the cluster reached feature level 17. The first change to a token writes it.
            TokensAtUpgrade = SETTINGS 120 Independent;
            /// See [`raftq_types::outbox`]. Read at startup.
            Outbox(name: Arc<str>) = SETTINGS 121 Independent;
            /// The rows of an outbox's latest round, which can still be in its table.
            UnconfirmedRows(name: Arc<str>) = INDEX 151 Independent;
            RowReceipt(row: u128) = INDEX 152 Independent;
            /// The receipts to examine at this cluster time, named after the first of them.
            ReceiptReview(at: u64, first: u128) = INDEX 153 Independent;
            /// The cluster time before which no `ReceiptReview` remains.
            ReviewedUntil = SETTINGS 122 Independent;
        }
    };
}

macro_rules! declare {
    ($($(#[$doc:meta])* $name:ident $(($($part:ident: $type:ty),+))? = $family:ident $number:literal $own:ident;)*) => {
        /// The key of a row. The order of the parts matters: a scan visits the keys of one kind in their natural order.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum RowKey {
            $($(#[$doc])* $name $(($($type),+))?,)*
        }

        $(
            $(#[$doc])*
            #[derive(Clone, Debug, Default, PartialEq, Eq)]
            pub struct $name $(($(pub $type),+))?;

            impl From<$name> for RowKey {
                fn from($name $(($($part),+))?: $name) -> Self {
                    Self::$name $(($($part),+))?
                }
            }

            impl ScanKey for $name {
                fn from_row_key(key: RowKey) -> Option<Self> {
                    if let RowKey::$name $(($($part),+))? = key { Some(Self $(($($part),+))?) } else { None }
                }
            }

            prefix!($name $($($part)+)?);
        )*

        impl RowKey {
            /// Returns the job that owns the row. The key starts with the job's ID, and the row is deleted with the
            /// job.
            #[allow(unused_variables, reason = "only the job counts")]
            pub fn job(&self) -> Option<JobId> {
                match self {
                    $(Self::$name $(($($part),+))? => job!($own $($($part)+)?),)*
                }
            }

            /// Returns whether a scan that starts at this key continues to a later key. A scan stays within its kind,
            /// within its job if the kind has several rows per job, and before `end`.
            pub fn scan_reaches(&self, later: &Self, end: Option<&Self>) -> bool {
                if end.is_some_and(|end| later >= end) {
                    return false;
                }
                match (self, later) {
                    $((Self::$name { .. }, Self::$name { .. }) => scan_reaches!($own self later),)*
                    _ => false,
                }
            }

            /// Calls `each` with the first and last key of every row kind that is deleted with the jobs in this range.
            pub(super) fn for_each_job_range(first: JobId, last: JobId, mut each: impl FnMut(Self, Self)) {
                $(range!($own $name first last each $($($type),+)?);)*
            }
        }
    };
}

macro_rules! prefix {
    ($name:ident $($only:ident)?) => {};
    ($name:ident $first:ident $($rest:ident)+) => {
        impl PrefixedKey for $name {
            fn prefix_end(&self) -> Option<RowKey> {
                let Self(_, $($rest),+) = Self::default();
                Some(RowKey::$name(self.0.successor()?, $($rest),+))
            }
        }
    };
}

macro_rules! job {
    (Independent $($part:ident)*) => {
        None
    };
    ($own:ident $job:ident $($part:ident)*) => {
        Some(*$job)
    };
}

macro_rules! scan_reaches {
    (Several $first:ident $later:ident) => {
        $first.job() == $later.job()
    };
    ($own:ident $first:ident $later:ident) => {
        true
    };
}

macro_rules! range {
    (Independent $name:ident $first:ident $last:ident $each:ident $($type:ty),*) => {};
    ($own:ident $name:ident $first:ident $last:ident $each:ident $id:ty $(, $type:ty)*) => {
        $each(Self::$name($first $(, <$type>::MIN)*), Self::$name($last $(, <$type>::MAX)*))
    };
}

row_keys!(declare);
