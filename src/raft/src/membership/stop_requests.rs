//! Tracks the members that have requested this leader's permission to stop.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use raftq_common::sync::Mutex;
use tokio::{sync::watch, time::Instant};

/// How long a member can take to stop after receiving permission. A member that responds later than this has restarted.
const STOP_TIME_MAX: Duration = Duration::from_secs(1);
/// How long a request stays valid. A member that is waiting for permission retries several times within this period.
const REQUEST_LIFETIME: Duration = Duration::from_secs(1);

/// The leader's record of stop requests.
pub struct StopRequests {
    /// When each member last requested permission.
    requested_at: Mutex<BTreeMap<u64, Instant>>,
    /// When each member was last permitted to stop.
    permitted_at: Mutex<BTreeMap<u64, Instant>>,
    /// When the leader last denied permission to a member that it needs for its majority.
    refused_at: watch::Sender<Option<Instant>>,
    /// Whether every member can stop, because the leader is not running jobs that it would lose with its majority.
    permit_all: watch::Sender<bool>,
}

impl Default for StopRequests {
    fn default() -> Self {
        Self {
            requested_at: Mutex::default(),
            permitted_at: Mutex::default(),
            refused_at: watch::Sender::new(None),
            permit_all: watch::Sender::new(false),
        }
    }
}

impl StopRequests {
    /// Returns whether member `id` can stop. `silences` has the time since each reachable member last responded.
    pub fn decide(
        &self,
        id: u64,
        silences: &BTreeMap<u64, Duration>,
        is_quorum: impl FnOnce(&BTreeSet<u64>) -> bool,
    ) -> bool {
        // The lock is held until the decision is recorded. Otherwise, two members could each rely on the other to stay.
        let mut requested_at = self.requested_at.lock();
        requested_at.insert(id, Instant::now());
        let staying = silences.iter().filter(|&(&other, &silent)| other != id && !self.has_stopped(other, silent));
        let staying = staying.map(|(&other, _)| other).collect();
        let is_permitted = *self.permit_all.borrow() || is_quorum(&staying);
        if is_permitted {
            self.permitted_at.lock().insert(id, Instant::now());
        } else {
            self.refused_at.send_replace(Some(Instant::now()));
        }
        is_permitted
    }

    /// Waits until a member has been denied permission.
    pub async fn wait_for_denial(&self) {
        // `refused_at` lives as long as `self`, so the wait cannot fail.
        drop(self.refused_at.subscribe().wait_for(|at| at.is_some_and(|at| at.elapsed() < REQUEST_LIFETIME)).await);
    }

    /// Permits every member to stop, until no request has been denied for a while.
    pub async fn permit_waiting(&self) {
        self.permit_all.send_replace(true);
        while self.refused_at.borrow().is_some_and(|at| at.elapsed() < REQUEST_LIFETIME) {
            tokio::time::sleep(REQUEST_LIFETIME / 4).await;
        }
        self.permit_all.send_replace(false);
    }

    pub fn wants_to_stop(&self, id: u64) -> bool {
        let requested_at = self.requested_at.lock();
        requested_at.get(&id).is_some_and(|at| at.elapsed() < REQUEST_LIFETIME)
    }

    /// Whether member `id`, which has not responded for `silent`, is still the process that was permitted to stop.
    fn has_stopped(&self, id: u64, silent: Duration) -> bool {
        let permitted_at = self.permitted_at.lock();
        permitted_at.get(&id).is_some_and(|at| at.elapsed() < silent + STOP_TIME_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Barrier, thread};

    use super::*;

    #[test]
    fn decide_for_two_followers_at_once_permits_only_one() {
        // After this much silence, a stalled test cannot make a permitted member look restarted.
        let silences = BTreeMap::from([1, 2, 3].map(|id| (id, Duration::from_secs(3600))));
        for _ in 0..200 {
            let requests = StopRequests::default();
            let start = Barrier::new(2);
            let ask = |id| {
                start.wait();
                requests.decide(id, &silences, |staying| {
                    thread::yield_now();
                    staying.len() >= 2
                })
            };

            thread::scope(|scope| {
                let other = scope.spawn(|| ask(2));
                assert_ne!(ask(3), other.join().unwrap());
            });
        }
    }
}
