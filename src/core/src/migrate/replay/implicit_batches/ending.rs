//! Decides when a batch is over, and what the next batch does to it.

use std::sync::Arc;

use raftq_types::{
    ids::{JobId, WallMs},
    job::{Job, Spec},
};

use crate::{
    context::batches::{Arrival, Batches},
    migrate::replay::group_totals::GROUP_IDLE_MS,
    rows::{
        batches::{Batch, BatchId, BatchRole, Membership, SHARED_OWNER},
        keys,
    },
    state::batches::Activity,
};

impl Batch {
    pub(super) fn is_idle(&self, now: WallMs) -> bool {
        now.0.saturating_sub(self.last_finished_at.0) >= GROUP_IDLE_MS
    }
}

impl Batches<'_, '_> {
    /// A batch that a user has reset is still over at later levels.
    pub(in crate::context::batches) fn is_over(&self, batch: &Batch, arrival: Arrival) -> bool {
        let has_ended = if self.rules.explicit_batches {
            batch.is_reset && arrival == Arrival::Work
        } else {
            (batch.has_ended && arrival == Arrival::Work) || batch.is_idle(self.context.wall())
        };
        let is_in_run = self.context.batch_scope.run_batches.get(&batch.group) == Some(&batch.id);
        has_ended && !is_in_run && !self.index().is_live(batch.id)
    }

    pub(in crate::context::batches) fn reset_batches(&mut self, group: &Arc<str>) -> bool {
        let mut batches = self.context.state.current_batches(self.rows, group);
        batches.retain(|batch| self.queries().can_change_batch(batch));
        let has_batch = !batches.is_empty();
        batches.into_iter().for_each(|batch| self.save_batch(Batch { has_ended: true, is_reset: true, ..batch }));
        has_batch
    }

    pub(in crate::context::batches) fn start_batch_after_others(
        &mut self,
        first_member: JobId,
        group: &Arc<str>,
        owner: &Arc<str>,
    ) -> Batch {
        let previous = self.retire_batches(group, owner);

        let batch = self.new_batch(first_member, group, owner);
        if let Some(previous) = previous {
            self.note_abandoned_batch(previous, batch.id);
        }
        self.context.state.changes.put(keys::CurrentBatch(group.clone(), owner.clone()), batch.id);
        batch
    }

    /// Makes way for a new batch of the owner, which also hides the batches of other users that are over. Returns the
    /// owner's previous batch.
    pub(in crate::context::batches) fn retire_batches(
        &mut self,
        group: &Arc<str>,
        owner: &Arc<str>,
    ) -> Option<BatchId> {
        let mut previous = None;
        for batch in self.context.state.current_batches(self.rows, group) {
            let id = batch.id;
            let is_replaced = batch.owner == *owner;
            previous = previous.or(is_replaced.then_some(id));
            if is_replaced || (!batch.is_outdated && self.is_over(&batch, Arrival::Work)) {
                self.save_batch(Batch { is_outdated: true, is_replaced, ..batch });
                self.discard_next_batch(id);
                self.schedule_expiry(id);
            }
        }
        previous
    }

    /// Ends the batches whose entire outcome has reached a callback. The callback of a mere observer ends nothing,
    /// because the owner's later callbacks would miss the failures.
    pub(in crate::context::batches) fn end_by_callback(
        &mut self,
        batches: &[BatchId],
        callback: JobId,
        user: Option<&str>,
    ) {
        for id in batches {
            let batch = self.batch(*id);
            let may_end = *batch.owner == *SHARED_OWNER
                || user.is_none_or(|user| self.context.state.may_change_batch(self.rows, user, Some(callback), &batch));
            if may_end && !batch.has_ended && batch.last_member < Some(callback) {
                self.save_batch(Batch { has_ended: true, ..batch });
            }
        }
    }

    /// Returns whether job `id` is about to process a run's batch that a new callback would not receive. After a
    /// failure, the job would wait indefinitely, so a script that repeats the work must be able to replace it.
    pub(in crate::context::batches) fn serves_earlier_run(&self, id: JobId) -> bool {
        if self.context.live_job(id).is_none_or(Job::awaits_retry)
            || self.context.state.lineage(self.rows, id).run.is_none()
        {
            return false;
        }

        self.context.state.bindings(self.rows, id).into_iter().any(|(_, batch)| {
            self.context.state.run_of(self.rows, batch).is_some()
                && self.batch(batch).is_replaced
                && self.index().first_rank(batch, Activity::Failed).is_none()
        })
    }

    pub(in crate::context::batches) fn is_current_batch_of_schedule(
        &self,
        group: &Arc<str>,
        owner: &Arc<str>,
        schedule: &Arc<str>,
    ) -> bool {
        let run = self
            .queries()
            .current_batch(group, owner)
            .and_then(|batch| self.context.read(keys::DeclaredBatch(batch.id))?);
        run.is_some_and(|run| run.schedule == *schedule)
    }

    /// Returns the role of an existing job that is no callback. `others` are its memberships in other batches.
    pub(in crate::context::batches) fn role_among_users(
        &self,
        spec: &Spec,
        group: &Arc<str>,
        owner: &Arc<str>,
        others: &[Membership],
    ) -> BatchRole {
        let is_member_of = |batch: &Batch| {
            // Two batches of one owner are never counted together.
            let is_same_owner = self.rules.lists_own_batches && batch.owner == *owner;
            !is_same_owner
                && others.iter().any(|membership| membership.batch == batch.id && membership.role == BatchRole::Member)
        };
        if spec.groups.contains(group) && !self.context.state.current_batches(self.rows, group).iter().any(is_member_of)
        {
            BatchRole::Member
        } else {
            BatchRole::Guest
        }
    }

    /// Returns a batch that a job rejoins, which other users can then see again.
    pub(in crate::context::batches) fn reactivate_batch(&mut self, id: BatchId) -> Batch {
        let mut batch = self.batch(id);
        if batch.is_outdated {
            batch.is_outdated = false;
            self.save_batch(batch.clone());
        }
        batch
    }
}
