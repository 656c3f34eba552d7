//! Predicts the results of claims, so that the leader proposes only the waiting claims that would receive a job.

use std::sync::Arc;

use raftq_types::command::{Claim, ClaimTarget};

use crate::{
    scheduler::{
        placement::Capacity,
        search::{Search, Tentative},
    },
    state::State,
};

/// The number of jobs that one forecast assigns. Each search passes over the jobs that were assigned before.
const JOBS_MAX: usize = 256;

/// A sequence of claims against one state. The forecast ignores reservations and can therefore be too high.
pub struct ClaimForecast<'a> {
    state: &'a State,
    tentative: Tentative,
    assigned: usize,
}

impl State {
    pub fn forecast(&self) -> ClaimForecast<'_> {
        ClaimForecast { state: self, tentative: Tentative::default(), assigned: 0 }
    }

    /// Returns whether a claim from queues might receive a job now.
    pub(crate) fn has_job_for(&self, claim: &Claim) -> bool {
        let (ClaimTarget::Queues(queues) | ClaimTarget::Ahead { queues, .. }) = &claim.wanted else { return false };
        !self.is_worker_paused(&claim.worker)
            && Search::new(self, claim, &Capacity::of_claim(claim)).run(queues).best.is_some()
    }
}

impl ClaimForecast<'_> {
    /// Returns how many jobs this claim would receive after the earlier claims. Returns 0 once the forecast is full, so
    /// callers must make another forecast after the predicted claims have been applied.
    pub fn expect(&mut self, claim: &Claim) -> usize {
        let (ClaimTarget::Queues(queues) | ClaimTarget::Ahead { queues, .. }) = &claim.wanted else { return 0 };
        if self.state.is_worker_paused(&claim.worker) {
            return 0;
        }
        let (before, mut capacity) = (self.assigned, Capacity::of_claim(claim));
        while self.assigned < JOBS_MAX.min(before + claim.max as usize) {
            let search = Search { tentative: &self.tentative, ..Search::new(self.state, claim, &capacity) };
            let Some(candidate) = search.run(queues).best else { break };
            capacity.take(self.state, &self.state.live[&candidate.rank.id]);
            self.tentative.take(self.state, candidate);
            self.assigned += 1;
        }
        self.assigned - before
    }

    /// Returns whether a further claim might receive a job from this queue.
    pub fn has_jobs(&self, queue: &str) -> bool {
        let lanes = || self.state.ready.lanes(queue);
        let queues = [Arc::from(queue)];
        let claim = Claim { steps: true, ..Claim::of("", ClaimTarget::Queues(Vec::new())) };
        let capacity = Capacity::default();
        let search = Search { tentative: &self.tentative, ..Search::new(self.state, &claim, &capacity) };
        // A claim without named resources does not see the lanes that need them.
        let needs_named = || lanes().any(|(key, lane)| !key.resources.is_empty() && lane.first_rank().is_some());
        self.assigned < JOBS_MAX
            && !self.state.is_paused(queue)
            && (needs_named() || search.run(&queues).best.is_some())
    }
}
