//! Converts the groups of feature level 11 to batches, which all users share as they shared the groups.
//!
//! Groups with live jobs are converted by the first entry at level 12. Other groups and finished jobs are converted when
//! they are next used, because their number is unbounded.

use std::sync::Arc;

use raftq_types::{
    ids::{Index, JobId},
    job::{Job, Spec, Status},
    totals::Ends,
};

use crate::{
    context::batches::{Arrival, Batches, role},
    query::groups::GroupSummary,
    rows::{
        GroupEntry, RowReader,
        batches::{Batch, BatchId, BatchRole, LegacyMembers, Membership, SHARED_OWNER},
        keys,
    },
    state::State,
};

impl State {
    /// Summarizes a group that has no batch, because it was last used before feature level 12.
    pub(crate) fn legacy_group(
        &self,
        rows: &dyn RowReader,
        name: &str,
        in_scope: impl Fn(&str) -> bool,
    ) -> GroupSummary {
        let mut summary = GroupSummary::default();
        let live = self.dependencies.groups.live_counts(name);
        live.filter(|(queue, _)| in_scope(queue)).for_each(|(_, counts)| summary.counts.add_live(counts));
        if let Some(totals) = self.group_totals(rows, &name.into()) {
            for (_, ends) in totals.by_queue.iter().filter(|(queue, _)| in_scope(queue)) {
                summary.counts.add_finished(ends);
                summary.started_at = totals.started_at;
                summary.last_finished_at = Some(totals.last_finished_at);
            }
        }
        summary
    }
}

impl Batches<'_, '_> {
    /// Does nothing once any batch exists, because all later members and callbacks have their batches.
    pub fn adopt_live_groups(&mut self) {
        if !self.rules.batches || self.index().last_id > 0 {
            return;
        }

        let waiters = self.context.state.dependencies.groups.all_waiters();
        for group in self.context.state.active_group_names("", usize::MAX) {
            let batch = self.adopt_group(&group);
            let mut after = JobId(0);
            while let Some(id) = self.context.state.dependencies.groups.next_member(&group, after) {
                let is_callback = self.context.state.dependencies.groups.is_awaited_by(&group, id);
                let mut memberships = self.index().memberships(id);
                memberships
                    .push(Membership::new(batch, if is_callback { BatchRole::Callback } else { BatchRole::Member }));
                self.set_memberships(id, &memberships);
                after = id;
            }
        }

        // If no batch exists, the remaining waiters are about to be woken by the old rule.
        for id in waiters {
            let spec = self.context.spec(id).expect("a live job has a spec");
            let deps: Box<[_]> = self.context.state.dependencies.for_job(id).into();
            self.bind(id, &spec, &deps);
            self.context.state.dependencies.groups.remove_waiter(id);
            self.context.await_groups(id);
        }
    }

    /// Before feature level 16, the batch of a user's latest run was stored as that user's batch.
    pub(super) fn adopt_run_batch(&mut self, group: &Arc<str>, owner: &Arc<str>) {
        let key = keys::CurrentBatch(group.clone(), owner.clone());
        let Some(id) = self.context.read(key.clone()) else { return };
        let Some(run) = self.context.state.run_of(self.rows, id) else { return };

        let batch = Batch { run_key: Some(self.run_key(&run, owner)), ..self.batch(id) };
        self.context.state.changes.delete(key);
        self.context.state.changes.put(batch.current_key(), id);
        self.save_batch(batch);
    }

    pub(super) fn adopt_legacy_totals(&mut self, group: &Arc<str>) {
        if self.context.state.group_totals(self.rows, group).is_some() {
            self.adopt_group(group);
        }
    }

    fn adopt_group(&mut self, group: &Arc<str>) -> BatchId {
        let mut batch = self.start_batch(JobId(0), group, &SHARED_OWNER.into(), None);
        if let Some(totals) = self.context.state.group_totals(self.rows, group) {
            self.context.state.changes.delete(keys::GroupTotals(group.clone()));
            let mut ends = Ends::default();
            totals.by_queue.values().for_each(|of_queue| ends.add(*of_queue));
            batch.legacy = Some(LegacyMembers { counted_in: totals.batch, ends });
            batch.started_at = totals.started_at;
            batch.last_finished_at = totals.last_finished_at;
            batch.finished = totals.by_queue;
        }
        let id = batch.id;
        self.save_batch(batch);
        id
    }

    /// Gives a job that finished at level 11 a membership in each batch whose counts include the job.
    pub(super) fn adopt_legacy_member(&mut self, job: &Job, spec: &Spec) {
        spec.groups.iter().for_each(|group| self.adopt_legacy_member_of(job, spec, group));
    }

    pub(super) fn adopt_legacy_member_of(&mut self, job: &Job, spec: &Spec, group: &Arc<str>) {
        if let Some(GroupEntry::CountedIn(counted_in)) = self.context.read(keys::Group(group.clone(), job.id)) {
            self.adopt_counted_member(job, group, counted_in, role(spec, group));
        }
    }

    /// Gives a finished job a membership in the shared batch, if the totals of round `counted_in` became that batch.
    pub fn adopt_counted_member(&mut self, job: &Job, group: &Arc<str>, counted_in: Index, role: BatchRole) {
        self.context.state.changes.put(keys::Group(group.clone(), job.id), GroupEntry::Listed);
        self.adopt_legacy_totals(group);
        let Some(id) = self.context.read(keys::CurrentBatch(group.clone(), SHARED_OWNER.into())) else { return };
        let mut batch = self.batch(id);
        let Some(legacy) = batch.legacy.as_mut().filter(|legacy| legacy.counted_in == counted_in) else { return };

        legacy.ends.uncount(job.status());
        batch.references += 1;
        let membership = Membership::new(id, role);
        let mut memberships = self.stored_memberships(job.id);
        if job.status() != Status::Success {
            batch.failures += 1;
            self.store_failure(job, job.status(), (membership, group), Vec::new());
        }

        self.save_batch(batch);
        memberships.push(membership);
        self.context.state.changes.put(keys::Memberships(job.id), memberships);
    }

    /// Counts a job that finished before level 11, in a cluster that reached level 12 before it had counted the job.
    pub fn adopt_uncounted_member(&mut self, job: &Job, spec: &Spec, group: &Arc<str>) {
        let is_counted =
            self.stored_memberships(job.id).iter().any(|membership| self.batch(membership.batch).group == *group);
        if !is_counted && job.extras().replaced_by.is_none() {
            self.enroll(job.id, spec, group, &SHARED_OWNER.into(), Arrival::Continuation);
        }
    }
}
