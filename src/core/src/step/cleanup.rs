//! Drops the scheduling state of tenants and limit groups that no longer have live jobs.

use std::sync::Arc;

use raftq_types::limits;

use crate::{
    rows::LimitGroup,
    state::{State, turns::tenant_of},
};

impl State {
    /// Completes a request. Cleanup waits until now because a job briefly has no shape while it is edited.
    pub(crate) fn finish_request(&mut self) {
        self.dependencies.batches.store_work(&mut self.changes);
        self.refresh_ready();
        for shape in self.shared.shapes.take_released() {
            if self.turns.is_fair(&shape.queue) && !self.shared.shapes.has_tenant(&tenant_of(&shape)) {
                self.turns.remove(&mut self.changes, tenant_of(&shape));
            }
            shape.limits.iter().for_each(|limit| self.evict_limit_if_unused(limit));
        }
        self.refresh_ready();
    }

    /// Removes an implicit limit group that has no live jobs and no recent claims, if there are too many to retain.
    /// The next job that declares the group recreates it.
    pub(crate) fn evict_limit_if_unused(&mut self, name: &Arc<str>) {
        let is_idle = |group: &LimitGroup| group.is_implicit && group.deadline().is_none();
        if self.rules().unbounded_classes
            && self.limits.implicit_count() > limits::LIMIT_GROUPS_MAX
            && self.limits.get(name).is_some_and(is_idle)
            && !self.shared.shapes.uses_limit(name)
        {
            self.edit_limit(name, |group| *group = LimitGroup::default());
        }
    }
}
