//! Read access to the replicated state for one request.

use std::sync::Arc;

use crate::state::replica::{Reading, Replica};

/// The state at an index that satisfies the requested consistency.
pub struct View {
    replica: Arc<Replica>,
    at_least: u64,
}

impl View {
    /// The replica must have applied `at_least`. Waits while too many readers occupy threads.
    pub(crate) async fn open(replica: Arc<Replica>, at_least: u64) -> Self {
        replica.lock().admit().await;
        Self { replica, at_least }
    }

    /// Runs a short `look` on the state and the rows at one index, which is at least the requested index. No entry can
    /// be applied during the call, but the caller can keep the rows for more work afterward.
    pub fn look<T>(&self, look: impl FnOnce(&Reading<'_>) -> T) -> T {
        let reading = self.replica.read();
        assert!(reading.index() >= self.at_least, "the applied index never decreases");
        look(&reading)
    }

    /// Like [`Self::look`], for work whose cost grows with the state. Other tasks continue on another thread.
    pub fn query<T>(&self, query: impl FnOnce(&Reading<'_>) -> T) -> T {
        self.replica.lock().blocking(|| self.look(query))
    }

    /// The index that the view waited for.
    pub fn at_least(&self) -> u64 {
        self.at_least
    }
}
