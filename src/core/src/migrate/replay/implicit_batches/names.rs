//! Decides which users' batches a group's name means.

use std::sync::Arc;

use crate::{
    rows::{
        RowReader,
        batches::{Batch, SHARED_OWNER},
    },
    state::State,
};

impl State {
    /// Returns the user's own batch, and the batches of the users who may change its jobs. For a user without members,
    /// returns the batches of all users, so that hiding members never satisfies a dependency.
    pub(crate) fn recent_batches_for(&self, rows: &dyn RowReader, group: &Arc<str>, user: Option<&str>) -> Vec<Batch> {
        let mut batches = self.current_batches(rows, group);
        let owner = self.batch_owner(user);
        let has_members = |batch: &&Batch| batch.last_member.is_some() && !self.is_hidden_from_owner(batch);
        let own = batches.iter().filter(has_members).find(|batch| owner != SHARED_OWNER && *batch.owner == *owner);
        match own.cloned() {
            Some(own) => batches.retain(|batch| {
                batch.id == own.id
                    || (!batch.is_outdated && self.may_change_batch(rows, &batch.owner, batch.last_member, &own))
            }),
            None => batches.retain(|batch| !batch.is_outdated),
        }
        batches
    }

    /// Before feature level 15, an outdated batch stopped being its owner's after some idle hours, and the group's name
    /// then meant the batch of another user.
    fn is_hidden_from_owner(&self, batch: &Batch) -> bool {
        !self.rules().ids_name_current_jobs && batch.is_outdated && batch.is_idle(self.position().clocks.wall)
    }
}
