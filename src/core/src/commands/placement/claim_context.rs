//! The context of a claim: the lease holder, its remaining resources, and the job shapes that match.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::{Claim, Free},
    job::{ExcludedWorkers, JobShape, LeaseOwner},
};

use crate::{state::indexes::ShapeKey, step::ApplyContext};

/// A claim that is being processed.
pub struct ClaimContext<'a> {
    pub claim: &'a Claim,
    pub holder: Arc<LeaseOwner>,
    pub free: Free,
}

impl<'a> ClaimContext<'a> {
    pub fn new(step: &ApplyContext, claim: &'a Claim) -> Self {
        let leader_term = claim.pool.then_some(step.leader_term);
        let holder = LeaseOwner { worker: claim.worker.clone(), host: claim.host.clone(), pid: claim.pid, leader_term };
        Self { claim, holder: Arc::new(holder), free: claim.free.unwrap_or_default() }
    }

    /// Returns the shapes in these queues that match the claim and fit its remaining resources.
    pub fn fitting_shapes(&self, step: &ApplyContext, queues: &[Arc<str>]) -> Vec<ShapeKey> {
        self.matching_shapes(step, queues)
            .filter(|(_, shape, _)| self.free.fits(&step.state.needs(shape)))
            .cloned()
            .collect()
    }

    /// Returns the shapes in these queues that match the claim, whether or not they fit.
    pub fn matching_shapes<'s>(
        &self,
        step: &'s ApplyContext,
        queues: &[Arc<str>],
    ) -> impl Iterator<Item = &'s ShapeKey> {
        let queues: BTreeSet<&Arc<str>> = queues.iter().filter(|queue| !step.state.is_paused(queue)).collect();
        let ready = queues.into_iter().flat_map(|queue| step.state.indexes.ready(queue));
        let is_able = |unable: &ExcludedWorkers| !unable.contains(&self.claim.worker);
        ready.map(|(key, _)| key).filter(move |(kind, shape, unable)| is_able(unable) && self.accepts(kind, shape))
    }

    /// Returns whether the claim's kind and resource group filters match. Needs are not considered.
    pub fn accepts(&self, kind: &Arc<str>, shape: &JobShape) -> bool {
        let kind_fits = self.claim.kinds.as_ref().is_none_or(|kinds| kinds.contains(kind));
        let group_fits = self
            .claim
            .resource_groups
            .as_ref()
            .is_none_or(|groups| shape.resource_group.as_ref().is_some_and(|group| groups.contains(group)));
        kind_fits && group_fits
    }
}
