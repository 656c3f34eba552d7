//! Starts the batches that a request or a run of a schedule declares. Applies since feature level 13.
//!
//! A run has one batch in each group to which it submits. The batch is stored under the ID of the run's job, so a retry
//! of that job continues it, and runs that overlap do not mix. The batch belongs to the user whose token the run uses,
//! so naming a run needs no permission: it affects only the user's own batches. The run's outcome is an exception
//! ([`crate::context::ApplyContext::count_run_batch`]).
//!
//! Since feature level 15, the run's other jobs are in one more batch, which no group names.

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{Origin, Spec, dependency::group_dependencies},
    limits,
};

use super::{BatchQueries, Batches, Parent};
use crate::rows::{
    batches::{Batch, BatchId, BatchRole, Membership, NO_GROUP, ScheduleRun},
    keys,
};

impl Batches<'_, '_> {
    /// Starts a batch for the run of `sender`, or else for the request's user. With `only_for_run`, a user keeps an
    /// existing batch.
    pub fn start(&mut self, group: &Arc<str>, sender: Option<JobId>, only_for_run: bool) {
        let owner = self.requesting_owner();
        if !self.declare_run_batch(group, &owner, sender) && (!only_for_run || self.lacks_batch(group, &owner)) {
            self.start_declared_batch(group, &owner, None);
        }
    }

    fn lacks_batch(&self, group: &Arc<str>, owner: &str) -> bool {
        self.rules.groups_must_exist
            && self.context.state.batch_by_hand(self.rows, group, owner).is_none_or(|batch| batch.is_reset)
            && self.context.state.group_totals(self.rows, group).is_none()
    }

    /// Gives a run its batch in the group, unless it has one. Returns false if `sender` is not a run of a schedule.
    fn declare_run_batch(&mut self, group: &Arc<str>, owner: &Arc<str>, sender: Option<JobId>) -> bool {
        let Some(sender) = sender else { return false };
        let Some(run) = self.sending_run(Some(Origin::RunningJob(sender))) else { return false };
        // In a group to which the run's own job belongs, the run's submissions join the batch of that job.
        let is_member =
            self.index().memberships(sender).iter().any(|membership| self.batch(membership.batch).group == *group);
        if !(is_member && self.context.can_submit_for(sender)) {
            self.open_run_batch(&run, group, owner);
        }
        true
    }

    /// If job `id` is a run's job or a run submits it, makes the run's batches the current batches until [`Self::leave_run`].
    pub(super) fn enter_run(&mut self, id: JobId, spec: &Spec, origin: Option<Origin>) {
        self.leave_run();
        if spec.groups.is_empty() {
            return;
        }
        let is_explicit = self.rules.explicit_batches;
        let own_run = spec.schedule.clone().filter(|_| is_explicit && origin.is_none());
        let own_run = own_run.map(|schedule| ScheduleRun { job: id, schedule });
        let Some(run) = self.sending_run(origin).or(own_run) else { return };
        let owner = self.queries().owner_of(spec);

        // In a group to which the run's own job belongs, the new job is a descendant of that job.
        let inherited = self.inherited_groups(spec, origin);
        for group in spec.groups.iter().filter(|group| !inherited.contains(group)) {
            let batch = self.open_run_batch(&run, group, &owner);
            self.context.batch_scope.run_batches.insert(group.clone(), batch);
        }
        for group in spec.groups.iter().filter(|group| inherited.contains(group)) {
            self.enter_run_batch(run.job, group, &owner);
        }
    }

    pub(super) fn enter_run_batch(&mut self, job: JobId, group: &Arc<str>, owner: &Arc<str>) {
        if self.rules.explicit_batches
            && let Some(batch) = self.context.state.run_batch(self.rows, job, group, owner)
        {
            self.context.batch_scope.run_batches.insert(group.clone(), batch.id);
        }
    }

    pub(super) fn leave_run(&mut self) {
        self.context.batch_scope.run_batches.clear();
    }

    /// Returns the place through which a run counts a job, unless [`Self::enter_run`] has found a batch for that job.
    pub(super) fn place_in_run(&mut self, spec: &Spec, origin: Option<Origin>) -> Option<Membership> {
        // These count through the run's own job.
        let is_part_of_job = matches!(self.context.batch_scope.parent, Some(Parent::Step(_) | Parent::Continuing(_)));
        if !self.rules.runs_own_jobs || is_part_of_job || !self.context.batch_scope.run_batches.is_empty() {
            return None;
        }

        let run = self.sending_run(origin)?;
        let is_of_run =
            |membership: &Membership| self.context.state.run_of(self.rows, membership.batch).as_ref() == Some(&run);
        if self.queries().inherit_from_parent(spec, origin).iter().any(is_of_run) {
            return None;
        }

        let owner = self.queries().owner_of(spec);
        Some(Membership::new(self.open_run_batch(&run, &NO_GROUP.into(), &owner), BatchRole::Guest))
    }

    /// Like [`Self::place_in_run`], for a live job that the unique key of a submitted spec has found.
    pub(super) fn count_in_run(&mut self, id: JobId, submitted: &Spec) {
        // A job that every run finds must keep room for the batches of groups.
        let has_room = || self.index().memberships(id).len() < limits::INHERITED_BATCHES_MAX / 2;
        if !self.rules.runs_own_jobs || self.context.live_job(id).is_none() || !has_room() {
            return;
        }

        self.enter_run(id, submitted, submitted.origin);
        if let Some(membership) = self.place_in_run(submitted, submitted.origin) {
            let spec = self.context.spec(id).expect("a live job has a spec");
            self.take_place(id, &spec, membership);
        }
        self.leave_run();
    }

    /// Returns whether job `id` belongs only to the runs of other scheduled times than this spec's. For a spec from
    /// outside a run, returns whether the job belongs to any run.
    pub fn is_of_other_run(&mut self, id: JobId, submitted: &Spec) -> bool {
        if !self.rules.runs_own_jobs {
            return false;
        }
        let Some(run) = self.sending_run(submitted.origin) else {
            return if self.rules.explicit_batches {
                self.context
                    .first_of_chain(id)
                    .is_some_and(|first| self.context.state.lineage(self.rows, first).run.is_some())
            } else {
                self.serves_earlier_run(id)
            };
        };

        let memberships = self.places_of(id).into_iter();
        let runs: Vec<_> = memberships
            .filter_map(|membership| {
                Some((membership.batch, self.context.read(keys::DeclaredBatch(membership.batch))??))
            })
            .collect();
        !runs.is_empty() && runs.iter().all(|(batch, other)| *other != run && !self.is_repeated_by(*batch, &run))
    }

    /// Binds a run's callback to the run's batches. If the run has submitted nothing to a group that the schedule fills,
    /// its batch is empty, because the callback would otherwise receive the previous run's results.
    pub(super) fn bind_to_run(&mut self, id: JobId, spec: &Spec, origin: Option<Origin>) {
        if !spec.names_a_group() {
            return;
        }
        let Some(run) = self.sending_run(origin) else { return };

        let owner = self.queries().owner_of(spec);
        let mut bindings: Vec<(Arc<str>, BatchId)> = Vec::new();
        for (_, group) in group_dependencies(spec) {
            let is_own = self.context.state.run_batch(self.rows, run.job, &group, &owner).is_some()
                || if self.rules.explicit_batches {
                    self.context.state.is_filled_by(self.rows, &group, &owner, &run.schedule)
                } else {
                    self.is_current_batch_of_schedule(&group, &owner, &run.schedule)
                };
            if is_own && bindings.iter().all(|(bound, _)| *bound != group) {
                let batch = self.open_run_batch(&run, &group, &owner);
                bindings.push((group, batch));
            }
        }
        self.bind_to(id, bindings);
    }

    /// Deletes the rows that record who started a batch.
    pub(super) fn forget_declaration(&mut self, batch: &Batch) {
        if !self.rules.runs_own_batches {
            return;
        }
        let Some(run) = self.context.read(keys::DeclaredBatch(batch.id)) else { return };
        self.context.state.changes.delete(keys::DeclaredBatch(batch.id));
        if let Some(run) = run {
            self.context.state.changes.delete(keys::RunBatch(run.job, batch.group.clone(), batch.owner.clone()));
        }
    }

    pub(super) fn open_run_batch(&mut self, run: &ScheduleRun, group: &Arc<str>, owner: &Arc<str>) -> BatchId {
        if let Some(batch) = self.context.state.run_batch(self.rows, run.job, group, owner) {
            return batch.id;
        }
        let batch = self.start_declared_batch(group, owner, Some(run.clone()));
        self.context.state.changes.put(keys::RunBatch(run.job, group.clone(), owner.clone()), batch);
        self.context.count_run_batch(run.job, batch);
        batch
    }

    fn start_declared_batch(&mut self, group: &Arc<str>, owner: &Arc<str>, run: Option<ScheduleRun>) -> BatchId {
        let last_job = self.context.state.counters.last_job;
        let batch = if **group == *NO_GROUP {
            Batch { is_replaced: true, ..self.new_batch(last_job, group, owner) }
        } else {
            self.adopt_legacy_totals(group);

            // A batch without a last member would not be its owner's batch, and any later callback has a higher ID.
            Batch { last_member: Some(JobId(0)), ..self.start_batch(last_job, group, owner, run.as_ref()) }
        };

        let id = batch.id;
        self.save_batch(batch);
        self.context.state.changes.put(keys::DeclaredBatch(id), run);
        self.schedule_expiry(id);
        id
    }

    pub(super) fn run_key(&self, run: &ScheduleRun, owner: &str) -> Arc<str> {
        run.key(self.context.read(keys::RunRecord(run.job)).and_then(|record| record.slot), owner)
    }

    /// Takes the batches of a run that its schedule has forgotten out of their groups' names, which bounds their number.
    pub fn retire_run_batches(&mut self, run: JobId) {
        if self.rules.explicit_batches {
            let batches = self.context.state.changes.scan_prefix(self.rows, keys::CountedRunBatch(run, 0));
            for batch in batches.map_all(|keys::CountedRunBatch(_, batch), _| batch) {
                self.retire_batch(batch);
            }
        }
    }

    /// Returns the run that submits a job, itself or through one of its descendants.
    pub(super) fn sending_run(&mut self, origin: Option<Origin>) -> Option<ScheduleRun> {
        let job = self.context.sender(origin).filter(|_| self.rules.runs_own_batches)?;
        if self.context.batch_scope.last_sender.as_ref().is_none_or(|(last, _)| *last != job) {
            let schedule = self.context.spec(job).and_then(|spec| spec.schedule.clone());
            self.context.batch_scope.last_sender = Some((job, schedule));
        }
        let (_, schedule) = self.context.batch_scope.last_sender.clone()?;
        let Some(schedule) = schedule else { return self.inherited_lineage(origin).run };

        // A run keeps the ID of its first job when it continues. The parent of deferred children has already finished.
        let chain = match self.context.live_job(job) {
            Some(sender) => sender.chain(),
            None if self.rules.run_outcomes => self.context.finished_job(job).and_then(|sender| sender.chain()),
            None => None,
        };
        Some(ScheduleRun { job: chain.unwrap_or(job), schedule })
    }
}

impl BatchQueries<'_, '_> {
    /// Returns the owner of the batches that a job with this spec joins.
    pub fn owner_of(&self, spec: &Spec) -> Arc<str> {
        self.context.state.batch_owner(Some(spec.submitted_by.as_deref().unwrap_or(&self.context.principal))).into()
    }
}
