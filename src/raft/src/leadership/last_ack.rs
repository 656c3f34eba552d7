//! Remembers what a follower has acknowledged, so that it can respond to heartbeats while its disk is busy.

use std::sync::{Mutex, MutexGuard};

use crate::types::{LogId, Vote};

/// The newest entry that this process has acknowledged as durable, and the vote of the leader that sent it.
#[derive(Debug, Default)]
pub struct LastAck(Mutex<Option<(Vote, Option<LogId>)>>);

impl LastAck {
    pub fn record(&self, vote: Vote, last: Option<LogId>) {
        let mut known = self.lock();
        if known.is_none_or(|(known_vote, known_last)| vote > known_vote || vote == known_vote && last > known_last) {
            *known = Some((vote, last));
        }
    }

    pub fn covers(&self, vote: Vote, last: Option<LogId>) -> bool {
        self.lock().is_some_and(|(known_vote, known_last)| vote == known_vote && last <= known_last)
    }

    fn lock(&self) -> MutexGuard<'_, Option<(Vote, Option<LogId>)>> {
        self.0.lock().expect("no holder of this lock panics")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LeaderId;

    fn entry(term: u64, index: u64) -> Option<LogId> {
        Some(LogId { leader_id: LeaderId { term, node_id: 1 }, index })
    }

    #[test]
    fn acknowledgment_covers_only_earlier_entries_of_the_same_leader() {
        let (old, new) = (Vote::new_committed(3, 1), Vote::new_committed(5, 2));
        let acknowledged = LastAck::default();
        assert!(!acknowledged.covers(old, None), "even the vote might not be durable");
        acknowledged.record(old, entry(3, 9));
        acknowledged.record(old, entry(3, 7));
        assert!(acknowledged.covers(old, entry(3, 9)) && !acknowledged.covers(old, entry(3, 10)));
        assert!(!acknowledged.covers(new, entry(2, 8)), "a new leader can replace entries with those of an older term");
        acknowledged.record(new, entry(2, 8));
        acknowledged.record(old, entry(3, 10));
        assert!(acknowledged.covers(new, entry(2, 8)) && !acknowledged.covers(old, entry(3, 9)));
    }
}
