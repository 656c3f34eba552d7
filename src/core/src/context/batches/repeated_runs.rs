//! Keeps the backfill of a failed run from running a callback twice. Applies since feature level 14.
//!
//! A backfill that retries the failed jobs also repairs the earlier run's batch, whose callback could start before the
//! script submits its replacement. That callback therefore also waits for the script to end. Canceling it instead would
//! start or cancel its dependents, which should move to the replacement.

use std::collections::BTreeSet;

use raftq_types::{
    ids::JobId,
    job::{Dependency, FinalStatuses, JobRef, Origin},
};

use super::Batches;
use crate::{
    context::authorized_job::AuthorizedJob,
    rows::{
        batches::{BatchId, Lineage, ScheduleRun},
        keys,
    },
};

/// The maximum number of callbacks that one submission examines.
const CALLBACKS_MAX: usize = 64;

impl Batches<'_, '_> {
    /// Call this with the jobs of a resubmitted list.
    pub fn postpone_earlier_callbacks(&mut self, origin: Option<Origin>, ids: impl Iterator<Item = JobId>) {
        let Some(Origin::RunningJob(sender)) = origin else { return };
        // A later op of the sender could be waiting for one of the callbacks.
        if !self.rules.run_outcomes || self.context.state.dependencies.has_pending(sender) {
            return;
        }
        let Some(run) = self.sending_run(origin) else { return };

        let index = self.index();
        let listed: BTreeSet<JobId> = ids.collect();
        let memberships = listed.iter().flat_map(|id| index.counted_memberships(*id));
        let mut batches: BTreeSet<_> = memberships.map(|membership| membership.batch).collect();
        batches.retain(|batch| self.is_repeated_by(*batch, &run));

        let waiting = batches.iter().flat_map(|batch| index.callbacks(*batch, JobId(0)..=JobId(u64::MAX)));
        let callbacks: Vec<JobId> = waiting.take(CALLBACKS_MAX).map(|(id, _)| id).collect();
        for callback in callbacks.into_iter().filter(|id| !listed.contains(id)) {
            self.postpone_callback(callback, sender);
        }
    }

    /// Call this when a submission reuses a live job. A script that keeps a postponed callback may go on to wait for it.
    pub fn resume_callback(&mut self, id: JobId, origin: Option<Origin>) {
        let Some(Origin::RunningJob(sender)) = origin.filter(|_| self.rules.run_outcomes) else { return };
        let Some((last, others)) = self.context.state.dependencies.for_job(id).split_last() else { return };
        if last.on != sender
            || !last.is_pending()
            || self.context.view().shares_key(&self.context.state.live[&id], sender)
        {
            return;
        }

        let is_sender =
            |on: &JobRef| matches!(on, JobRef::Id(input) if self.context.follow_continuations(*input) == sender);
        if self.context.spec(id).is_some_and(|spec| spec.names_a_group() && !spec.awaited().any(is_sender)) {
            let others: Box<[Dependency]> = others.into();
            self.set_callback_dependencies(id, others);
        }
    }

    /// Prunes a job of the run that `sender` repeats, and returns whether that is a change. Returns `None` for other jobs.
    ///
    /// The job stays in its batches. If it left them, the earlier run's callback could start with partial results.
    pub fn prune_from_earlier_run(&mut self, id: JobId, sender: JobId) -> Option<bool> {
        let first = self.context.changeable_job(id)?.first_of_chain();
        let lineage = self.context.state.lineage(self.rows, first);
        let is_keyed = self.context.spec(id).is_some_and(|spec| spec.revision.is_some());
        if !is_keyed || !lineage.is_repeated_by(&self.inherited_lineage(Some(Origin::RunningJob(sender)))) {
            return None;
        }

        let is_change = !lineage.is_pruned;
        if is_change {
            self.put_lineage(first, Lineage { is_pruned: true, ..lineage });
            self.move_descendants_of(id);
        }
        Some(is_change)
    }

    /// Returns whether the batch belongs to an earlier run for the same scheduled time.
    pub(super) fn is_repeated_by(&self, batch: BatchId, run: &ScheduleRun) -> bool {
        let Some(earlier) = self.context.state.run_of(self.rows, batch) else { return false };
        let slot_of = |run: &ScheduleRun| self.context.read(keys::RunRecord(run.job))?.slot;
        earlier.job < run.job
            && earlier.schedule == run.schedule
            && slot_of(run).is_some_and(|slot| slot_of(&earlier) == Some(slot))
    }

    fn postpone_callback(&mut self, id: JobId, sender: JobId) {
        let mut deps = self.context.state.dependencies.for_job(id).to_vec();
        let is_waiting = deps.iter().any(|dep| dep.op == 0 && dep.is_pending());
        let is_replaceable = self.context.state.live[&id].extras().unique.is_some() && self.context.can_change(id);

        // The new dependency is not in the spec, because it is not an input.
        if is_waiting && is_replaceable && deps.iter().all(|dep| dep.on != sender) {
            deps.push(Dependency { op: 0, on: sender, accept: FinalStatuses::ANY, outcome: None });
            self.set_callback_dependencies(id, deps.into());
        }
    }

    fn set_callback_dependencies(&mut self, id: JobId, deps: Box<[Dependency]>) {
        self.context.state.dependencies.replace_targets(&mut self.context.state.changes, id, deps);

        // Every change evaluates the dependencies.
        self.context.change(AuthorizedJob::system(id), |_, _| {});
    }
}
