//! Read access to the replicated state for one request.

use std::sync::Arc;

use crate::state::replica::{ReadGuard, Replica};

/// The state at an index that satisfies the requested consistency.
pub struct StateView {
    replica: Arc<Replica>,
    at_least: u64,
}

impl StateView {
    /// The replica must have applied `at_least`. Waits while too many readers occupy threads.
    pub(crate) async fn open(replica: Arc<Replica>, at_least: u64) -> Self {
        replica.lock().admit().await;
        Self { replica, at_least }
    }

    /// Runs a short `read` on the state and the rows at one index, which is at least the requested index. No entry can
    /// be applied during the call, but the caller can keep the rows for more work afterward.
    pub fn with_state<T>(&self, read: impl FnOnce(&ReadGuard<'_>) -> T) -> T {
        let reading = self.replica.read();
        assert!(reading.index() >= self.at_least, "the applied index never decreases");
        read(&reading)
    }

    /// Like [`Self::with_state`], for work whose cost grows with the state. Other tasks continue on another thread.
    pub fn query<T>(&self, query: impl FnOnce(&ReadGuard<'_>) -> T) -> T {
        self.replica.lock().blocking(|| self.with_state(query))
    }

    /// The index that the view waited for.
    pub fn min_index(&self) -> u64 {
        self.at_least
    }
}
