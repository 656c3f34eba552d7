//! Updates the scheduling state of tenants and limit groups whose live jobs have changed.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{ids::JobId, limits};

use crate::{
    rows::LimitGroup,
    state::{State, turns::tenant_of},
};

/// Bounds the work of one eviction.
const EVICTION_CANDIDATES_MAX: usize = 4;

impl State {
    /// Completes a request. Cleanup waits until now because a job briefly has no shape while it is edited.
    pub(crate) fn finish_request(&mut self) {
        self.dependencies.batches.store_work(&mut self.changes);
        self.refresh_ready();

        for shape in self.shared.shapes.take_released() {
            if self.turns.is_fair(&shape.queue) && self.shared.shapes.count_with_tenant(&tenant_of(&shape)) == 0 {
                self.turns.remove(&mut self.changes, tenant_of(&shape));
            }
            for limit in &shape.limits {
                if self.shared.shapes.tenants_in(&shape.queue, limit).next().is_none() {
                    self.turns.unshare_limit(&mut self.changes, &shape.queue, limit);
                }
                self.complete_limit_removal(limit);
                self.evict_limit_if_unused(limit);
            }
        }

        self.record_shared_limits();
        self.refresh_ready();
    }

    /// Call this when a limit group may have become unused. If there are too many implicit groups to retain, removes an
    /// unused one. The next job that declares that group recreates it.
    pub(crate) fn evict_limit_if_unused(&mut self, name: &Arc<str>) {
        let is_full = self.rules().unbounded_classes && self.limits.implicit_count() > limits::LIMIT_GROUPS_MAX;
        if !is_full || !self.is_unused_limit(name) {
            return;
        }

        let mut evicted = name.clone();
        if self.rules().tables_favor_new_entries {
            self.record_limit_use(name);
            evicted = self.find_old_unused_limit().unwrap_or(evicted);
        }
        self.edit_limit(&evicted, |group| *group = LimitGroup::default());
    }

    /// Moves the groups that are still in use to the end of the order, so that the next search gets further.
    fn find_old_unused_limit(&mut self) -> Option<Arc<str>> {
        for _ in 0..EVICTION_CANDIDATES_MAX {
            let oldest = self.limits.least_recently_used()?.clone();
            if self.is_unused_limit(&oldest) {
                return Some(oldest);
            }
            self.record_limit_use(&oldest);
        }
        None
    }

    /// Returns whether the group is implicit, and has neither live jobs nor recent claims.
    fn is_unused_limit(&self, name: &Arc<str>) -> bool {
        let is_idle = self.limits.get(name).is_some_and(|group| group.is_implicit && group.deadline().is_none());
        is_idle && self.shared.shapes.count_with_limit(name) == 0
    }

    /// Records the limit groups that a second tenant of a fair queue has begun to use, which changes the profiles of
    /// their jobs.
    fn record_shared_limits(&mut self) {
        let mut moved: BTreeSet<JobId> = BTreeSet::new();
        for shape in self.shared.shapes.take_sharing() {
            let applies = self.rules().turns_per_resource && self.turns.is_fair(&shape.queue);
            for limit in shape.limits.iter().filter(|_| applies) {
                if self.shared.shapes.tenants_in(&shape.queue, limit).nth(1).is_some()
                    && self.turns.share_limit(&mut self.changes, &shape.queue, limit)
                {
                    let sets = &self.ready.limit_sets;
                    moved.extend(sets.sets_with(limit).flat_map(|set| sets.heads(set)).map(|head| head.id));
                }
            }
        }
        self.repark(moved);
    }
}
