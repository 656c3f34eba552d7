//! What the leader has learned about its links to the followers, which decides whether it overlaps entries.

use std::{collections::BTreeMap, time::Duration};

use raftq_common::sync::Mutex;

/// Below this round trip, overlapping entries would only make them smaller, and small entries cost more per request.
const PIPELINING_ROUND_TRIP_MIN: Duration = Duration::from_millis(1);

/// The fastest heartbeat of each follower in this term. A slower heartbeat shows load, not distance.
#[derive(Debug, Default)]
pub struct FollowerLinks(Mutex<BTreeMap<u64, Duration>>);

impl FollowerLinks {
    pub fn set_round_trip(&self, follower: u64, round_trip: Duration) {
        self.0.lock().insert(follower, round_trip);
    }

    /// Whether several entries in flight commit sooner than one at a time.
    pub fn favor_pipelining(&self, mut voters: impl Iterator<Item = u64>) -> bool {
        let round_trips = self.0.lock();
        voters.any(|voter| round_trips.get(&voter).is_some_and(|round_trip| *round_trip >= PIPELINING_ROUND_TRIP_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pipelining_needs_a_distant_voter() {
        let links = FollowerLinks::default();
        links.set_round_trip(2, Duration::from_micros(200));
        links.set_round_trip(3, Duration::from_millis(30));
        let favors = |voters: &[u64]| links.favor_pipelining(voters.iter().copied());
        assert_eq!([favors(&[1]), favors(&[1, 2]), favors(&[1, 2, 3])], [false, false, true]);
    }
}
