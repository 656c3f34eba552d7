//! Callbacks that see each applied batch on the apply thread.
//!
//! A task that subscribes to the batches costs a thread wakeup for every entry, although most entries mean no work for
//! it. A listener looks at the batch first, and wakes only the tasks that are affected.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::state::replica::AppliedBatch;

type Listener = Box<dyn Fn(&Arc<AppliedBatch>) + Send>;

#[derive(Clone, Default)]
pub struct BatchListeners(Arc<Mutex<BTreeMap<u64, Listener>>>);

/// Removes its listener when it is dropped, after any call that is in progress.
#[must_use = "dropping the guard removes the listener"]
pub struct ListenerGuard {
    listeners: BatchListeners,
    number: u64,
}

impl BatchListeners {
    /// Calls `listener` for each future batch, in log order. The next entry waits for it, so it must be quick. It can
    /// read the state, but it runs outside of any async runtime and must not add or remove a listener.
    pub fn add(&self, listener: impl Fn(&Arc<AppliedBatch>) + Send + 'static) -> ListenerGuard {
        let mut listeners = self.lock();
        let number = listeners.last_key_value().map_or(0, |(last, _)| last + 1);
        listeners.insert(number, Box::new(listener));
        ListenerGuard { listeners: self.clone(), number }
    }

    pub fn notify(&self, batch: &Arc<AppliedBatch>) {
        for listener in self.lock().values() {
            listener(batch);
        }
    }

    /// A listener that panics leaves the map intact, and the guards still need it while the node stops.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Listener>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for ListenerGuard {
    fn drop(&mut self) {
        // The listener can own the last handle of the node, so it is dropped after the lock is released.
        let listener = self.listeners.lock().remove(&self.number);
        drop(listener);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn notify_reaches_each_listener_until_its_guard_is_dropped() {
        let listeners = BatchListeners::default();
        let (sender, calls) = mpsc::channel();
        let add = |name: &'static str| {
            let sender = sender.clone();
            listeners.add(move |batch| sender.send((name, batch.index)).expect("the test is receiving"))
        };
        let notify = |index| listeners.notify(&Arc::new(AppliedBatch { index, ..AppliedBatch::default() }));

        let first = add("first");
        let _second = add("second");
        notify(1);
        drop(first);
        let _third = add("third");
        notify(2);

        assert_eq!(calls.try_iter().collect::<Vec<_>>(), [("first", 1), ("second", 1), ("second", 2), ("third", 2)]);
    }
}
