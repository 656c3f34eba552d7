//! The forms of the unique keys that raftq derives from a job's work.
//!
//! Released clients mark such a key only by its form, so these forms are part of the protocol.

/// The prefix for a job with one op.
pub const COMMAND_PREFIX: &str = "command-";
/// The prefix of the first part for a job with several ops. The digest covers all fields of the ops, including limits.
pub const OPS_PREFIX: &str = "ops-";
/// The prefix of the full key for a job with several ops.
pub const WORK_PREFIX: &str = "work-";

/// Returns false for a key that the submitter has chosen.
pub fn is_derived(unique: &str) -> bool {
    let digests = [COMMAND_PREFIX, OPS_PREFIX, WORK_PREFIX].into_iter().find_map(|prefix| unique.strip_prefix(prefix));
    digests.is_some_and(|digests| digests.splitn(2, '-').all(is_digest))
}

pub fn is_digest(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}
