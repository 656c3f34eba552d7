//! Keeps the entries that wait to be applied out of memory.
//!
//! openraft reads a whole range of committed entries before it applies the first, and up to 1,024 more while it applies
//! them. It counts entries, not bytes, so a follower that catches up on large entries would hold gigabytes. Beyond a
//! budget, these reads therefore return placeholders, and the state machine reads the real entries one chunk at a time.
//! The log is purged only up to applied entries, so they are still there. Replication never receives a placeholder.

use openraft::EntryPayload;

use crate::types::{LogEntry, Payload};

/// The payload bytes that one read can still return.
pub(super) struct PayloadBudget(pub usize);

impl PayloadBudget {
    /// Replaces the payloads that exceed the budget.
    pub fn apply(&mut self, entries: &mut [LogEntry]) {
        for entry in entries {
            if let EntryPayload::Normal(payload) = &mut entry.payload {
                match self.0.checked_sub(payload.bytes().len()) {
                    Some(left) => self.0 = left,
                    None => *payload = Payload::placeholder(),
                }
            }
        }
    }
}

pub fn is_placeholder(entry: &LogEntry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(payload) if payload.is_placeholder())
}
