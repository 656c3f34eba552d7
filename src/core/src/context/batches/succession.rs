//! Transfers a replaced job's batch memberships and waiting steps to the successor. Applies since feature level 13.
//!
//! The transfer happens when the replaced job fails or is canceled, not when the successor is submitted. Otherwise, a
//! steady stream of debounced submissions would keep a callback waiting although every job succeeds.

use raftq_types::{ids::JobId, job::Job, workflow::Child};

use crate::{
    context::ApplyContext,
    query::waiters::Waiters,
    rows::{
        Row,
        batches::{Membership, Standing},
    },
    state::workflows::ChildSlot,
};

/// The maximum length of a chain of replacements. A job with a longer chain is treated as having no successor.
const SUCCESSORS_MAX: usize = 64;

impl ApplyContext<'_> {
    /// Transfers a live job's memberships to the job's successor, if there is one.
    pub fn hand_over_batches(&mut self, id: JobId) {
        if let Some(successor) = self.live_job(id).and_then(|job| self.successor(job)) {
            let memberships = self.hand_over(id, self.batch_memberships(id), successor);
            self.set_memberships(id, &memberships);
        }
    }

    /// Transfers the counted memberships of job `id` to `successor`, and returns the updated memberships of job `id`.
    pub(super) fn hand_over(
        &mut self,
        id: JobId,
        mut memberships: Vec<Membership>,
        successor: JobId,
    ) -> Vec<Membership> {
        if memberships.is_empty() {
            return memberships;
        }
        let (spec, _) = self.spec(successor).expect("each job has a spec");
        for membership in memberships.iter_mut().filter(|it| it.is_counted()) {
            self.take_place(successor, &spec, membership.inherited_from(id));
            membership.standing = Standing::Dropped;
        }
        memberships
    }

    /// Makes a step wait for the successor of a child that has ended. Returns false if the step must receive the
    /// child's own outcome.
    pub(in crate::context) fn follow_successor(&mut self, slot: ChildSlot) -> bool {
        if !self.state.rules().successors_take_places {
            return false;
        }
        let (step, index) = slot;
        let successor =
            self.find_unchecked(self.state.waits.child(slot).id).and_then(|found| self.successor(found.job()));
        let Some(successor) = successor.filter(|successor| self.can_await(step.job, *successor)) else { return false };
        // Someone else submitted the successor, so it is neither canceled nor retried with the parent.
        let child = Child { id: successor, is_owned: false };
        self.state.waits.remove_child(&mut self.state.changes, slot);
        self.state.waits.add_child(&mut self.state.changes, slot, child);
        self.state.changes.put(step.child_key(index), Row::Child(child, None));
        if self.state.waits.outcome(successor).is_none() {
            self.report_to_parents(successor);
        }
        true
    }

    /// Returns the last job in the chain of replacements, or `None` if there is no successor or one was deleted.
    pub(super) fn successor(&self, job: &Job) -> Option<JobId> {
        let mut id = direct_successor(job).filter(|_| self.state.rules().successors_take_places)?;
        for _ in 0..SUCCESSORS_MAX {
            match direct_successor(self.find_unchecked(id)?.job()) {
                Some(next) => id = next,
                None => return Some(id),
            }
        }
        None
    }

    /// Returns whether the parent's submitter can see job `id`, and waiting for that job would not create a cycle.
    fn can_await(&mut self, parent: JobId, id: JobId) -> bool {
        let can_wait = self.state.dependencies.has_pending(id) || self.state.waits.of_job(id).next().is_some();
        if can_wait && Waiters::of(self.state, parent).jobs.contains(&id) {
            return false;
        }
        let submitter = self.spec(parent).and_then(|(spec, _)| spec.submitted_by.clone());
        self.with_permissions_of(submitter.as_deref(), |context| context.is_visible(id))
    }
}

/// A superseded job that has failed is not retried, unless it has steps, so its work also passes to the newer job.
fn direct_successor(job: &Job) -> Option<JobId> {
    let extras = job.extras();
    extras.replaced_by.or(extras.superseded_by.filter(|_| job.has_failed() && !job.has_steps()))
}
