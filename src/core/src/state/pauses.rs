//! Paused queues.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::ids::ClusterMs;

use crate::rows::{RowReader, TypedRows, keys};

/// The name under which a pause of all queues is stored. No queue has this name.
pub const ALL_QUEUES_KEY: &str = "";

/// The paused queues. The empty name means all queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pauses {
    /// The expiry time of each pause, or `None` for an indefinite pause.
    ends: BTreeMap<Arc<str>, Option<ClusterMs>>,
    by_end: BTreeSet<(ClusterMs, Arc<str>)>,
}

impl Pauses {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut pauses = Self::default();
        rows.scan_all().for_each(|keys::Paused(queue), end| {
            pauses.insert(queue, end);
        });
        pauses
    }

    /// Pauses a queue and returns whether anything changed.
    pub fn insert(&mut self, queue: Arc<str>, end: Option<ClusterMs>) -> bool {
        let before = self.ends.insert(queue.clone(), end);
        if let Some(Some(before)) = before {
            self.by_end.remove(&(before, queue.clone()));
        }
        self.by_end.extend(end.map(|end| (end, queue)));
        before != Some(end)
    }

    pub fn remove(&mut self, queue: &Arc<str>) -> bool {
        let Some(end) = self.ends.remove(queue) else { return false };
        if let Some(end) = end {
            self.by_end.remove(&(end, queue.clone()));
        }
        true
    }

    pub fn contains(&self, queue: &str) -> bool {
        self.ends.contains_key(queue)
    }

    /// Returns when this queue's pause expires.
    pub fn expires_at(&self, queue: &str) -> Option<ClusterMs> {
        self.ends.get(queue).copied().flatten()
    }

    /// Returns the paused queues, each with its expiry time, if any.
    pub fn all(&self) -> &BTreeMap<Arc<str>, Option<ClusterMs>> {
        &self.ends
    }

    /// Returns the first queue whose pause has expired.
    pub fn next_expired(&self, now: ClusterMs) -> Option<&Arc<str>> {
        self.by_end.first().filter(|(end, _)| *end <= now).map(|(_, name)| name)
    }

    pub fn next_deadline(&self) -> Option<ClusterMs> {
        self.by_end.first().map(|(end, _)| *end)
    }
}
