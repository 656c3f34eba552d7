//! Predicts the results of claims, so that the leader proposes only the waiting claims that would change something.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::{Claim, ClaimTarget},
    ids::JobId,
    job::Job,
};

use crate::{
    scheduler::{
        placement::Capacity,
        search::{Search, Tentative},
    },
    state::{State, ready::Label},
};

/// The number of jobs that one forecast assigns. Each search passes over the jobs that were assigned before.
const JOBS_MAX: usize = 256;
/// The number of blocked classes per queue, and of queues per limit group, among which rivals are sought.
const CONTESTED_MAX: usize = 16;

/// A sequence of claims against one state. A claim for which the forecast expects a job either receives a job or makes
/// a reservation, which later forecasts respect.
pub struct ClaimForecast<'a> {
    state: &'a State,
    tentative: Tentative,
    assigned: usize,
}

impl State {
    pub fn forecast(&self) -> ClaimForecast<'_> {
        ClaimForecast { state: self, tentative: Tentative::default(), assigned: 0 }
    }

    /// Returns whether any ready job has a limit group. Otherwise, no claim has rivals.
    pub fn has_limited_jobs(&self) -> bool {
        self.ready.limit_sets.has_ready_jobs()
    }

    /// Returns the queues whose jobs wait for the limit groups that a claim may take slots of. The waiting offers on
    /// these queues are the claim's [`Claim::rivals`]. `ending` are the jobs whose leases end in the same request.
    pub fn contested_queues<'a>(&'a self, claim: &'a Claim, ending: &[JobId]) -> BTreeSet<&'a Arc<str>> {
        let blocked = claim.wanted.queues().iter().flat_map(|queue| self.ready.constrained(queue).take(CONTESTED_MAX));
        let mut jobs: Vec<JobId> = blocked.map(|(_, id)| id).collect();
        if jobs.is_empty() {
            return BTreeSet::new();
        }

        jobs.extend(ending.iter().copied().chain(self.next_job_for(claim)));
        let limits: BTreeSet<&Arc<str>> = jobs.iter().filter_map(|id| self.job(*id)).flat_map(Job::limits).collect();

        let mut queues = BTreeSet::new();
        for limit in limits {
            let mut waiting: Vec<&Arc<str>> = self.indexes.waiting_for(limit).collect();
            waiting.sort_by_cached_key(|queue| self.ready.constrained(queue).next());
            queues.extend(waiting.into_iter().take(CONTESTED_MAX));
        }
        queues
    }

    /// Returns the job that a claim from queues would receive now, unless it made a reservation first.
    pub(crate) fn next_job_for(&self, claim: &Claim) -> Option<JobId> {
        let capacity = (!self.is_worker_paused(&claim.worker)).then(|| Capacity::of_claim(claim))?;
        Search::new(self, claim, &capacity).next_job()
    }
}

impl ClaimForecast<'_> {
    /// Returns how many jobs this claim would receive after the earlier claims. Returns 0 once the forecast is full, so
    /// callers must make another forecast after the predicted claims have been applied.
    pub fn expect(&mut self, claim: &Claim) -> usize {
        if self.state.is_worker_paused(&claim.worker) {
            return 0;
        }
        let before = self.assigned;
        let mut capacity = Capacity::of_claim(claim);
        while self.assigned < JOBS_MAX.min(before + claim.max as usize) {
            let search = Search { tentative: &self.tentative, ..Search::new(self.state, claim, &capacity) };
            let Some(id) = search.next_job() else { break };
            capacity.take(self.state, &self.state.live[&id]);
            self.tentative.take(&self.state.live[&id]);
            self.assigned += 1;
        }
        self.assigned - before
    }

    /// Returns whether a further claim might receive a job from this queue.
    pub fn has_jobs(&self, queue: &str) -> bool {
        let queues = [Arc::<str>::from(queue)];
        let claim =
            Claim { steps: true, step_outcomes: true, undo: true, ..Claim::of("", ClaimTarget::Queues(Vec::new())) };
        let capacity = Capacity::default();
        let search = Search { tentative: &self.tentative, ..Search::new(self.state, &claim, &capacity) };
        // A claim without named resources does not see the lots that need them.
        let named = self.state.ready.lots.starting_at(Label::Queue(queues[0].clone(), Some(Arc::default())));
        let mut named =
            named.take_while(|lot| matches!(&lot.label, Label::Queue(lot_queue, _) if **lot_queue == *queue));
        self.assigned < JOBS_MAX
            && !self.state.is_paused(queue)
            && (named.any(|lot| lot.listing().is_some()) || search.run(&queues).is_some())
    }
}
