//! Requests that wait for a change to certain jobs, or to certain queues.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_common::sync::Mutex;
use tokio::sync::Notify;

pub struct KeyedWaiters<K> {
    // Held briefly, and never across an await.
    registry: Mutex<Registry<K>>,
}

struct Registry<K> {
    /// The waiters by key and number.
    waiters: BTreeMap<(K, u64), Arc<Inbox<K>>>,
    last_number: u64,
    count: usize,
}

struct Inbox<K> {
    changed: Notify,
    /// The keys that have changed since the waiter last asked.
    keys: Mutex<BTreeSet<K>>,
}

/// A registered waiter. Dropping it unregisters the waiter.
pub struct KeyedWaiter<'a, K: Clone + Ord> {
    waiters: &'a KeyedWaiters<K>,
    keys: Vec<K>,
    number: u64,
    inbox: Arc<Inbox<K>>,
}

impl<K> Default for KeyedWaiters<K> {
    fn default() -> Self {
        Self { registry: Mutex::new(Registry { waiters: BTreeMap::new(), last_number: 0, count: 0 }) }
    }
}

impl<K: Clone + Ord> KeyedWaiters<K> {
    /// Registers a waiter. To avoid missing a change, register first, then read the state, then wait.
    pub fn register(&self, key: K) -> KeyedWaiter<'_, K> {
        self.register_all(vec![key])
    }

    /// Registers a waiter that a change to any of these keys wakes.
    pub fn register_all(&self, keys: Vec<K>) -> KeyedWaiter<'_, K> {
        let inbox = Arc::new(Inbox { changed: Notify::new(), keys: Mutex::default() });
        let mut registry = self.registry.lock();
        registry.last_number += 1;
        registry.count += 1;
        let number = registry.last_number;
        for key in &keys {
            registry.waiters.insert((key.clone(), number), Arc::clone(&inbox));
        }
        KeyedWaiter { waiters: self, keys, number, inbox }
    }

    pub fn wake(&self, key: &K) {
        let registry = self.registry.lock();
        registry.waiters.range((key.clone(), 0)..=(key.clone(), u64::MAX)).for_each(|(_, inbox)| inbox.deliver(key));
    }

    pub fn wake_all(&self) {
        self.registry.lock().waiters.iter().for_each(|((key, _), inbox)| inbox.deliver(key));
    }

    /// How many requests wait now.
    pub fn count(&self) -> usize {
        self.registry.lock().count
    }
}

impl<K: Clone + Ord> Inbox<K> {
    fn deliver(&self, key: &K) {
        self.keys.lock().insert(key.clone());
        self.changed.notify_waiters();
    }
}

impl<K: Clone + Ord> KeyedWaiter<'_, K> {
    pub fn keys(&self) -> &[K] {
        &self.keys
    }

    pub fn changed(&self) -> &Notify {
        &self.inbox.changed
    }

    /// Returns the keys that have changed since the registration, or since the last call.
    pub fn take_changed(&self) -> BTreeSet<K> {
        std::mem::take(&mut *self.inbox.keys.lock())
    }
}

impl<K: Clone + Ord> Drop for KeyedWaiter<'_, K> {
    fn drop(&mut self) {
        let mut registry = self.waiters.registry.lock();
        registry.count -= 1;
        for key in self.keys.drain(..) {
            registry.waiters.remove(&(key, self.number));
        }
    }
}
