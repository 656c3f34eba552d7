//! Requests that wait for one job to change.
//!
//! A job has one entry, however many requests wait for it. The last waiter removes the entry.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
};

use raftq_types::ids::JobId;
use tokio::sync::Notify;

#[derive(Default)]
pub struct JobWaiters {
    // Held briefly, and never across an await.
    entries: Mutex<HashMap<JobId, Entry>>,
}

#[derive(Default)]
struct Entry {
    changed: Arc<Notify>,
    waiters: usize,
}

/// A registered waiter. Dropping it unregisters the waiter.
pub struct JobWaiter<'a> {
    waits: &'a JobWaiters,
    job: JobId,
    changed: Arc<Notify>,
}

impl JobWaiters {
    /// Registers a waiter. To avoid missing a change, register first, then read the job, then wait.
    pub fn register(&self, job: JobId) -> JobWaiter<'_> {
        let mut entries = self.lock();
        let entry = entries.entry(job).or_default();
        entry.waiters += 1;
        JobWaiter { waits: self, job, changed: Arc::clone(&entry.changed) }
    }

    pub fn wake(&self, job: JobId) {
        if let Some(entry) = self.lock().get(&job) {
            entry.changed.notify_waiters();
        }
    }

    pub fn wake_all(&self) {
        for entry in self.lock().values() {
            entry.changed.notify_waiters();
        }
    }

    /// How many requests wait now.
    pub fn count(&self) -> usize {
        self.lock().values().map(|entry| entry.waiters).sum()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<JobId, Entry>> {
        self.entries.lock().expect("nothing panics under this lock")
    }
}

impl JobWaiter<'_> {
    pub fn changed(&self) -> &Notify {
        &self.changed
    }
}

impl Drop for JobWaiter<'_> {
    fn drop(&mut self) {
        let mut entries = self.waits.lock();
        if let Some(entry) = entries.get_mut(&self.job) {
            entry.waiters -= 1;
            if entry.waiters == 0 {
                entries.remove(&self.job);
            }
        }
    }
}
