//! The commit index as the journal stores it.
//!
//! A node can learn that an entry is committed before that entry has reached its own journal, and the journal may then
//! still hold a conflicting entry at the same index. A stored index alone would commit the wrong entry after a crash.
//! The record therefore holds log IDs: an entry is committed if its leader also wrote a committed entry at the same or a
//! higher index.

use serde::{Deserialize, Serialize};

use crate::types::LogId;

/// The commits of earlier leaders still apply if no entry of the newest leader has reached the journal.
const LEADERS_MAX: usize = 4;

/// The last known committed entry of each recent leader, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitRecord(Vec<LogId>);

impl CommitRecord {
    pub fn advance(&mut self, committed: LogId) {
        self.0.retain(|earlier| earlier.leader_id != committed.leader_id);
        if self.0.len() == LEADERS_MAX {
            self.0.remove(0);
        }
        self.0.push(committed);
    }

    /// Whether this entry, and therefore every entry before it, is known to be committed.
    pub fn covers(&self, entry: LogId) -> bool {
        self.0.iter().any(|committed| committed.leader_id == entry.leader_id && entry.index <= committed.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LeaderId;

    fn entry(term: u64, index: u64) -> LogId {
        LogId { leader_id: LeaderId { term, node_id: 1 }, index }
    }

    #[test]
    fn covers_entry_that_a_later_leader_replaced_is_false() {
        let mut record = CommitRecord::default();
        for committed in [entry(1, 3), entry(1, 5), entry(2, 9)] {
            record.advance(committed);
        }
        assert!(record.covers(entry(1, 5)));
        assert!(record.covers(entry(2, 7)));
        assert!(!record.covers(entry(1, 6)), "the second leader may have replaced it");
        assert!(!record.covers(entry(2, 10)));
    }
}
