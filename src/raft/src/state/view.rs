//! Read access to the replicated state for one request.
//!
//! Every read passes through [`StateView::with_state`], which authorizes and meters it. Queries are infallible, so a
//! read that must stop unwinds, and the server converts the payload to a response.

use std::{
    any::Any,
    panic::resume_unwind,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use raftq_core::{State, query::read_budget};

use crate::state::replica::{ReadGuard, Replica};

type Authorizer = Box<dyn Fn(&State) -> Result<(), Box<dyn Any + Send>> + Send + Sync>;

/// The state at an index that satisfies the requested consistency.
pub struct StateView {
    replica: Arc<Replica>,
    min_index: u64,
    is_counted: bool,
    authorizer: Option<Authorizer>,
    /// Dangles once no caller waits for the result.
    interest: Option<Weak<()>>,
}

/// The payload with which a read unwinds once no caller waits for its result.
#[derive(Debug)]
pub struct ReadAbandoned;

/// Accumulates the [`ReadWork`] of a node's requests.
#[derive(Debug, Default)]
pub struct ReadCounters {
    total: AtomicU64,
    longest_hold: AtomicU64,
}

/// Work in the units of [`read_budget`].
#[derive(Clone, Copy, Debug)]
pub struct ReadWork {
    pub total: u64,
    /// The most work between taking and releasing the state lock.
    pub longest_hold: u64,
}

impl ReadCounters {
    /// Returns the work since the previous call.
    pub fn take(&self) -> ReadWork {
        ReadWork {
            total: self.total.swap(0, Ordering::Relaxed),
            longest_hold: self.longest_hold.swap(0, Ordering::Relaxed),
        }
    }

    pub(super) fn add(&self, work: u64) {
        self.total.fetch_add(work, Ordering::Relaxed);
    }
}

impl StateView {
    /// The replica must have applied `min_index`. Waits while too many readers occupy threads.
    pub(crate) async fn open(replica: Arc<Replica>, min_index: u64) -> Self {
        replica.lock().admit().await;
        Self { replica, min_index, is_counted: false, authorizer: None, interest: None }
    }

    /// Includes this view's work in [`Self::counters`].
    #[must_use]
    pub fn counted(self) -> Self {
        Self { is_counted: true, ..self }
    }

    /// Aborts a read if it passes [`read_budget::LIMIT`], or if `authorize` rejects the state that it would see. In that
    /// case, the read unwinds with the error. A read of revoked rows unwinds with [`crate::PinRevoked`].
    #[must_use]
    pub fn guarded<E: Any + Send>(self, authorize: impl Fn(&State) -> Result<(), E> + Send + Sync + 'static) -> Self {
        let authorizer: Authorizer = Box::new(move |state| authorize(state).map_err(|error| Box::new(error) as _));
        Self { authorizer: Some(authorizer), ..self }
    }

    /// Aborts the reads that begin after the returned value is dropped.
    pub fn abort_on_drop(&mut self) -> Arc<()> {
        let interest = Arc::new(());
        self.interest = Some(Arc::downgrade(&interest));
        interest
    }

    /// The counters that all views of this node share.
    pub fn counters(&self) -> &ReadCounters {
        &self.replica.read_counters
    }

    /// Runs a short `read` on the state and the rows at one index, which is at least the requested index. No entry can
    /// be applied during the call, but the caller can keep the rows for more work afterward.
    pub fn with_state<T>(&self, read: impl FnOnce(&ReadGuard<'_>) -> T) -> T {
        let guard = self.begin_read();
        let limit = if self.authorizer.is_some() { read_budget::LIMIT } else { u64::MAX };
        let (value, work) = read_budget::measure(limit, || read(&guard));

        if let Some(counters) = guard.counters {
            counters.add(work);
            counters.longest_hold.fetch_max(work, Ordering::Relaxed);
        }
        value
    }

    /// Like [`Self::with_state`], for work whose cost grows with the state. Other tasks continue on another thread.
    pub fn query<T>(&self, query: impl FnOnce(&ReadGuard<'_>) -> T) -> T {
        self.replica.lock().blocking(|| {
            self.replica.lock().yield_to_writer();
            self.with_state(query)
        })
    }

    /// The index that the view waited for.
    pub fn min_index(&self) -> u64 {
        self.min_index
    }

    fn begin_read(&self) -> ReadGuard<'_> {
        if self.interest.as_ref().is_some_and(|interest| interest.strong_count() == 0) {
            resume_unwind(Box::new(ReadAbandoned));
        }

        let mut guard = self.replica.read();
        assert!(guard.index() >= self.min_index, "the applied index never decreases");
        if let Some(Err(rejection)) = self.authorizer.as_ref().map(|authorize| authorize(guard.state())) {
            resume_unwind(rejection);
        }
        guard.counters = self.is_counted.then_some(&self.replica.read_counters);
        guard.is_revocable = self.authorizer.is_some();
        guard
    }
}
