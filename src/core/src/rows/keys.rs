//! The kinds of rows. One table says all that is known of each kind, and macros make everything else from it: the keys
//! here, and their bytes in `src/raft/src/state/rows.rs`.

use std::sync::Arc;

use raftq_types::{
    access::TokenId,
    ids::{JobId, WallMs},
    notice::NoticeId,
};

/// Hands the table to a macro. Each line has the parts of the key, the family and number of the kind, which never
/// change, and how many such rows a job has: `One` and `Several` are deleted with their job, which the key begins with;
/// other rows are `Apart`.
///
/// New kinds come last: changed rows are written in this order.
#[doc(hidden)]
#[macro_export]
macro_rules! row_keys {
    ($then:ident) => {
        $then! {
            /// A live job to which something has happened. Read at start.
            Live(job: JobId) = LIVE 0 One;
            /// The live jobs of this span that were only submitted ([`crate::rows::submitted_only`]). Read at
            /// start.
            Fresh(span: u64) = LIVE 1 Apart;
            /// The grants of the live jobs of this span that were only claimed ([`crate::rows::first_grant`]).
            /// Read at start.
            Granted(span: u64) = LIVE 2 Apart;
            /// An ended job that is not archived.
            Ended(job: JobId) = ENDED 0 One;
            Archived(job: JobId) = ARCHIVED 0 One;
            /// The index of `Ended` by end, for archiving by age: the jobs of a span that ended at this time.
            EndedAt(end: WallMs, span: u64) = INDEX 1 Apart;
            /// The index of `Archived` by end, for deleting by age.
            ArchivedAt(end: WallMs, span: u64) = INDEX 2 Apart;
            Spec(job: JobId) = JOBS 1 One;
            Result(job: JobId, op: u32) = JOBS 2 Several;
            /// A ring of the newest attempts.
            Attempt(job: JobId, op: u32, slot: u32) = JOBS 3 Several;
            Log(job: JobId, serial: u64) = JOBS 4 Several;
            /// Reasons added after submission.
            Reason(job: JobId, slot: u32) = JOBS 5 Several;
            Checkpoint(job: JobId) = JOBS 6 One;
            Progress(job: JobId) = JOBS 7 One;
            /// Index for listings.
            Group(group: Arc<str>, job: JobId) = INDEX 3 Apart;
            /// Index of ended jobs by unique key. The newest job with the key counts.
            Unique(unique: Arc<str>, job: JobId) = INDEX 4 Apart;
            KeyName(principal: Arc<str>, name: Arc<str>) = KEYS 1 Apart;
            /// A ring of the newest answers.
            KeySlot(principal: Arc<str>, name: Arc<str>, slot: u32) = KEYS 2 Apart;
            Counters = SETTINGS 1 Apart;
            Drain = SETTINGS 2 Apart;
            Pool = SETTINGS 3 Apart;
            Policy = SETTINGS 4 Apart;
            /// A paused queue. The empty name stands for all.
            Paused(queue: Arc<str>) = SETTINGS 5 Apart;
            Limit(name: Arc<str>) = SETTINGS 6 Apart;
            Learned(group: Arc<str>) = SETTINGS 7 Apart;
            Worker(name: Arc<str>) = SETTINGS 8 Apart;
            /// Dependencies of a blocked job.
            Dependencies(job: JobId) = JOBS 8 One;
            Environment(digest: u128) = SETTINGS 9 Apart;
            /// How many jobs that ended in this minute of wall time are not archived.
            EndedMinute(minute: u64) = SETTINGS 10 Apart;
            /// An ended job whose dependents do not all know its outcome yet.
            Waking(job: JobId) = INDEX 5 Apart;
            /// How many schedules and jobs, live or ended, name this environment.
            EnvironmentUses(digest: u128) = SETTINGS 11 Apart;
            Schedule(name: Arc<str>) = SETTINGS 12 Apart;
            /// The spec for the jobs of a schedule.
            ScheduleSpec(name: Arc<str>) = SETTINGS 13 Apart;
            /// Workers or needs have changed: the next tick looks for ready jobs that no worker can take.
            LookAgain = SETTINGS 14 Apart;
            /// How the jobs of a queue have ended.
            QueueEnds(queue: Arc<str>) = SETTINGS 15 Apart;
            /// Jobs that the finish of this op submitted while the queue took none.
            KeptJobs(parent: JobId, op: u32) = SETTINGS 16 Apart;
            /// The command that is run when a job fails.
            FailureCommand = SETTINGS 17 Apart;
            /// A failure for which a command is still to be run.
            Notice(id: NoticeId) = SETTINGS 18 Apart;
            AuthMode = SETTINGS 19 Apart;
            Token(id: TokenId) = SETTINGS 20 Apart;
            /// Whose token holds the lease of this job.
            HeldBy(job: JobId) = INDEX 9 Apart;
            /// A ring of the newest finishes that deleted their jobs, by lease.
            Removal(slot: u64) = INDEX 6 Apart;
            /// How often a job was released, buried and kicked, if it ever was.
            Counts(job: JobId) = JOBS 9 One;
            /// Index of jobs that have succeeded, by unique key.
            Succeeded(unique: Arc<str>, job: JobId) = INDEX 7 Apart;
            /// The live jobs of a group that belong to this span.
            Members(group: Arc<str>, span: u64) = INDEX 8 Apart;
            Faults = SETTINGS 21 Apart;
            /// Whose token held this lease, if its attempt was recorded. From feature level 8 on.
            WasHeldBy(job: JobId, lease: u64) = JOBS 10 Several;
            /// A name of one request, by the time of its use ([`crate::state::single_keys`]). From feature level 9 on.
            SingleKey(step: u32, fingerprint: u32) = INDEX 10 Apart;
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

        impl RowKey {
            /// The job with which the row is deleted: the key begins with its id.
            #[allow(unused_variables, reason = "only the job counts")]
            pub fn job(&self) -> Option<JobId> {
                match self {
                    $(Self::$name $(($($part),+))? => job!($own $($($part)+)?),)*
                }
            }

            /// The first and the last key of each kind that is deleted with this job.
            pub(super) fn ranges_of(job: JobId, mut each: impl FnMut(Self, Self)) {
                $(range!($own $name job each $($($type),+)?);)*
            }
        }
    };
}

macro_rules! job {
    (Apart $($part:ident)*) => {
        None
    };
    ($own:ident $job:ident $($part:ident)*) => {
        Some(*$job)
    };
}

macro_rules! range {
    (Apart $name:ident $job:ident $each:ident $($type:ty),*) => {};
    ($own:ident $name:ident $job:ident $each:ident $id:ty $(, $type:ty)*) => {
        $each(Self::$name($job $(, <$type>::MIN)*), Self::$name($job $(, <$type>::MAX)*))
    };
}

row_keys!(declare);
