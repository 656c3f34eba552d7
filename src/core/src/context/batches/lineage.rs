//! Stores the run and the keyed job that a job belongs to ([`crate::query::lineage`]), and lets the job follow that owner
//! in the batches that the two don't share. Applies since feature level 15.

use raftq_types::{
    ids::JobId,
    job::{Job, Origin, Spec},
    limits,
};

use super::{BatchQueries, Batches, DisplacedJob, Parent};
use crate::rows::{
    batches::{Batch, Lineage, Membership},
    workflow,
};

/// How many waiting callbacks are examined for each job that leaves a batch.
const CALLBACKS_EXAMINED_MAX: usize = 16;

impl Batches<'_, '_> {
    /// Returns the lineage of the job that is being submitted.
    pub(super) fn inherited_lineage(&mut self, origin: Option<Origin>) -> Lineage {
        let Some(sender) = self.context.sender(origin).filter(|_| self.rules.descendants_follow_parents) else {
            return Lineage::default();
        };
        if self.context.batch_scope.last_lineage.as_ref().is_none_or(|(last, _)| *last != sender) {
            self.context.batch_scope.last_lineage =
                Some((sender, self.context.state.lineage_of_children(self.rows, sender)));
        }
        let lineage = self.context.batch_scope.last_lineage.as_ref().map_or_default(|(_, lineage)| lineage.clone());

        // Any token can name a running job, and must not decide the outcome of a run that it cannot reach.
        let is_reachable = self.context.batch_scope.parent.is_some()
            || self.context.live_job(sender).is_some_and(|job| self.context.has_queue_access(&job.shape.queue));
        if is_reachable { lineage } else { Lineage { run: None, slot: None, ..lineage } }
    }

    /// Call this for every new job.
    pub(super) fn record_lineage(&mut self, id: JobId, origin: Option<Origin>) {
        if !self.rules.descendants_follow_parents
            || matches!(self.context.batch_scope.parent, Some(Parent::Continuing(_)))
        {
            return;
        }

        let lineage = match origin {
            Some(Origin::Rerun(original)) => {
                let original = self.context.changeable_job(original);
                original.map_or_default(|job| self.context.state.lineage(self.rows, job.first_of_chain()))
            }
            _ => self.inherited_lineage(origin),
        };

        if let Some(owner) = lineage.owner.as_ref().filter(|_| self.follows_owner(origin)) {
            self.mark_owned(owner.job, id);
        }
        if lineage != Lineage::default() {
            self.put_lineage(id, lineage);
        }
    }

    /// A rerun is found through its original, and a workflow stops the children of its steps itself.
    pub(super) fn follows_owner(&self, origin: Option<Origin>) -> bool {
        match (self.context.batch_scope.parent, origin) {
            (None, Some(Origin::RunningJob(sender))) => self.context.can_submit_for(sender),
            (parent, _) => matches!(parent, Some(Parent::Finishing(_) | Parent::Deferred(_))),
        }
    }

    /// Call this when a submission has found keyed job `id`. A backfill takes it over with its descendants, because a
    /// kept job does not submit them again.
    pub(super) fn move_to_run(&mut self, id: JobId, submitted: &Spec) {
        if submitted.revision.is_none() {
            return;
        }
        let Lineage { run: Some(run), slot, .. } = self.inherited_lineage(submitted.origin) else { return };
        let Some(first) = self.context.changeable_job(id).map(|job| job.first_of_chain()) else { return };

        let lineage = self.context.state.lineage(self.rows, first);
        if lineage.run.as_ref().is_none_or(|earlier| earlier.job < run.job) {
            self.put_lineage(first, Lineage { run: Some(run), slot, ..lineage });
            self.move_descendants_of(id);
        }
    }

    /// Lets a job leave its batches with its owner, or join the run that has taken its owner over.
    pub(super) fn follow_owner(&mut self, owner: JobId, child: JobId) -> Vec<DisplacedJob> {
        let first_of_owner = self.context.first_of_chain(owner).unwrap_or(owner);
        let is_abandoned = self.context.state.is_abandoned(self.rows, owner);
        if is_abandoned && let Some(id) = self.release_share(first_of_owner, child) {
            let spec = self.context.spec(id).expect("each job has a spec");
            return self.leave_with_owner(owner, id, &spec);
        }

        let Some(id) = self.current_descendant(owner, child) else { return Vec::new() };
        let (Some(first), Some(spec)) = (self.context.first_of_chain(id), self.context.spec(id)) else {
            return Vec::new();
        };

        // The job's successor can belong to the owner's successor.
        let lineage = self.context.state.lineage(self.rows, first);
        if lineage.sharing.is_none() && lineage.owner.as_ref().is_none_or(|stored| stored.job != first_of_owner) {
            return Vec::new();
        }

        // Anyone can rely on a job that has a unique key without a revision.
        if is_abandoned {
            let is_shared = lineage.sharing.is_some() || (spec.unique.is_some() && spec.revision.is_none());
            return if is_shared { Vec::new() } else { self.leave_with_owner(owner, id, &spec) };
        }

        let Lineage { run, slot, .. } = self.context.state.lineage(self.rows, first_of_owner);
        if run.as_ref().map(|run| run.job) > lineage.run.as_ref().map(|run| run.job) {
            let lineage = Lineage { run, slot, ..lineage };
            self.join_repeating_run(id, &spec, &lineage);
            self.put_lineage(first, lineage);
            self.move_descendants_of(id);
        }
        Vec::new()
    }

    fn leave_with_owner(&mut self, owner: JobId, id: JobId, spec: &Spec) -> Vec<DisplacedJob> {
        let is_pruned = self
            .context
            .first_of_chain(owner)
            .is_some_and(|first| self.context.state.lineage(self.rows, first).is_pruned);
        let owner_memberships = self.places_of(owner);
        let is_live = self.context.live_job(id).is_some();

        let mut displaced = vec![DisplacedJob::Descendant(id)];
        for membership in self.places_of(id) {
            // As with a replaced row, an earlier batch keeps its finished jobs.
            if !membership.is_counted() || (!is_live && self.batch(membership.batch).is_replaced) {
                continue;
            }
            self.give_up_place(id, membership, None);

            // In the owner's own batches, its successor holds the callbacks back.
            if is_pruned || owner_memberships.iter().all(|other| other.batch != membership.batch) {
                displaced.extend(self.keyed_callbacks(membership, id, spec).into_iter().map(DisplacedJob::Callback));
            }
        }
        displaced
    }

    /// Returns the keyed jobs of the same user that wait for this member. Their script submits them again.
    fn keyed_callbacks(&self, membership: Membership, id: JobId, member: &Spec) -> Vec<JobId> {
        let later = JobId(membership.rank(id).0 + 1)..=JobId(u64::MAX);
        let waiting = self.index().callbacks(membership.batch, later).take(CALLBACKS_EXAMINED_MAX);
        let is_keyed = |callback: &JobId| {
            self.context
                .spec(*callback)
                .is_some_and(|spec| spec.revision.is_some() && spec.submitted_by == member.submitted_by)
        };
        waiting.map(|(callback, _)| callback).filter(is_keyed).collect()
    }

    fn join_repeating_run(&mut self, id: JobId, spec: &Spec, lineage: &Lineage) {
        let Some(run) = &lineage.run else { return };
        for membership in self.places_of(id) {
            let has_room = self.index().memberships(id).len() < limits::INHERITED_BATCHES_MAX;
            if membership.is_counted() && has_room && self.is_repeated_by(membership.batch, run) {
                let Batch { group, owner, .. } = self.batch(membership.batch);
                let batch = self.open_run_batch(run, &group, &owner);
                self.take_place(id, spec, Membership { batch, ..membership });
            }
        }
    }

    pub(super) fn mark_owned(&mut self, owner: JobId, id: JobId) {
        if self.context.find_unchecked(owner).is_none() {
            return;
        }
        self.context.state.changes.mark(workflow::owned_key(owner, id));

        let latest = self.context.follow_continuations(owner);
        if self.context.state.is_abandoned(self.rows, latest) {
            self.move_late_descendant(latest, id);
        }
    }

    pub(super) fn put_lineage(&mut self, id: JobId, lineage: Lineage) {
        self.context.state.changes.put(workflow::lineage_key(id), Box::new(lineage));
        self.context.batch_scope.last_lineage.take_if(|(sender, _)| *sender >= id);

        // Retention deletes a plain job without looking for such rows.
        self.context.list_as_not_plain(id);
    }
}

impl BatchQueries<'_, '_> {
    /// Returns whether the submitter must repeat a job because a backfill has pruned it, or its owners are gone.
    pub fn is_outdated_for(&self, job: &Job, origin: Option<Origin>) -> bool {
        let Some(sender) =
            self.context.sender(origin).filter(|_| self.context.state.rules().descendants_follow_parents)
        else {
            return false;
        };

        let submitter = self.context.state.lineage_of_children(self.context.rows, sender);
        self.context.state.lineage(self.context.rows, job.first_of_chain()).is_outdated_for(&submitter)
    }
}
