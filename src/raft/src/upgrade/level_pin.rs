//! Pinning of the feature level. An operator pins the level on a node before an upgrade, and rollback remains possible
//! until the level is unpinned (docs/operations/upgrades.md, Upgrade).

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use raftq_types::feature_level::FeatureLevel;

/// The highest feature level that this node allows its cluster to use, if it sets a limit. Clones share the value,
/// which can change at runtime.
#[derive(Clone, Debug, Default)]
pub struct LevelLimit(Arc<AtomicU32>);

/// Represents the absence of a limit. Valid levels start at 1.
const NONE: u32 = 0;

impl LevelLimit {
    pub fn set(&self, max: Option<FeatureLevel>) {
        self.0.store(max.map_or(NONE, |level| level.0), Ordering::Relaxed);
    }

    pub fn get(&self) -> Option<FeatureLevel> {
        Some(FeatureLevel(self.0.load(Ordering::Relaxed))).filter(|level| level.0 != NONE)
    }
}

/// The nodes that pin the feature level, as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LevelPin {
    /// The newest level that these nodes allow.
    pub max: FeatureLevel,
    pub nodes: Vec<u64>,
    /// The newest level that every member supports. `None` if a member has not reported its level, or if this node is
    /// not the leader.
    pub possible: Option<FeatureLevel>,
}

impl LevelPin {
    /// The level that would be active without the pin, if it is higher than the active level.
    pub fn unpinned_level(&self, in_force: FeatureLevel) -> Option<FeatureLevel> {
        self.possible.filter(|possible| *possible > in_force)
    }
}
