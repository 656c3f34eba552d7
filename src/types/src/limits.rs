//! The limits of the state machine, each with its rationale. A rejection reports the limit that was exceeded.

use crate::{
    command::IdempotencyKey,
    ids::NUMBER_LIMIT,
    refusal::{Bound, FieldCause, Refusal, Syntax},
};

pub use crate::text::{truncate_for_quote, truncate_text};

/// One request must fit into one entry, and into memory on every node.
pub const JOBS_PER_REQUEST_MAX: usize = 10_000;
/// The API, the log and a row each hold an entire spec.
pub const JOB_BYTES_MAX: usize = 1 << 20;
/// The combined size of the spec, log, outputs and results. One response contains all of them.
pub const JOB_TOTAL_BYTES_MAX: u64 = 2 << 20;
/// Computing a job's status visits all its ops.
pub const OPS_MAX: usize = 100;
/// All dependencies of a job are in one row.
pub const DEPENDS_MAX: usize = 100;
/// Queue names appear in lists and paths.
pub const QUEUE_NAME_BYTES_MAX: usize = 200;
/// Names, labels and keys are part of index rows.
pub const NAME_BYTES_MAX: usize = 200;
pub const GROUPS_MAX: usize = 100;
/// A claim checks each limit group of each shape.
pub const LIMITS_PER_JOB_MAX: usize = 16;
/// A claim checks each named resource of a job.
pub const RESOURCES_PER_JOB_MAX: usize = 16;
/// Every claim carries the worker's named resources and devices into the log.
pub const RESOURCES_PER_WORKER_MAX: usize = 100;
pub const DEVICES_MAX: usize = 256;
/// The amount of a named resource. In thousandths, every JSON parser still represents this number exactly.
pub const RESOURCE_AMOUNT_MAX: u64 = 1_000_000_000_000;
/// A monthly quota is the longest useful rate.
pub const RATE_PERIOD_DAYS_MAX: u64 = 31;
/// `meta` is for labels and small values. Data belongs in `args`.
pub const META_BYTES_MAX: usize = 16 << 10;
/// Comments, reasons and error messages are meant for humans.
pub const TEXT_BYTES_MAX: usize = 4 << 10;
/// The summary of a failure is one line in lists.
pub const SUMMARY_BYTES_MAX: usize = 1_000;
/// The size of one log line.
pub const LOG_LINE_BYTES_MAX: usize = 4 << 10;
/// The raw size of a checkpoint. A checkpoint is only retained for the next attempt, and larger state belongs in a
/// file.
pub const CHECKPOINT_BYTES_MAX: usize = 256 << 10;
/// The size of a checkpoint as stored JSON. Arbitrary bytes are encoded as `{"base64": "..."}`, which adds a third.
pub const CHECKPOINT_JSON_BYTES_MAX: usize = CHECKPOINT_BYTES_MAX.div_ceil(3) * 4 + 16;
/// Output is the first and last 4096 bytes plus a separator line, or eight times as much with `keep_output`.
pub const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// The number of recent reasons retained per job.
pub const REASONS_KEPT: u32 = 100;
/// The number of recent attempts retained per op.
pub const ATTEMPTS_KEPT: u32 = 10;
/// The largest magnitude that every JSON parser represents exactly.
pub const PRIORITY_MAX: i64 = NUMBER_LIMIT as i64 - 1;
/// Ten years. A longer delay indicates a wrong unit.
pub const DELAY_MS_MAX: u64 = 10 * 366 * 86_400_000;
/// Roughly one retry per second for a day. A higher value is a mistake.
pub const RETRIES_MAX: u32 = 100_000;
/// 4096 cores, 64 TiB, 1 EiB and ten years. Requests beyond any real machine indicate a wrong unit.
pub const CORES_MILLI_MAX: u32 = 4_096_000;
pub const RAM_MB_MAX: u64 = 64 << 20;
pub const DISK_MB_MAX: u64 = 1 << 40;
pub const TIME_S_MAX: u64 = 10 * 366 * 86_400;
/// The number of consecutive retries for a command that fails to start.
pub const START_FAILURES_MAX: u32 = 5;
/// The number of jobs per claim. The response contains their payloads.
pub const CLAIM_MAX: u32 = 1_000;
/// A claim from queues grants no further job once the specs and results of its jobs have reached this size.
pub const CLAIM_BYTES_MAX: u64 = 16 << 20;
/// The maximum number of steps of one job, and separately of its signals.
pub const STEPS_MAX: u32 = 10_000;
/// The maximum size of a step's result or a signal's value.
pub const STEP_VALUE_BYTES_MAX: usize = 2 << 20;
/// The maximum total size of a job's steps, child outcomes and signals.
pub const WORKFLOW_BYTES_MAX: u64 = 64 << 20;
/// The additional steps and bytes with which a workflow can compensate once its history is full.
pub const RESERVE_STEPS: u32 = 1_000;
pub const RESERVE_BYTES: u64 = 4 << 20;
/// The maximum size of the steps that a grant includes. The worker reads the rest in pages.
pub const GRANTED_STEP_BYTES_MAX: u64 = 64 << 10;
/// Like [`GRANTED_STEP_BYTES_MAX`], for a worker that caches histories and therefore rarely needs all steps.
pub const GRANTED_HISTORY_BYTES_MAX: u64 = 16 << 10;
/// The size of the data of a step's error.
pub const STEP_ERROR_DATA_BYTES_MAX: usize = 64 << 10;
/// The number of steps that a divergence names.
pub const DIVERGED_STEPS_MAX: usize = 10;
/// The size of the digest of a step's children.
pub const STEP_DIGEST_BYTES_MAX: usize = 64;
/// The running steps of a job stay in memory.
pub const RUNNING_STEPS_MAX: usize = 100;
/// The size of one emitted value. A job's log retains at least some dozens of them.
pub const STREAM_VALUE_BYTES_MAX: usize = 64 << 10;
/// Each of these objects takes memory, and lists include all of them.
pub const QUEUES_MAX: usize = 10_000;
pub const RESOURCE_GROUPS_MAX: usize = 10_000;
pub const WORKERS_MAX: usize = 10_000;
pub const SCHEDULES_MAX: usize = 10_000;
pub const TOKENS_MAX: usize = 10_000;
/// Each outbox takes memory, and the health check examines all of them.
pub const OUTBOXES_MAX: usize = 10_000;
/// The number of rows that a relay sends at once.
pub const OUTBOX_ROWS_MAX: usize = 1_000;
/// How long a caller can look up an outbox row that has no job anymore, or that was rejected.
pub const RECEIPT_KEPT_MS: u64 = 3_600_000;
/// The number of schedules of one application, and separately of its limits. One entry applies a whole deploy.
pub const DEPLOYED_ITEMS_MAX: usize = 1_000;
/// The total size of the job specs in the schedules of one application.
pub const DEPLOYED_BYTES_MAX: usize = 4 << 20;
/// The number of names of removed schedules that are retained, so that an old worker does not recreate them.
pub const REMOVED_SCHEDULES_KEPT: usize = 10_000;
/// The number of limit groups that operators can always define, and of unused implicit groups that are retained. Implicit groups
/// with live jobs are not limited.
pub const LIMIT_GROUPS_MAX: usize = 10_000;
/// How long a batch without jobs is retained, unless retention has deleted its last job.
pub const EMPTY_BATCH_KEPT_MS: u64 = 30 * 86_400_000;
/// The number of batches of which a job can be a member.
pub const INHERITED_BATCHES_MAX: usize = 2 * GROUPS_MAX;
/// The number of members that one request replaces.
pub const REPLACEMENTS_PER_REQUEST_MAX: usize = 1_000;
/// The number of runs that one backfill submits.
pub const BACKFILL_RUNS_MAX: usize = 1_000;
/// The number of runs whose outcomes a schedule keeps.
pub const RUNS_KEPT: u64 = 2_000;
/// The number of runs that a schedule shows, and that its overlap policy considers.
pub const RECENT_RUNS: usize = 20;
/// Each pattern is compared with the queue of every job that the token's requests reference.
pub const TOKEN_QUEUES_MAX: usize = 100;
/// More frequent work belongs in a loop inside a worker.
pub const SCHEDULE_EVERY_MS_MIN: u64 = 1_000;
/// The number of stored environments that no job uses, and the size of each environment. Linux allows 128 KiB per
/// variable, and most environments have only a few KiB.
pub const ENVIRONMENTS_MAX: usize = 1_000;
pub const ENVIRONMENT_BYTES_MAX: usize = 256 << 10;
/// Workers send heartbeats more often than this.
pub const WORKER_TTL_MS_MAX: u64 = 86_400_000;
/// A worker that renewed a lease this recently is presumed alive, even if the worker is not registered.
pub const WORKER_SILENCE_MS: u64 = 70_000;
pub const POOL_SIZE_MAX: u32 = 10_000;
pub const POOL_TIMEOUT_MS_MIN: u64 = 100;
pub const POOL_TIMEOUT_MS_MAX: u64 = 3_600_000;
/// Replaces an output that would exceed the job's size limit. The placeholder does not count toward that limit.
pub const OUTPUT_OMITTED: &str = "... omitted: the job has kept all that it may ...";
pub const LIVE_JOBS_MAX_MAX: u64 = 1_000_000_000;
/// The memory of all live jobs is limited to this much for each job that `live_jobs_max` allows. A plain job takes a
/// quarter of it.
pub const LIVE_BYTES_PER_JOB: u64 = 1 << 10;
/// The memory that live jobs can take however low `live_jobs_max` is.
pub const LIVE_BYTES_MIN: u64 = 64 << 20;
/// The number of jobs archived per call, and of deadlines handled per tick. An entry must not delay later entries.
pub const AUTOARCHIVE_CHUNK: u32 = 10_000;
pub const TICK_CHUNK: usize = 2_048;
/// The number of jobs that one tick archives, and deletes, by retention policy below feature level 12.
pub const RETENTION_CHUNK: usize = 256;
/// The rows and bytes that an entry can read and write, separately for its requests, their checks, its tick and the
/// consequences. Later entries wait for this work, which takes about a tenth of a second.
pub const ENTRY_ROWS: u64 = 25_000;
pub const ENTRY_BYTES: u64 = 16 << 20;
/// The budget for requests grows with the entry, so that ordinary requests are never split: by one row for this many
/// bytes of the entry, and by this many bytes for each of its bytes.
pub const ENTRY_SIZE_FACTOR: u64 = 8;
/// A child's result beyond this size is stored once, instead of with each step that waits for the child.
pub const INLINE_RESULT_BYTES_MAX: u64 = 1 << 10;
/// The number of dependents that one entry wakes below feature level 13.
pub const WAKES_CHUNK: usize = 10_000;
/// The number of scans per entry for limit groups and resource groups without live jobs, below feature level 13.
pub const GROUP_SEARCHES_CHUNK: usize = 4;

/// The number of job-deleting finishes that are retained to detect retries. At 18,000 leases per second, this covers
/// one minute, the typical lease duration.
pub const REMOVALS_KEPT: u64 = 1 << 20;

/// The number of responses retained per idempotency name.
pub const KEY_ANSWERS: u64 = 1024;
/// How long an idempotency name is retained after its last use.
pub const KEY_UNUSED_MS: u64 = 15 * 60_000;
/// Each idempotency name takes memory.
pub const KEY_NAMES_MAX: usize = 1_000_000;
/// The number of names that one tick expires. Each name has up to 1024 responses.
pub const KEY_NAMES_CHUNK: usize = 256;
/// Single-use names have a separate limit and take 30 bytes of memory each. This value sustains 22,000 requests per
/// second.
pub const KEY_SINGLES_MAX: usize = 20_000_000;
/// The number of single-use names that one tick expires.
pub const KEY_SINGLES_CHUNK: usize = 2_048;

/// Validates a user-chosen name: 1 to 200 bytes of printable UTF-8.
pub fn check_name(field: &str, name: &str) -> Result<(), Refusal> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(FieldCause::InvalidLength { max: NAME_BYTES_MAX as u64 }.at(field));
    }
    if name.chars().any(char::is_control) {
        return Err(Syntax::Printable.at(field));
    }
    Ok(())
}

/// Validates a queue name with the rules of beanstalkd.
pub fn check_queue(field: &str, name: &str) -> Result<(), Refusal> {
    if name.is_empty() || name.len() > QUEUE_NAME_BYTES_MAX {
        return Err(FieldCause::InvalidLength { max: QUEUE_NAME_BYTES_MAX as u64 }.at(field));
    }
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-+/;.$_()".contains(&byte);
    if !name.bytes().all(allowed) || name.starts_with('-') {
        return Err(Syntax::QueueName.at(field));
    }
    Ok(())
}

/// Validates free-form text: any characters, up to `max` bytes.
pub fn check_text(field: &str, text: Option<&str>, max: usize) -> Result<(), Refusal> {
    match text {
        Some(text) if text.len() > max => Err(FieldCause::TooLong { max: max as u64 }.at(field)),
        _ => Ok(()),
    }
}

/// Validates a number against inclusive bounds.
pub fn check_range<N: PartialOrd + TryInto<i64>>(field: &str, value: N, min: N, max: N) -> Result<(), Refusal> {
    if value < min || value > max {
        let bound = |number: N| Bound::Integer(number.try_into().unwrap_or(i64::MAX));
        return Err(FieldCause::OutOfRange { min: bound(min), max: bound(max) }.at(field));
    }
    Ok(())
}

pub fn check_count(field: &str, count: usize, max: usize) -> Result<(), Refusal> {
    if count > max {
        return Err(FieldCause::TooMany { max: max as u64 }.at(field));
    }
    Ok(())
}

pub fn check_key(key: &IdempotencyKey) -> Result<(), Refusal> {
    check_name("idempotency-key", &key.name)?;
    check_key_number(key)
}

/// Validates only the number, for a key whose name is known and was therefore already validated.
pub fn check_key_number(key: &IdempotencyKey) -> Result<(), Refusal> {
    check_range("idempotency-key", key.number, 0, NUMBER_LIMIT - 1)
}
