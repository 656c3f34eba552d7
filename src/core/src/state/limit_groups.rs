//! The limit groups, and how many more jobs each of them admits.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{ids::ClusterMs, rate::RateWindow};

use crate::{
    rows::{LimitGroup, LimitSource, RowReader, TypedRows, keys},
    state::State,
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitTable {
    groups: BTreeMap<Arc<str>, LimitGroup>,
    /// The implicit groups in the order of their eviction, each with its entry of `used_at`, or else 0.
    implicit: BTreeSet<(u64, Arc<str>)>,
    /// See [`keys::LimitUsedAt`]. A table that has never been full has no entries.
    used_at: BTreeMap<Arc<str>, u64>,
    /// When a tick must expire the delay or the recent claims of each group.
    deadlines: BTreeSet<(ClusterMs, Arc<str>)>,
}

impl LimitGroup {
    /// Returns whether the group has a concurrency limit or a rate. Otherwise, the group exists only for its delay.
    pub fn is_defined(&self) -> bool {
        self.max.is_some() || self.rate.is_some()
    }

    /// Returns whether a value applies only until no live job names the group.
    pub fn is_removed(&self) -> bool {
        self.sources.max == LimitSource::Removed || self.sources.rate == LimitSource::Removed
    }

    /// Returns the group without its removed values.
    pub(crate) fn without_removed(&self) -> Self {
        let mut group = self.clone();
        if self.sources.max == LimitSource::Removed {
            (group.max, group.sources.max) = (None, LimitSource::Jobs);
        }
        if self.sources.rate == LimitSource::Removed {
            (group.rate, group.sources.rate, group.window) = (None, LimitSource::Jobs, RateWindow::default());
        }
        group.is_implicit |= !group.is_defined();
        group
    }

    /// Returns how many more claims the delay and the rate allow, or `None` if neither applies.
    pub fn remaining_claims(&self) -> Option<u32> {
        if self.delayed_until.is_some() { Some(0) } else { self.rate.map(|rate| self.window.remaining(rate)) }
    }

    /// Returns the time until which the delay or the rate blocks the group.
    pub fn blocked_until(&self) -> Option<ClusterMs> {
        let exhausted = self.rate.filter(|rate| self.window.remaining(*rate) == 0);
        self.delayed_until.max(exhausted.and_then(|rate| self.window.first_expiry(rate)))
    }

    pub fn deadline(&self) -> Option<ClusterMs> {
        self.blocked_until().or_else(|| self.window.last_expiry(self.rate?))
    }

    pub fn expire(&mut self, now: ClusterMs) {
        self.delayed_until.take_if(|until| *until <= now);
        if let Some(rate) = self.rate {
            self.window.expire(rate, now);
        }
    }
}

impl LimitTable {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut table = Self::default();
        rows.scan_all().for_each(|keys::LimitUsedAt(name), index| {
            table.used_at.insert(name, index);
        });
        rows.scan_all().for_each(|keys::Limit(name), group| table.insert(name, group));
        table
    }

    pub fn all(&self) -> &BTreeMap<Arc<str>, LimitGroup> {
        &self.groups
    }

    pub fn get(&self, name: &str) -> Option<&LimitGroup> {
        self.groups.get(name)
    }

    pub fn implicit_count(&self) -> usize {
        self.implicit.len()
    }

    pub fn least_recently_used(&self) -> Option<&Arc<str>> {
        self.implicit.first().map(|(_, name)| name)
    }

    pub fn explicit_count(&self) -> usize {
        self.groups.len() - self.implicit.len()
    }

    pub fn first_deadline(&self) -> Option<&(ClusterMs, Arc<str>)> {
        self.deadlines.first()
    }

    fn insert(&mut self, name: Arc<str>, group: LimitGroup) {
        if group.is_implicit {
            self.implicit.insert(self.eviction_rank(&name));
        }
        self.deadlines.extend(group.deadline().map(|deadline| (deadline, name.clone())));
        self.groups.insert(name, group);
    }

    fn remove(&mut self, name: &Arc<str>) -> Option<LimitGroup> {
        let group = self.groups.remove(name)?;
        self.implicit.remove(&self.eviction_rank(name));
        if let Some(deadline) = group.deadline() {
            self.deadlines.remove(&(deadline, name.clone()));
        }
        Some(group)
    }

    fn eviction_rank(&self, name: &Arc<str>) -> (u64, Arc<str>) {
        (self.used_at.get(name).copied().unwrap_or(0), name.clone())
    }
}

impl State {
    /// Changes and stores a limit group. A missing group starts without limits, and a group without limits is removed.
    pub(crate) fn edit_limit(&mut self, name: &Arc<str>, edit: impl FnOnce(&mut LimitGroup)) {
        let before = self.limits.remove(name);
        let mut group = before.clone().unwrap_or_default();
        edit(&mut group);
        if !self.rules().jobs_keep_their_limits || !group.is_defined() {
            group.sources = group.implied_sources();
        }

        let after = (group.is_defined() || group.delayed_until.is_some()).then_some(group);
        if after != before {
            self.changes.set(keys::Limit(name.clone()), after.clone());
            self.indexes.mark_limit_changed(name);
        }

        if let Some(group) = after {
            self.limits.insert(name.clone(), group);
        } else if self.limits.used_at.remove(name).is_some() {
            self.changes.delete(keys::LimitUsedAt(name.clone()));
        }
    }

    /// Drops the removed values of a limit group, unless a live job names the group.
    pub(crate) fn complete_limit_removal(&mut self, name: &Arc<str>) {
        if self.limits.get(name).is_some_and(LimitGroup::is_removed) && !self.has_jobs_with_limit(name) {
            self.edit_limit(name, |group| *group = group.without_removed());
        }
    }

    pub(crate) fn has_jobs_with_limit(&self, name: &str) -> bool {
        self.shared.shapes.count_with_limit(name) > 0
    }

    /// Makes a limit group the last that is evicted.
    pub(crate) fn record_limit_use(&mut self, name: &Arc<str>) {
        let Some(group) = self.limits.remove(name) else { return };
        let index = self.counters.position.index.0;

        self.limits.used_at.insert(name.clone(), index);
        self.changes.put(keys::LimitUsedAt(name.clone()), index);
        self.limits.insert(name.clone(), group);
    }

    /// Returns how many more jobs of a limit group can be claimed now, or `None` if the group has no limit.
    pub fn free_limit_slots(&self, limit: &str) -> Option<u32> {
        let group = self.limits.get(limit)?;
        let by_concurrency = group.max.map(|max| max.saturating_sub(self.indexes.running(limit)));
        by_concurrency.into_iter().chain(group.remaining_claims()).min()
    }

    pub(crate) fn is_limit_closed(&self, limit: &str) -> bool {
        self.free_limit_slots(limit) == Some(0)
    }
}
