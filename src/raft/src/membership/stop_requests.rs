//! Tracks the members that have requested this leader's permission to stop.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use tokio::{sync::watch, time::Instant};

/// How long a member can take to stop after receiving permission. A member that responds later than this has restarted.
const STOP_TIME_MAX: Duration = Duration::from_secs(1);
/// How long a request stays valid. A member that is waiting for permission retries several times within this period.
const REQUEST_LIFETIME: Duration = Duration::from_secs(1);

/// The leader's record of stop requests.
pub struct StopRequests {
    /// When each member last requested permission.
    pub requested_at: Mutex<BTreeMap<u64, Instant>>,
    /// When each member was last permitted to stop.
    pub permitted_at: Mutex<BTreeMap<u64, Instant>>,
    /// When the leader last denied permission to a member that it needs for its majority.
    pub refused_at: watch::Sender<Option<Instant>>,
    /// Whether every member can stop, because the leader is not running jobs that it would lose with its majority.
    pub permit_all: watch::Sender<bool>,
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
        let requested_at = self.requested_at.lock().expect("no holder of this lock panics");
        requested_at.get(&id).is_some_and(|at| at.elapsed() < REQUEST_LIFETIME)
    }

    /// Whether member `id`, which has not responded for `silent`, is still the process that was permitted to stop.
    pub fn has_stopped(&self, id: u64, silent: Duration) -> bool {
        let permitted_at = self.permitted_at.lock().expect("no holder of this lock panics");
        permitted_at.get(&id).is_some_and(|at| at.elapsed() < silent + STOP_TIME_MAX)
    }
}
