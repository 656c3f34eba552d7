//! Confirms a linearizable read with a later write, which saves the round of heartbeats.
//!
//! A committed entry follows every entry that was committed before it existed. Once the leader has applied an entry that
//! it appended after a read began, its state therefore includes everything that was acknowledged before that read.

use super::Node;
use crate::types::LeaderId;

/// The end of the leader's log when a read began.
#[derive(Clone, Copy, Debug)]
pub struct ReadStart {
    leader: LeaderId,
    last_index: u64,
}

impl Node {
    /// Begins a read that is waiting for a write anyway. Returns `None` unless this node is the leader and has no entry in
    /// flight, because such an entry could end the wait without confirming the read.
    pub fn start_read(&self) -> Option<ReadStart> {
        let leader = self.core.own_leadership()?;
        let last_index = *self.core.log.watch_last_index().borrow();
        (self.core.replica.summary().index == last_index).then_some(ReadStart { leader, last_index })
    }

    /// Returns whether a local read is now linearizable for a request that began at `start`.
    pub fn is_read_confirmed(&self, start: ReadStart) -> bool {
        let applied = self.core.replica.summary().log_id;
        applied.is_some_and(|applied| applied.leader_id == start.leader && applied.index > start.last_index)
    }
}
