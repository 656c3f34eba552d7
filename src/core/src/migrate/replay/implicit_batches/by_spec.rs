//! The batches of feature level 12, in which a job's stored spec decides whether the job is a member, and a replaced
//! job can pass its place only to a successor that the same entry creates.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    ids::JobId,
    job::{Origin, Spec, Status},
};

use crate::{
    context::batches::{Arrival, Batches, arrival, keep_lowest_ranks, role},
    rows::batches::{Batch, BatchRole, Membership},
};

/// The memberships that replaced jobs pass on to successors that do not exist yet.
#[derive(Default)]
pub struct InheritedPlaces(BTreeMap<JobId, Vec<Membership>>);

impl Batches<'_, '_> {
    pub(in crate::context::batches) fn join_batches_by_spec(&mut self, id: JobId, spec: &Spec, origin: Option<Origin>) {
        let mut inherited = self.queries().inherit_from_parent(spec, origin);
        for membership in self.context.batch_scope.inherited_places.0.remove(&id).unwrap_or_default() {
            if !membership.is_in_group() || spec.groups.contains(&self.batch(membership.batch).group) {
                inherited.push(membership);
            }
        }

        if let Some(Origin::Rerun(original)) = origin {
            inherited.extend(self.supersede_original(original));
        }
        if let Some(key) = &spec.unique {
            for group in &spec.groups {
                if let Some(&(failed, membership)) = self.queries().failures_with_key(group, key).first() {
                    inherited.push(self.give_up_place(failed, membership, None));
                }
            }
        }

        keep_lowest_ranks(&mut inherited);
        self.complete_memberships_by_spec(id, spec, inherited);
    }

    /// Supersedes the original of a rerun if it failed or was canceled, and returns the memberships for the copy.
    fn supersede_original(&mut self, id: JobId) -> Vec<Membership> {
        let Some(job) = self.context.find_unchecked(id).map(|found| found.job().clone()) else { return Vec::new() };
        if !(job.has_failed() || job.status() == Status::Canceled) || !self.context.can_change_job(&job) {
            return Vec::new();
        }
        let spec = self.context.spec(id).expect("each job has a spec");
        let is_live = !job.status().is_final();
        let memberships = if is_live { self.index().memberships(id) } else { self.finished_memberships(&job, &spec) };
        memberships
            .into_iter()
            .filter(|membership| membership.is_counted())
            .map(|membership| self.give_up_place(id, membership, None))
            .collect()
    }

    pub(in crate::context::batches) fn bequeath(&mut self, id: JobId, memberships: Vec<Membership>, successor: JobId) {
        memberships.iter().for_each(|membership| self.schedule_expiry(membership.batch));
        let counted = memberships.into_iter().filter(|membership| membership.is_counted());
        self.context
            .batch_scope
            .inherited_places
            .0
            .insert(successor, counted.map(|membership| membership.inherited_from(id)).collect());
    }

    pub(in crate::context::batches) fn enroll_by_spec(
        &mut self,
        id: JobId,
        spec: &Spec,
        group: &Arc<str>,
        owner: &Arc<str>,
        arrival: Arrival,
    ) {
        let finished = self.context.live_job(id).is_none().then(|| self.context.finished_job(id)).flatten();
        let mut memberships = match &finished {
            Some(job) => self.finished_memberships(job, spec),
            None => self.index().memberships(id),
        };

        let batches = memberships.iter().map(|membership| (*membership, self.batch(membership.batch)));
        let (own, others): (Vec<_>, Vec<_>) =
            batches.filter(|(_, batch)| batch.group == *group).partition(|(_, batch)| batch.owner == *owner);
        let is_abandoned = |batch: &Batch| finished.is_some() && batch.is_reset && self.is_over(batch, arrival);
        if own.iter().any(|(_, batch)| !batch.is_replaced && !is_abandoned(batch)) {
            return;
        }

        let is_counted_elsewhere =
            others.iter().any(|(membership, batch)| membership.is_in_group() && !batch.is_replaced);
        let role = if is_counted_elsewhere { BatchRole::Outsider } else { role(spec, group) };
        let membership = Membership::new(self.open_batch(id, group, owner, arrival), role);
        let Some(job) = finished else { return self.place_live_job(id, memberships, membership) };

        let older: Vec<Membership> = own.iter().map(|(membership, _)| *membership).collect();
        memberships.retain(|membership| !older.contains(membership));
        self.release_memberships(id, &older);
        self.record_outcome(&job, job.status(), memberships, &[membership]);
    }

    pub(in crate::context::batches) fn complete_memberships_by_spec(
        &mut self,
        id: JobId,
        spec: &Spec,
        mut memberships: Vec<Membership>,
    ) {
        let mut joined = Vec::new();
        for membership in &mut memberships {
            let batch = self.reactivate_batch(membership.batch);
            membership.role = role(spec, &batch.group);
            joined.push(batch.group);
        }
        for group in spec.groups.iter().filter(|group| !joined.contains(group)) {
            let owner = self.context.state.batch_owner(spec.submitted_by.as_deref()).into();
            let batch = self.open_batch(id, group, &owner, arrival(spec, group));
            memberships.push(Membership::new(batch, role(spec, group)));
        }
        self.set_memberships(id, &memberships);
    }
}
