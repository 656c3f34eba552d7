//! Decides which batches a job joins, and when a new batch starts.

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{Job, JobRef, Origin, Spec},
    limits,
};

use super::Parent;
use crate::{
    context::ApplyContext,
    rows::{
        Row, RowKey,
        batches::{Batch, BatchId, BatchRole, Membership, Standing},
    },
};

/// How a job that rejoins no batch arrives in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::context) enum Arrival {
    Work,
    /// The job belongs to the work before it, so it does not start a batch merely because that work has ended.
    Continuation,
}

impl ApplyContext<'_> {
    /// Adds a job that is about to be created to its batches.
    pub fn join_batches(&mut self, id: JobId, spec: &Spec, origin: Option<Origin>) {
        if !self.state.rules().batches {
            return;
        }
        let mut inherited = self.inherit_from_parent(spec, origin);
        inherited.extend(self.supersede_predecessors(id, spec, origin));
        // In each batch, the lowest rank applies. A generation of children can add groups, so keep the newest batches.
        inherited.sort_by_key(|it| (std::cmp::Reverse(it.batch), it.standing, it.inherited_rank));
        inherited.dedup_by_key(|it| it.batch);
        inherited.truncate(limits::INHERITED_BATCHES_MAX);
        self.complete_memberships(id, spec, inherited);
    }

    /// Updates the batches of a live job whose groups an edit changes.
    pub fn change_batches(&mut self, id: JobId, old: &Spec, new: &Spec) {
        if !self.state.rules().batches || old.groups == new.groups {
            return;
        }
        let is_kept = |it: &Membership| !it.is_in_group() || new.groups.contains(&self.batch(it.batch).group);
        let (kept, left): (Vec<_>, Vec<_>) = self.batch_memberships(id).into_iter().partition(is_kept);
        self.complete_memberships(id, &Spec { submitted_by: old.submitted_by.clone(), ..new.clone() }, kept);
        left.iter().for_each(|membership| self.schedule_expiry(membership.batch));
        self.note_waiting_again(id);
    }

    /// Counts a retried job in the batches in which it failed.
    pub(in crate::context) fn rejoin_batches(&mut self, id: JobId, spec: &Spec, mut memberships: Vec<Membership>) {
        for membership in memberships.iter_mut().filter(|it| it.standing == Standing::Dropped) {
            membership.standing = Standing::Counted;
        }
        self.complete_memberships(id, spec, memberships);
    }

    /// Like [`Self::rejoin_batches`], for a failed job that is still live.
    pub fn rejoin_batches_if_superseded(&mut self, id: JobId) {
        let memberships = self.batch_memberships(id);
        if memberships.iter().any(|it| it.standing == Standing::Dropped) {
            let (spec, _) = self.spec(id).expect("a live job has a spec");
            self.rejoin_batches(id, &spec, memberships);
        }
    }

    /// Adds job `id`, which has the unique key of a submitted spec, to the submitter's batches in the groups of that
    /// spec. The submitter's callbacks then wait for the job, even if the submitter may not change its groups.
    pub fn join_batches_by_key(&mut self, id: JobId, submitted: &Spec) {
        if !self.state.rules().batches || submitted.groups.is_empty() {
            return;
        }
        let (stored, _) = self.spec(id).expect("each job has a spec");
        let user = submitted.submitted_by.as_deref().unwrap_or(&self.principal);
        let owner: Arc<str> = self.state.batch_owner(Some(user)).into();
        let exempt = self.inherit_from_parent(submitted, None).into_iter().filter(|it| !it.is_counted());
        let exempt: Vec<Arc<str>> = exempt.map(|it| self.batch(it.batch).group).collect();
        for group in submitted.groups.iter().filter(|group| !exempt.contains(group)) {
            self.enroll(id, &stored, group, &owner, arrival(&stored, group));
        }
    }

    /// Adds an existing job to the owner's batch, unless it is in that batch.
    pub(in crate::context) fn enroll(
        &mut self,
        id: JobId,
        spec: &Spec,
        group: &Arc<str>,
        owner: &Arc<str>,
        how: Arrival,
    ) {
        let finished = self.live_job(id).is_none().then(|| self.finished_job(id)).flatten();
        let mut memberships = match &finished {
            Some(job) => self.finished_memberships(job, spec),
            None => self.batch_memberships(id),
        };
        let batches = memberships.iter().map(|it| (*it, self.batch(it.batch)));
        let (own, others): (Vec<_>, Vec<_>) =
            batches.filter(|(_, batch)| batch.group == *group).partition(|(_, batch)| batch.owner == *owner);
        let is_abandoned = |batch: &Batch| finished.is_some() && batch.is_reset && self.is_over(batch, how);
        if own.iter().any(|(_, batch)| !batch.is_replaced && !is_abandoned(batch)) {
            return;
        }
        // A view can combine the batches of several users, and must count the job once.
        let is_counted_elsewhere = others.iter().any(|(it, batch)| it.is_in_group() && !batch.is_replaced);
        let role = if is_counted_elsewhere { BatchRole::Outsider } else { role(spec, group) };
        let membership = Membership::new(self.open_batch(id, group, owner, how), role);
        if let Some(job) = finished {
            // A list can be resubmitted indefinitely, so a finished job leaves its older batches.
            let older: Vec<Membership> = own.iter().map(|(it, _)| *it).collect();
            memberships.retain(|it| !older.contains(it));
            self.release_memberships(id, &older);
            return self.record_outcome(&job, job.status(), memberships, &[membership]);
        }
        memberships.push(membership);
        self.set_memberships(id, &memberships);
        self.note_arrival(id);
        self.note_waiting_again(id);
        if self.state.live[&id].has_failed() {
            self.state.dependencies.batches.on_failure(id);
        }
    }

    /// Keeps callbacks waiting for the deferred children of a job that is about to finish.
    pub fn reserve_for_deferred_children(&mut self, parent: JobId) {
        let index = &mut self.state.dependencies.batches;
        for membership in index.counted_memberships(parent) {
            let (role, standing) = (BatchRole::Outsider, Standing::Deferred);
            index.add(parent, Membership { role, standing, ..membership.inherited_from(parent) });
        }
    }

    /// Reverses [`Self::reserve_for_deferred_children`] if the job has no deferred children left.
    pub fn release_deferred_children(&mut self, parent: JobId) {
        if self.state.deferred_children.has_parent(parent) {
            return;
        }
        for membership in self.state.dependencies.batches.deferred_memberships(parent) {
            self.state.dependencies.batches.remove(parent, membership);
            self.schedule_expiry(membership.batch);
        }
    }

    pub(super) fn batch_memberships(&self, id: JobId) -> Vec<Membership> {
        self.state.dependencies.batches.memberships(id)
    }

    /// Gives a job these memberships, and a membership in each of its other groups.
    fn complete_memberships(&mut self, id: JobId, spec: &Spec, mut memberships: Vec<Membership>) {
        let mut joined = Vec::new();
        for membership in &mut memberships {
            let mut batch = self.batch(membership.batch);
            membership.role = role(spec, &batch.group);
            joined.push(batch.group.clone());
            if std::mem::take(&mut batch.is_outdated) {
                self.save_batch(batch);
            }
        }
        for group in spec.groups.iter().filter(|group| !joined.contains(group)) {
            let owner = self.state.batch_owner(spec.submitted_by.as_deref()).into();
            let batch = self.open_batch(id, group, &owner, arrival(spec, group));
            memberships.push(Membership::new(batch, role(spec, group)));
        }
        self.set_memberships(id, &memberships);
    }

    fn inherit_from_parent(&self, spec: &Spec, origin: Option<Origin>) -> Vec<Membership> {
        let index = &self.state.dependencies.batches;
        let is_in_same_group = |it: &Membership| spec.groups.contains(&self.batch(it.batch).group);
        match (self.batches.parent, origin) {
            (Some(Parent::Finishing(id)), _) => inherit(index.counted_memberships(id), id).collect(),
            (Some(Parent::Deferred(id)), _) => inherit(index.deferred_memberships(id), id).collect(),
            (Some(Parent::Step(id)), _) => {
                let shared = index.memberships(id).into_iter().filter(is_in_same_group);
                shared.map(|it| Membership { standing: Standing::Exempt, inherited_rank: None, ..it }).collect()
            }
            (None, Some(Origin::RunningJob(id))) if self.can_submit_for(id) => {
                inherit(index.counted_memberships(id), id).filter(is_in_same_group).collect()
            }
            (None, _) => Vec::new(),
        }
    }

    /// Returns whether the job is running, and the request could decide its outcome anyway. Otherwise, any user could
    /// add a failure to another user's batch by naming one of its jobs.
    fn can_submit_for(&self, id: JobId) -> bool {
        let holder = self.state.access.holders.get(&id);
        let is_holder = holder.zip(self.token_user()).is_some_and(|(holder, user)| **holder == **user);
        self.live_job(id).is_some_and(|job| job.lease().is_some() && (is_holder || self.can_change_job(job)))
    }

    pub(super) fn can_change_job(&self, job: &Job) -> bool {
        self.has_queue_access(&job.shape.queue) && self.can_change(job.id)
    }

    /// Returns the memberships that a new job takes over from the jobs that it replaces, reruns or resubmits.
    fn supersede_predecessors(&mut self, id: JobId, spec: &Spec, origin: Option<Origin>) -> Vec<Membership> {
        let mut inherited = Vec::new();
        for membership in self.batches.bequests.remove(&id).unwrap_or_default() {
            if !membership.is_in_group() || spec.groups.contains(&self.batch(membership.batch).group) {
                inherited.push(membership);
            }
        }
        if let Some(Origin::Rerun(original)) = origin {
            inherited.extend(self.supersede_original(original));
        }
        if let Some(key) = &spec.unique {
            spec.groups.iter().for_each(|group| inherited.extend(self.supersede_key(group, key)));
        }
        inherited
    }

    /// Returns the batch for job `id`, which rejoins no batch.
    fn open_batch(&mut self, id: JobId, group: &Arc<str>, owner: &Arc<str>, how: Arrival) -> BatchId {
        self.adopt_legacy_totals(group);
        let current = match self.read(&RowKey::CurrentBatch(group.clone(), owner.clone())) {
            Some(Row::Count(batch)) => Some(self.batch(batch)),
            _ => None,
        };
        let current = current.filter(|batch| !self.is_over(batch, how));
        let mut batch = current.unwrap_or_else(|| self.start_batch(id, group, owner));
        (batch.first_member, batch.is_outdated) = (batch.first_member.min(id), false);
        if how == Arrival::Work {
            (batch.last_member, batch.has_ended, batch.is_reset) = (batch.last_member.max(Some(id)), false, false);
        }
        let batch_id = batch.id;
        self.save_batch(batch);
        batch_id
    }

    fn is_over(&self, batch: &Batch, how: Arrival) -> bool {
        let has_ended = (batch.has_ended && how == Arrival::Work) || batch.is_idle(self.wall());
        has_ended && !self.state.dependencies.batches.is_live(batch.id)
    }

    /// Makes a new batch the owner's current batch. The caller saves it.
    pub(in crate::context) fn start_batch(&mut self, first_member: JobId, group: &Arc<str>, owner: &Arc<str>) -> Batch {
        for batch in self.state.current_batches(self.rows, group) {
            let (id, is_replaced) = (batch.id, batch.owner == *owner);
            if is_replaced || (!batch.is_outdated && self.is_over(&batch, Arrival::Work)) {
                self.save_batch(Batch { is_outdated: true, is_replaced, ..batch });
                self.schedule_expiry(id);
            }
        }
        self.state.dependencies.batches.last_id += 1;
        let (id, group, owner) = (self.state.dependencies.batches.last_id, group.clone(), owner.clone());
        self.state.changes.put(RowKey::LastBatch, Row::Count(id));
        self.state.changes.put(RowKey::CurrentBatch(group.clone(), owner.clone()), Row::Count(id));
        Batch { id, group, owner, first_member, last_finished_at: self.wall(), ..Batch::default() }
    }
}

pub(in crate::context) fn role(spec: &Spec, group: &Arc<str>) -> BatchRole {
    if !spec.groups.contains(group) {
        return BatchRole::Outsider;
    }
    let is_callback = spec.awaited().any(|on| matches!(on, JobRef::Group(awaited) if awaited == group));
    if is_callback { BatchRole::Callback } else { BatchRole::Member }
}

fn arrival(spec: &Spec, group: &Arc<str>) -> Arrival {
    let mut with_status = spec.ops.iter().flat_map(|op| &op.depends).filter(|depends| !depends.accept.is_empty());
    let is_callback = with_status.any(|depends| matches!(&depends.on, JobRef::Group(awaited) if awaited == group));
    if is_callback { Arrival::Continuation } else { Arrival::Work }
}

fn inherit(memberships: Vec<Membership>, from: JobId) -> impl Iterator<Item = Membership> {
    memberships.into_iter().map(move |membership| membership.inherited_from(from))
}
