//! Paused queues.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::ids::ClusterMs;

use crate::rows::{Row, RowKey, Rows, load};

/// The name under which a pause of all queues is stored. No queue has this name.
pub const ALL: &str = "";

/// Paused queues. The empty name stands for all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pauses {
    /// Each with its end, if it ends by itself.
    ends: BTreeMap<Arc<str>, Option<ClusterMs>>,
    by_end: BTreeSet<(ClusterMs, Arc<str>)>,
}

impl Pauses {
    pub fn load(rows: &dyn Rows) -> Self {
        let mut pauses = Self::default();
        load!(
            rows,
            RowKey::Paused(ALL.into()),
            RowKey::Paused(queue), Row::PausedUntil(end) => pauses.insert(queue, Some(end)),
            RowKey::Paused(queue), _ => pauses.insert(queue, None),
        );
        pauses
    }

    /// Whether this changes anything.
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

    /// When the pause of this queue ends by itself.
    pub fn end(&self, queue: &str) -> Option<ClusterMs> {
        self.ends.get(queue).copied().flatten()
    }

    /// The paused queues, each with the end of its pause, if it ends by itself.
    pub fn known(&self) -> &BTreeMap<Arc<str>, Option<ClusterMs>> {
        &self.ends
    }

    /// The first pause whose time is over.
    pub fn over(&self, now: ClusterMs) -> Option<&Arc<str>> {
        self.by_end.first().filter(|(end, _)| *end <= now).map(|(_, name)| name)
    }

    pub fn next_end(&self) -> Option<ClusterMs> {
        self.by_end.first().map(|(end, _)| *end)
    }
}
