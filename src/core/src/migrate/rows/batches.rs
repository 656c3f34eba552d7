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
    context::{
        ApplyContext,
        batches::{Arrival, role},
    },
    rows::{
        GroupEntry,
        batches::{Batch, BatchId, BatchRole, LegacyMembers, Membership, SHARED_OWNER},
        keys,
    },
};

impl ApplyContext<'_> {
    /// Does nothing once any batch exists, because all later members and callbacks have their batches.
    pub fn adopt_live_groups(&mut self) {
        if !self.state.rules().batches || self.state.dependencies.batches.last_id > 0 {
            return;
        }

        let waiters = self.state.dependencies.groups.all_waiters();
        for group in self.state.active_group_names("", usize::MAX) {
            let batch = self.adopt_group(&group);
            let mut after = JobId(0);
            while let Some(id) = self.state.dependencies.groups.next_member(&group, after) {
                let is_callback = self.state.dependencies.groups.is_awaited_by(&group, id);
                let mut memberships = self.state.dependencies.batches.memberships(id);
                memberships
                    .push(Membership::new(batch, if is_callback { BatchRole::Callback } else { BatchRole::Member }));
                self.set_memberships(id, &memberships);
                after = id;
            }
        }

        // If no batch exists, the remaining waiters are about to be woken by the old rule.
        for id in waiters {
            let spec = self.spec(id).expect("a live job has a spec");
            let deps: Box<[_]> = self.state.dependencies.for_job(id).into();
            self.bind_batches(id, &spec, &deps);
            self.state.dependencies.groups.remove_waiter(id);
            self.await_groups(id);
        }
    }

    /// Before feature level 16, the batch of a user's latest run was stored as that user's batch.
    pub fn adopt_run_batch(&mut self, group: &Arc<str>, owner: &Arc<str>) {
        let key = keys::CurrentBatch(group.clone(), owner.clone());
        let Some(id) = self.read(key.clone()) else { return };
        let Some(run) = self.state.run_of(self.rows, id) else { return };

        let batch = Batch { run_key: Some(self.run_key(&run, owner)), ..self.batch(id) };
        self.state.changes.delete(key);
        self.state.changes.put(batch.current_key(), id);
        self.save_batch(batch);
    }

    pub fn adopt_legacy_totals(&mut self, group: &Arc<str>) {
        if self.state.group_totals(self.rows, group).is_some() {
            self.adopt_group(group);
        }
    }

    fn adopt_group(&mut self, group: &Arc<str>) -> BatchId {
        let mut batch = self.start_batch(JobId(0), group, &SHARED_OWNER.into(), None);
        if let Some(totals) = self.state.group_totals(self.rows, group) {
            self.state.changes.delete(keys::GroupTotals(group.clone()));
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
    pub fn adopt_legacy_member(&mut self, job: &Job, spec: &Spec) {
        spec.groups.iter().for_each(|group| self.adopt_legacy_member_of(job, spec, group));
    }

    pub fn adopt_legacy_member_of(&mut self, job: &Job, spec: &Spec, group: &Arc<str>) {
        if let Some(GroupEntry::CountedIn(counted_in)) = self.read(keys::Group(group.clone(), job.id)) {
            self.adopt_counted_member(job, group, counted_in, role(spec, group));
        }
    }

    pub fn adopt_counted_member(&mut self, job: &Job, group: &Arc<str>, counted_in: Index, role: BatchRole) {
        self.state.changes.put(keys::Group(group.clone(), job.id), GroupEntry::Listed);
        self.adopt_legacy_totals(group);
        let Some(id) = self.read(keys::CurrentBatch(group.clone(), SHARED_OWNER.into())) else { return };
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
        self.state.changes.put(keys::Memberships(job.id), memberships);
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
