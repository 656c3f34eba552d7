//! Every limit of the core, with its reason. A refusal for a limit names it.

use crate::{command::Key, ids::NUMBER_LIMIT, refusal::Refusal};

pub use crate::text::{fit, quoted};

/// One request must fit into one entry, and into memory on every node.
pub const JOBS_PER_REQUEST_MAX: usize = 10_000;
/// The API, the log and a row each hold a spec as a whole.
pub const JOB_BYTES_MAX: usize = 1 << 20;
/// Spec, log, outputs and results together. One answer contains all of them.
pub const JOB_TOTAL_BYTES_MAX: u64 = 2 << 20;
/// Computing a job's status visits all its ops.
pub const OPS_MAX: usize = 100;
/// All dependencies of a job are in one row.
pub const DEPENDS_MAX: usize = 100;
/// Queue names are part of listings and paths.
pub const QUEUE_NAME_BYTES_MAX: usize = 200;
/// Names, labels and keys are part of index rows.
pub const NAME_BYTES_MAX: usize = 200;
pub const GROUPS_MAX: usize = 100;
/// A claim checks each limit group of each shape.
pub const LIMITS_PER_JOB_MAX: usize = 16;
/// `meta` is for labels and small facts. Data belongs into `args`.
pub const META_BYTES_MAX: usize = 16 << 10;
/// People read comments, reasons and error texts.
pub const TEXT_BYTES_MAX: usize = 4 << 10;
/// One log line.
pub const LOG_LINE_BYTES_MAX: usize = 4 << 10;
/// The checkpoint as the command wrote it. It is only kept for the next attempt; a job that needs more writes a file.
pub const CHECKPOINT_BYTES_MAX: usize = 256 << 10;
/// The checkpoint as JSON, which is how the queue keeps it. Any bytes fit as `{"base64": "..."}`, which is a third
/// longer.
pub const CHECKPOINT_JSON_BYTES_MAX: usize = CHECKPOINT_BYTES_MAX.div_ceil(3) * 4 + 16;
/// The first and last 4096 bytes and a line between them; eight times that with `keep_output`.
pub const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// The newest reasons of a job are kept.
pub const REASONS_KEPT: u32 = 100;
/// The newest attempts of each op are kept.
pub const ATTEMPTS_KEPT: u32 = 10;
/// The largest number that a JSON reader can hold, in both directions.
pub const PRIORITY_MAX: i64 = NUMBER_LIMIT as i64 - 1;
/// Ten years. A longer delay is a mistake in the unit.
pub const DELAY_MS_MAX: u64 = 10 * 366 * 86_400_000;
/// One retry each second for a day. More is a mistake.
pub const RETRIES_MAX: u32 = 100_000;
/// 4096 cores, 64 TiB, 1 EiB, ten years. Needs beyond any machine are mistakes in the unit.
pub const CORES_MILLI_MAX: u32 = 4_096_000;
pub const RAM_MB_MAX: u64 = 64 << 20;
pub const DISK_MB_MAX: u64 = 1 << 40;
pub const TIME_S_MAX: u64 = 10 * 366 * 86_400;
/// How often in a row a command that could not be started is tried again.
pub const START_FAILURES_MAX: u32 = 5;
/// Jobs of one claim. The answer contains their payloads.
pub const CLAIM_MAX: u32 = 1_000;
/// Each of these takes memory, and listings show all of them.
pub const QUEUES_MAX: usize = 10_000;
pub const LIMIT_GROUPS_MAX: usize = 10_000;
pub const SHAPES_MAX: usize = 10_000;
pub const RESOURCE_GROUPS_MAX: usize = 10_000;
pub const WORKERS_MAX: usize = 10_000;
pub const SCHEDULES_MAX: usize = 10_000;
pub const TOKENS_MAX: usize = 10_000;
/// Each is compared with the queue of every job that the token's requests name.
pub const TOKEN_QUEUES_MAX: usize = 100;
/// Work that is more frequent belongs into a worker's own loop.
pub const SCHEDULE_EVERY_MS_MIN: u64 = 1_000;
/// How many distinct environments are kept, and the size of one. Linux gives a command 128 KiB for each variable, and
/// most have a few.
pub const ENVIRONMENTS_MAX: usize = 1_000;
pub const ENVIRONMENT_BYTES_MAX: usize = 256 << 10;
/// Workers report themselves more often than this.
pub const WORKER_TTL_MS_MAX: u64 = 86_400_000;
pub const POOL_SIZE_MAX: u32 = 10_000;
pub const POOL_TIMEOUT_MS_MIN: u64 = 100;
pub const POOL_TIMEOUT_MS_MAX: u64 = 3_600_000;
pub const LIVE_JOBS_MAX_MAX: u64 = 1_000_000_000;
/// Jobs archived by one call, and deadlines handled by one tick. An entry must not hold up the entries behind it.
pub const AUTOARCHIVE_CHUNK: u32 = 10_000;
pub const TICK_CHUNK: usize = 2_048;
/// Jobs that one tick archives, and deletes, by rule. Ticks come every 20 ms, and the entries behind one wait for it:
/// some milliseconds. Archiving a job takes a node 32 000 instructions, and deleting it 59 000.
pub const RETENTION_CHUNK: usize = 256;
/// How many dependents one entry wakes. The next tick goes on.
pub const WAKES_CHUNK: usize = 10_000;
/// How often one entry looks for limit groups and resource groups that no live job is in. Each time takes some milliseconds,
/// and makes room for many.
pub const GROUP_SEARCHES_CHUNK: usize = 4;

/// How many finishes that deleted their jobs are remembered, so that a repeat is known. At 18 000 leases a second this
/// is a minute, the usual length of a lease.
pub const REMOVALS_KEPT: u64 = 1 << 20;

/// How many answers are kept for each idempotency name.
pub const KEY_ANSWERS: u64 = 1024;
/// How long an idempotency name is kept after its last use.
pub const KEY_UNUSED_MS: u64 = 15 * 60_000;
/// Each idempotency name takes memory.
pub const KEY_NAMES_MAX: usize = 1_000_000;
/// How many names one tick drops. Each has up to 1024 answers.
pub const KEY_NAMES_CHUNK: usize = 256;
/// Names that were used for one request come on top, and take 30 bytes of memory each. So many allow 22 000 requests a
/// second without end.
pub const KEY_SINGLES_MAX: usize = 20_000_000;
/// How many of those one tick drops.
pub const KEY_SINGLES_CHUNK: usize = 2_048;

/// A name that the user chooses: 1 to 200 bytes of printable UTF-8.
pub fn check_name(field: &str, name: &str) -> Result<(), Refusal> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(Refusal::invalid(field, format!("must have 1 to {NAME_BYTES_MAX} bytes")));
    }
    if name.chars().any(char::is_control) {
        return Err(Refusal::invalid(field, "must not contain control characters"));
    }
    Ok(())
}

/// The rule of beanstalkd for queue names.
pub fn check_queue(field: &str, name: &str) -> Result<(), Refusal> {
    if name.is_empty() || name.len() > QUEUE_NAME_BYTES_MAX {
        return Err(Refusal::invalid(field, format!("must have 1 to {QUEUE_NAME_BYTES_MAX} bytes")));
    }
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-+/;.$_()".contains(&byte);
    if !name.bytes().all(allowed) || name.starts_with('-') {
        return Err(Refusal::invalid(field, "may contain A-Z a-z 0-9 - + / ; . $ _ ( ) and not begin with -"));
    }
    Ok(())
}

/// A text for people: any characters, up to `max` bytes.
pub fn check_text(field: &str, text: Option<&str>, max: usize) -> Result<(), Refusal> {
    match text {
        Some(text) if text.len() > max => Err(Refusal::invalid(field, format!("must have at most {max} bytes"))),
        _ => Ok(()),
    }
}

/// Checks a number against two bounds, both allowed.
pub fn check_range<N: PartialOrd + std::fmt::Display>(field: &str, value: N, min: N, max: N) -> Result<(), Refusal> {
    if value < min || value > max {
        return Err(Refusal::invalid(field, format!("must be from {min} to {max}")));
    }
    Ok(())
}

pub fn check_count(field: &str, count: usize, max: usize) -> Result<(), Refusal> {
    if count > max {
        return Err(Refusal::invalid(field, format!("at most {max} are allowed")));
    }
    Ok(())
}

pub fn check_key(key: &Key) -> Result<(), Refusal> {
    check_name("idempotency-key", &key.name)?;
    check_key_number(key)
}

/// Checks the number of a key whose name is known, and so was checked before.
pub fn check_key_number(key: &Key) -> Result<(), Refusal> {
    check_range("idempotency-key", key.number, 0, NUMBER_LIMIT - 1)
}
