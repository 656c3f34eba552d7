//! Describes limit groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use raftq_types::{ids::WallMs, rate::Rate};

use crate::state::State;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitStatus {
    pub max: Option<u32>,
    pub rate: Option<Rate>,
    pub running: u32,
    /// The time until which a delay or the rate blocks the group.
    pub blocked_until: Option<WallMs>,
    /// Whether a value applies only until no live job names the group.
    pub is_removed: bool,
}

impl State {
    pub fn limit(&self, name: &str) -> LimitStatus {
        let running = self.indexes.running(name);
        let Some(group) = self.limits.get(name) else { return LimitStatus { running, ..LimitStatus::default() } };
        let blocked_until = group.blocked_until().map(|until| self.to_wall_time(until));
        LimitStatus { max: group.max, rate: group.rate, running, blocked_until, is_removed: group.is_removed() }
    }

    /// Returns the first `max` groups of [`Self::limits`] whose names sort after `after`.
    pub fn limits_after(&self, after: &str, max: usize) -> impl Iterator<Item = &Arc<str>> + use<'_> {
        let defined = self.limits.all().range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        let in_use = self.indexes.limits_in_use_after(after).take(max);
        defined.map(|(name, _)| name).take(max).chain(in_use).collect::<BTreeSet<_>>().into_iter().take(max)
    }

    /// Returns the limit groups that exist or are in use.
    pub fn limits(&self) -> BTreeMap<&Arc<str>, LimitStatus> {
        let names = self.indexes.limits_in_use().chain(self.limits.all().keys());
        names.map(|name| (name, self.limit(name))).collect()
    }
}
