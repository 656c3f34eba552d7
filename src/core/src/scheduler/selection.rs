//! Chooses the next job of a claim: by priority, then the job for which the worker is reserved, then by turn.

use raftq_types::{command::Claim, ids::JobId};

use crate::{
    scheduler::{
        backfill::WorkerReservation,
        placement::Capacity,
        search::{Search, Share},
    },
    state::State,
};

/// The size classes that a claim with `largest_first` tries in order: more than half of what is free, more than a
/// quarter, and so on.
const LARGE_SHARES: [u64; 4] = [2, 4, 8, 16];

/// Returns the values of [`Search::larger_than_share`] that a claim tries, in order.
pub fn size_preferences(state: &State, claim: &Claim) -> impl Iterator<Item = Option<Share>> {
    let counts_gpus = state.rules().largest_first_counts_gpus;
    let gpu_shares = LARGE_SHARES.map(Share::Gpus).into_iter().filter(move |_| counts_gpus);
    let shares = gpu_shares.chain(LARGE_SHARES.map(Share::CoresOrMemory)).filter(|_| claim.largest_first);

    // Every claim ends with a search for a job of any size.
    shares.map(Some).chain([None])
}

/// Returns the capacity that the claim's worker would have without its jobs.
pub fn idle_capacity(state: &State, claim: &Claim) -> Capacity {
    let mut capacity = Capacity::of_claim(claim);
    if claim.free.is_some() || !claim.named_resources.is_empty() {
        state.indexes.held_by(&claim.worker).for_each(|id| capacity.give(state, &state.live[&id]));
    }
    capacity
}

impl Search<'_> {
    /// Returns the job that the claim receives next, unless it first has to make a reservation.
    pub fn next_job(&self) -> Option<JobId> {
        // While the worker is reserved, the search sees only the jobs that the reservation admits.
        let reservation = self.worker_reservation();
        let search = Search { reservation: reservation.as_ref(), ..*self };
        let best = size_preferences(self.state, self.claim)
            .find_map(|larger_than_share| Search { larger_than_share, ..search }.run(self.claim.wanted.queues()));

        // Once the reserved job fits, only a higher-priority job (one with a lower value) can overtake it.
        if let Some(reservation) = &reservation
            && reservation.blockers == 0
            && best.is_none_or(|best| reservation.backfill.priority <= best.priority)
        {
            return Some(reservation.job);
        }
        best.map(|best| best.id)
    }

    /// Returns the first reservation of the worker whose job waits for nothing but this claim's capacity.
    pub(super) fn worker_reservation(&self) -> Option<WorkerReservation> {
        let Self { state, claim, capacity, .. } = *self;
        if !state.rules().backfilling {
            return None;
        }

        let reserved_jobs = state.indexes.reservations_on(&claim.worker).map(|id| &*state.live[&id]);
        let plans = reserved_jobs.filter_map(|job| {
            let is_requested = claim.wanted.queues().contains(&job.shape.queue) && !state.is_paused(&job.shape.queue);
            WorkerReservation::plan(state, claim, capacity, job).filter(|_| is_requested && self.is_open(job))
        });
        plans.min_by_key(|plan| (plan.backfill.priority, plan.job))
    }
}
