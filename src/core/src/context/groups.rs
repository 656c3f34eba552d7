//! Maintains the live members of groups, for dependencies without a status. [`super::batches`] tracks their outcomes.

use std::sync::Arc;

use raftq_types::ids::JobId;

use crate::context::ApplyContext;

impl ApplyContext<'_> {
    /// Adds a job that is live, or is about to become live, to these groups.
    pub fn join_groups<'n>(&mut self, id: JobId, groups: impl IntoIterator<Item = &'n Arc<str>>) {
        let mut groups = groups.into_iter().peekable();
        if self.state.rules().group_dependencies && groups.peek().is_some() {
            self.regroup(id, |context| context.state.dependencies.groups.join(id, groups));
        }
    }

    pub fn leave_groups(&mut self, id: JobId) {
        self.regroup(id, |context| context.state.dependencies.groups.leave(id));
    }

    fn regroup(&mut self, id: JobId, change: impl FnOnce(&mut Self)) {
        if let Some(job) = self.state.live.get(&id) {
            self.state.dependencies.groups.uncount(job);
        }
        change(self);
        if let Some(job) = self.state.live.get(&id) {
            self.state.dependencies.groups.count(job);
        }
    }
}
