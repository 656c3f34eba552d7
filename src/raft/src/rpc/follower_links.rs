//! What the leader has learned about its links to the followers, which decides whether it overlaps entries.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

/// Below this round trip, overlapping entries would only make them smaller, and small entries cost more per request.
const PIPELINING_ROUND_TRIP_MIN: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub struct FollowerLinks(Mutex<BTreeMap<u64, FollowerLink>>);

/// How a follower reads the requests on a replication connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplicationMode {
    /// The follower keeps reading while earlier requests wait for disk writes.
    #[default]
    Pipelined,
    /// The follower reads a request only after responding to the previous request, as older versions do.
    Sequential,
}

#[derive(Clone, Copy, Debug, Default)]
struct FollowerLink {
    /// The fastest heartbeat of this term. A slower heartbeat shows load, not distance.
    round_trip: Option<Duration>,
    mode: ReplicationMode,
}

impl FollowerLinks {
    pub fn set_round_trip(&self, follower: u64, round_trip: Duration) {
        self.lock().entry(follower).or_default().round_trip = Some(round_trip);
    }

    pub fn set_mode(&self, follower: u64, mode: ReplicationMode) {
        self.lock().entry(follower).or_default().mode = mode;
    }

    /// Whether several entries in flight commit sooner than one at a time. With a sequential follower they commit
    /// later, because each entry waits for the round trip of its predecessor.
    pub fn favor_pipelining(&self, voters: impl Iterator<Item = u64>) -> bool {
        let links = self.lock();
        let mut is_far = false;
        for link in voters.filter_map(|voter| links.get(&voter)) {
            if link.mode == ReplicationMode::Sequential {
                return false;
            }
            is_far |= link.round_trip >= Some(PIPELINING_ROUND_TRIP_MIN);
        }
        is_far
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, FollowerLink>> {
        self.0.lock().expect("no holder of this lock panics")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipelining_needs_a_distant_voter_and_no_sequential_voter() {
        let links = FollowerLinks::default();
        links.set_round_trip(2, Duration::from_micros(200));
        links.set_round_trip(3, Duration::from_millis(30));
        links.set_mode(4, ReplicationMode::Sequential);
        let favors = |voters: &[u64]| links.favor_pipelining(voters.iter().copied());
        assert_eq!(
            [favors(&[1]), favors(&[1, 2]), favors(&[1, 2, 3]), favors(&[1, 3, 4])],
            [false, false, true, false]
        );
    }
}
