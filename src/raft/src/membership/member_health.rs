//! Decides whether a member is healthy. Heartbeats do not reach the disk, so a response alone proves nothing: a healthy
//! member has also stored the entries that the leader had ten seconds ago.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use raftq_common::sync::Mutex;
use tokio::time::Instant;

use crate::{membership::quorum::is_majority, node_core::NodeCore};

/// How long a healthy member can take to store an entry.
const STORE_SECONDS: usize = 10;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Where the leader's log ended in each of the last seconds. Counting samples instead of time keeps a pause of the
/// leader from counting against the other members.
#[derive(Debug, Default)]
pub struct LogEnds(Mutex<Samples>);

#[derive(Debug, Default)]
struct Samples {
    term: u64,
    first_taken_at: Option<Instant>,
    taken_at: Option<Instant>,
    indexes: VecDeque<u64>,
}

impl LogEnds {
    /// Takes a sample if one is due.
    pub fn record(&self, term: u64, last_index: u64, now: Instant) {
        let mut samples = self.0.lock();
        if samples.term != term {
            *samples = Samples { term, first_taken_at: Some(now), ..Samples::default() };
        }
        if samples.taken_at.is_some_and(|at| now - at < SAMPLE_INTERVAL) {
            return;
        }

        samples.taken_at = Some(now);
        samples.indexes.push_back(last_index);
        if samples.indexes.len() > STORE_SECONDS + 1 {
            samples.indexes.pop_front();
        }
    }

    /// When the leader took its first sample in this term.
    fn term_start(&self, term: u64) -> Option<Instant> {
        let samples = self.0.lock();
        samples.first_taken_at.filter(|_| samples.term == term)
    }

    /// The entry that a healthy member has stored by now. A new leader requires none.
    pub fn required_index(&self, term: u64) -> Option<u64> {
        let samples = self.0.lock();
        samples.indexes.front().copied().filter(|_| samples.term == term && samples.indexes.len() > STORE_SECONDS)
    }
}

impl NodeCore {
    /// The members that a new leader knows nothing about yet: they have neither responded in its term nor failed to.
    pub(crate) fn awaited_members(&self) -> BTreeSet<u64> {
        let (term, mut awaited): (u64, BTreeSet<u64>) = self.with_metrics(|metrics| {
            let unheard = metrics.heartbeat.iter().flatten().filter(|(id, at)| at.is_none() && **id != self.options.id);
            (metrics.current_term, unheard.map(|(&id, _)| id).collect())
        });
        if let Some(start) = self.log_ends.term_start(term) {
            let is_new = start.elapsed() <= self.contact_timeout();
            awaited.retain(|id| is_new && !self.reachability.has_failed_since(*id, start.into_std()));
        }
        awaited
    }

    /// Why a write through this node cannot be stored, if this node knows a reason.
    pub fn storage_problem(&self) -> Option<&'static str> {
        if self.log.sync_latency().writes.stalled_ms() >= STORE_SECONDS as u64 * 1000 {
            return Some("this node does not store new entries: check its disk");
        }

        self.own_leadership()?;
        let healthy = self.members().into_iter().filter(|member| member.healthy != Some(false));
        let has_majority = is_majority(&self.voters(), &healthy.map(|member| member.id).collect());
        (!has_majority).then_some("too few members store new entries: `raftq cluster status` names the others")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn required_index_is_the_end_of_the_log_ten_seconds_ago() {
        let ends = LogEnds::default();
        let start = Instant::now();

        for second in 0..20_u64 {
            for tick in 0..10 {
                ends.record(1, 100 + second, start + Duration::from_millis(second * 1000 + tick * 100));
            }
            assert_eq!(ends.required_index(1), second.checked_sub(10).map(|then| 100 + then), "{second}");
        }

        ends.record(1, 500, start + Duration::from_secs(600));
        assert_eq!(ends.required_index(1), Some(110), "a pause counts as one second");
        assert_eq!(ends.required_index(2), None);
        ends.record(2, 501, start + Duration::from_secs(601));
        assert_eq!(ends.required_index(2), None);
    }
}
