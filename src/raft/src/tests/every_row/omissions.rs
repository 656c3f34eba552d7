//! What the test's state does not contain.

/// The fields that this state leaves empty, because they need an upgrade, a long wait or other failures. The core's
/// tests reload the rows with these fields.
pub const UNSET_FIELDS: [&str; 35] = [
    ".Batch.finished.fair.error",
    ".Batch.legacy",
    ".Batch.owner",
    ".BatchSpan[][].inherited_rank",
    ".CapableWorker[].queues",
    ".CapableWorker[].resources",
    ".CapableWorker[].failure_streak",
    ".Job.extras.unique.Extended[].failed_steps",
    ".Job.extras.unique.Extended[].final_run.Extended[][].rejection",
    ".Job.extras.unique.Extended[].first_step",
    ".Job.extras.unique.Extended[].has_news",
    ".Job.extras.unique.Extended[].kills_children",
    ".Job.extras.unique.Extended[].last_dropped",
    ".Job.extras.unique.Extended[].repeats_steps",
    ".Job.extras.unique.Extended[][]",
    ".Job.wait.Facts[].awaits_peer",
    ".Job.wait.Facts[].excluded.w.Instance",
    ".Job.wait.Facts[].reservation",
    ".LearnedProportionally[].cores_milli",
    ".LearnedProportionally[].disk_mb",
    ".QueueRetention.unindexed_span",
    ".RunHistory.unknown_through",
    ".RunRecord.deleted_as",
    ".RunRecord.expired_batches.canceled",
    ".RunRecord.expired_batches.failed",
    ".RunRecord.expired_batches.jobs",
    ".RunRecord.expired_batches.reused_batches",
    ".RunRecord.is_reported",
    ".RunRecord.slot_has_jobs",
    ".Step.op",
    ".StreamEvent.op",
    ".Upgrade.last_job",
    ".Upgrade.next",
    ".Upgrade.next_to_index",
    ".WorkerAndMore[].failure_streak.Some.rests_until",
];

/// These kinds of rows exist only while work exceeds the budget of an entry, after a retention period, in a full
/// table, or at an older level.
pub const UNWRITTEN_KINDS: [&str; 13] = [
    "LimitUsedAt",
    "DiscardedRuns",
    "MovingDependents",
    "MovingParents",
    "EndedReaders",
    "Waking",
    "Orphan",
    "PendingOutcome",
    "Halting",
    "DueBatches",
    "HaltingBatches",
    "GroupTotals",
    "Turn",
];
