//! The forms of the unique keys that raftq derives from a job's work.
//!
//! Released clients mark such a key only by its form, so these forms are part of the protocol.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

/// The prefix for a job with one op.
pub const COMMAND_PREFIX: &str = "command-";
/// The prefix of the first part for a job with several ops. The digest covers all fields of the ops, including limits.
pub const OPS_PREFIX: &str = "ops-";
/// The prefix of the full key for a job with several ops.
pub const WORK_PREFIX: &str = "work-";

/// Marks a call's key on a job of a plain kind, where the form alone could be a digest that a user wrote. It is not stored.
pub const CALL_PREFIX: &str = "call-";

/// Returns false for a key that the submitter has chosen.
pub fn is_derived(unique: &str) -> bool {
    let digests = [COMMAND_PREFIX, OPS_PREFIX, WORK_PREFIX].into_iter().find_map(|prefix| unique.strip_prefix(prefix));
    digests.is_some_and(|digests| digests.splitn(2, '-').all(is_digest))
}

/// Returns whether a key has the form that the Python client derives from a call. A user can also write such a digest.
pub fn may_be_call_key(unique: &str) -> bool {
    unique.split_at_checked(32).is_some_and(|(first, second)| is_digest(first) && is_digest(second))
}

/// Returns the key that a tenant gets if another tenant has the derived key `key`. It has the form of a complete derived
/// key. These keys are stored, so this function must never change.
pub fn key_of_tenant(key: &str, tenant: Option<&str>) -> Arc<str> {
    let digest = xxh3_128(format!("{key} {}", tenant.unwrap_or_default()).as_bytes());
    if is_derived(key) {
        let first_part: Vec<&str> = key.split('-').take(2).collect();
        format!("{}-{digest:032x}", first_part.join("-")).into()
    } else {
        format!("{key:.32}{digest:032x}").into()
    }
}

/// Like [`key_of_tenant`], if another tenant or another queue has the key of a call.
pub fn key_of_queue(key: &str, tenant: Option<&str>, queue: &str) -> Arc<str> {
    key_of_tenant(key, Some(&format!("{}\n{queue}", tenant.unwrap_or_default())))
}

pub fn is_digest(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}
