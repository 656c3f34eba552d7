//! The context of a claim: the lease holder, its remaining resources, and the job shapes that match.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::{Claim, Free},
    job::{Holder, Shape, Unable},
};

use crate::{state::indexes::ShapeKey, step::Step};

/// A claim that is being processed.
pub struct Taker<'a> {
    pub claim: &'a Claim,
    pub holder: Arc<Holder>,
    pub free: Free,
}

impl<'a> Taker<'a> {
    pub fn new(step: &Step, claim: &'a Claim) -> Self {
        let leader_term = claim.pool.then_some(step.leader_term);
        let holder = Holder { worker: claim.worker.clone(), host: claim.host.clone(), pid: claim.pid, leader_term };
        Self { claim, holder: Arc::new(holder), free: claim.free.unwrap_or_default() }
    }

    /// Returns the shapes in these queues that match the claim and fit its remaining resources.
    pub fn shapes(&self, step: &Step, queues: &[Arc<str>]) -> Vec<ShapeKey> {
        self.keys(step, queues).filter(|(_, shape, _)| self.free.fits(&step.state.needs(shape))).cloned().collect()
    }

    /// Returns the shapes in these queues that match the claim, whether or not they fit.
    pub fn keys<'s>(&self, step: &'s Step, queues: &[Arc<str>]) -> impl Iterator<Item = &'s ShapeKey> {
        let queues: BTreeSet<&Arc<str>> = queues.iter().filter(|queue| !step.state.is_paused(queue)).collect();
        let ready = queues.into_iter().flat_map(|queue| step.state.indexes.ready(queue));
        let is_able = |unable: &Unable| !unable.contains(&self.claim.worker);
        ready.map(|(key, _)| key).filter(move |(kind, shape, unable)| is_able(unable) && self.wants(kind, shape))
    }

    /// Returns whether the claim's kind and resource group filters match. Needs are not considered.
    pub fn wants(&self, kind: &Arc<str>, shape: &Shape) -> bool {
        let kind_fits = self.claim.kinds.as_ref().is_none_or(|kinds| kinds.contains(kind));
        let group_fits = self
            .claim
            .resource_groups
            .as_ref()
            .is_none_or(|groups| shape.resource_group.as_ref().is_some_and(|group| groups.contains(group)));
        kind_fits && group_fits
    }
}
