//! Notices the workers that stay registered but have stopped claiming, for example because their handlers hang.
//!
//! The state cannot show this: an empty claim never enters the log, and a healthy worker also holds no job between two
//! claims. The leader therefore notes the first heartbeat of a worker without jobs, and each claim removes the note.

use raftq_core::State;
use raftq_types::ids::WallMs;

use super::ClaimQueue;

/// The notes about departed workers are removed in batches of at least this size.
const DEPARTED_MAX: usize = 1_024;

impl ClaimQueue {
    /// Records a registration before it is applied to `state`.
    pub fn record_heartbeat(&self, state: &State, worker: &str, now: WallMs) {
        let is_idle = state.jobs_leased_by(worker).next().is_none();
        let is_new = !state.workers().contains_key(worker);

        let idle_since = &mut self.inner.lock().idle_since;
        if idle_since.len() > state.workers().len() + DEPARTED_MAX {
            idle_since.retain(|name, _| state.workers().contains_key(&**name));
        }

        if !is_idle {
            idle_since.remove(worker);
        } else if is_new || !idle_since.contains_key(worker) {
            idle_since.insert(worker.into(), now);
        }
    }

    pub fn record_claim(&self, worker: &str) {
        self.inner.lock().idle_since.remove(worker);
    }

    /// Returns the workers that have neither held nor claimed a job since `cutoff`, in order. Some may have departed.
    pub fn workers_without_claims(&self, cutoff: WallMs) -> Vec<Box<str>> {
        let waiting = self.inner.lock();
        let idle = waiting.idle_since.iter().filter(|(_, since)| **since <= cutoff).map(|(worker, _)| worker);
        idle.filter(|worker| !waiting.by_worker.contains_key(*worker)).cloned().collect()
    }
}
