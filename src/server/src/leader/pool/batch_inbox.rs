//! The applied batches that the pool must see. An idle pool sleeps through the jobs of other workers.

use std::sync::Arc;

use raftq_common::sync::Mutex;
use raftq_raft::{AppliedBatch, BatchListeners, ListenerGuard};
use raftq_types::applied::Effect;
use tokio::sync::broadcast;

/// A pool that falls further behind misses batches, and must read the state instead.
const BATCHES_MAX: usize = 1024;

pub struct BatchInbox {
    batches: broadcast::Receiver<Arc<AppliedBatch>>,
    interest: Arc<Mutex<Interest>>,
    _listener: ListenerGuard,
}

enum Interest {
    Everything,
    /// Only new settings, and ready jobs in these queues.
    NewWork(Vec<Arc<str>>),
}

impl BatchInbox {
    pub fn subscribe(listeners: &BatchListeners) -> Self {
        let (sender, batches) = broadcast::channel(BATCHES_MAX);
        let interest = Arc::new(Mutex::new(Interest::Everything));

        let shared = Arc::clone(&interest);
        let listener = listeners.add(move |batch| {
            let mut interest = shared.lock();
            if interest.includes(batch) {
                // This batch may change the pool's queues, so nothing is skipped until the pool has seen it.
                *interest = Interest::Everything;
                drop(sender.send(Arc::clone(batch)));
            }
        });
        Self { batches, interest, _listener: listener }
    }

    /// Skips batches until one may bring work. The pool must neither hold nor expect a lease.
    pub fn skip_until_work(&self, queues: &[Arc<str>]) {
        let mut interest = self.interest.lock();
        if self.batches.is_empty() {
            *interest = Interest::NewWork(queues.to_vec());
        }
    }

    pub fn skip_nothing(&self) {
        *self.interest.lock() = Interest::Everything;
    }

    /// Returns `None` if batches were missed. This function is cancel-safe.
    pub async fn receive(&mut self) -> Option<Arc<AppliedBatch>> {
        // The listener owns the sender, so the channel cannot close.
        self.batches.recv().await.ok()
    }
}

impl Interest {
    fn includes(&self, batch: &AppliedBatch) -> bool {
        let Self::NewWork(queues) = self else { return true };
        batch.entries.iter().flat_map(|entry| &entry.effects).any(|effect| match effect {
            Effect::Ready { queue } => queues.contains(queue),
            Effect::SettingsChanged | Effect::AccessChanged => true,
            _ => false,
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use raftq_raft::AppliedEntry;
    use raftq_types::command::EntryClocks;

    use super::*;

    fn apply(listeners: &BatchListeners, index: u64, effect: Effect) {
        let entry = AppliedEntry { index, clocks: EntryClocks::default(), effects: vec![effect], activity: Vec::new() };
        listeners.notify(&Arc::new(AppliedBatch { index, entries: vec![entry], ..AppliedBatch::default() }));
    }

    fn ready(queue: &str) -> Effect {
        Effect::Ready { queue: queue.into() }
    }

    fn received_indexes(inbox: &mut BatchInbox) -> Vec<u64> {
        std::iter::from_fn(|| inbox.receive().now_or_never().flatten()).map(|batch| batch.index).collect()
    }

    #[test]
    fn idle_pool_misses_nothing_after_the_first_batch_that_concerns_it() {
        for effect in [ready("own"), Effect::SettingsChanged, Effect::AccessChanged] {
            let listeners = BatchListeners::default();
            let mut inbox = BatchInbox::subscribe(&listeners);

            inbox.skip_until_work(&["own".into()]);
            apply(&listeners, 1, ready("other"));
            apply(&listeners, 2, effect);
            inbox.skip_until_work(&["own".into()]);
            apply(&listeners, 3, ready("other"));
            assert_eq!(received_indexes(&mut inbox), [2, 3]);

            inbox.skip_until_work(&["own".into()]);
            apply(&listeners, 4, ready("other"));
            inbox.skip_nothing();
            apply(&listeners, 5, ready("other"));
            assert_eq!(received_indexes(&mut inbox), [5]);
        }
    }
}
