//! Tells a claim which other workers are available, so that a limit group's slot goes to the most urgent job.
//!
//! A finish carries its own claim, so a busy worker would otherwise keep a slot forever. The state machine decides
//! which slots to leave ([`Claim::rivals`]), and reserves them briefly. An outdated rival therefore only delays a job.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use raftq_core::State;
use raftq_types::{
    command::{Claim, Free},
    ids::JobId,
};

use super::ClaimQueue;

/// How long a worker with free slots counts as available after a response. This covers the gap between long polls.
const BETWEEN_POLLS: Duration = Duration::from_secs(2);
const RECENT_MAX: usize = 1_024;
/// How many of a queue's oldest claims are examined, and how many of them become rivals.
const CANDIDATES_MAX: usize = 64;
const RIVALS_PER_QUEUE_MAX: usize = 8;
const RIVALS_MAX: usize = 32;
/// Limits the queues, kinds and resource groups in a rival's offer, which is copied into other workers' claims.
const NAMES_MAX: usize = 256;

/// The free slots of a worker whose claim has been answered.
pub(super) struct RecentOffer {
    claim: Claim,
    responded_at: Instant,
}

impl ClaimQueue {
    /// Returns whether a ready job had a limit group when a claim last looked. Otherwise, claims skip the state lock.
    pub fn may_have_rivals(&self) -> bool {
        self.has_limited_jobs.load(Ordering::Relaxed)
    }

    pub fn observe(&self, state: &State) {
        self.has_limited_jobs.store(state.has_limited_jobs(), Ordering::Relaxed);
    }

    /// Returns the offers of other workers that could run jobs for which this claim has to leave a slot. `ending` are
    /// the jobs whose leases end in the same request.
    pub fn rivals_of(&self, state: &State, claim: &Claim, ending: &[JobId]) -> Vec<Claim> {
        self.observe(state);
        let queues = state.contested_queues(claim, ending);

        let waiting = self.inner.lock();
        let now = Instant::now();
        let mut rivals: Vec<Claim> = Vec::new();
        for queue in queues {
            let numbers = waiting.queues.get(queue).into_iter().flat_map(|waiters| &waiters.claims);
            let polling = numbers.take(CANDIDATES_MAX).map(|number| &waiting.claims[number].offer.claim);
            let recent_offers =
                waiting.recent_offers.values().filter(|offer| offer.is_current(now)).map(|offer| &offer.claim);
            let offers = polling.chain(recent_offers.filter(|offer| offer.wanted.queues().contains(queue)));

            let count_max = RIVALS_MAX.min(rivals.len() + RIVALS_PER_QUEUE_MAX);
            for offer in offers.filter(|offer| is_rival(offer, claim)) {
                if rivals.len() < count_max && !rivals.iter().any(|rival| is_same_source(rival, offer)) {
                    rivals.push(offer.clone());
                }
            }
        }
        rivals
    }

    /// Remembers the slots that a claim has left free. The pool does not poll, so its offer lasts until it is replaced.
    pub fn record_response(&self, claim: &Claim, granted: usize) {
        let recent_offers = &mut self.inner.lock().recent_offers;
        let responded_at = Instant::now();
        let max = claim.free_slots().saturating_sub(u32::try_from(granted).unwrap_or(u32::MAX));

        if recent_offers.len() >= RECENT_MAX {
            recent_offers.retain(|_, offer| offer.is_current(responded_at));
        }

        recent_offers.remove(&claim.worker);
        if max > 0 && (claim.pool || recent_offers.len() < RECENT_MAX) {
            let claim = Claim { max, rivals: Vec::new(), ..claim.clone() };
            recent_offers.insert(claim.worker.clone(), RecentOffer { claim, responded_at });
        }
    }

    /// Forgets the free slots of a pool that no longer claims jobs.
    pub fn forget_offer(&self, worker: &str) {
        self.inner.lock().recent_offers.remove(worker);
    }
}

impl RecentOffer {
    fn is_current(&self, now: Instant) -> bool {
        self.claim.pool || now.duration_since(self.responded_at) < BETWEEN_POLLS
    }
}

fn is_same_source(claim: &Claim, other: &Claim) -> bool {
    (&claim.worker, claim.wanted.queues(), &claim.kinds) == (&other.worker, other.wanted.queues(), &other.kinds)
}

/// Returns whether an offer might take a job that the claim cannot take.
fn is_rival(offer: &Claim, claim: &Claim) -> bool {
    let filters = [(&offer.kinds, &claim.kinds), (&offer.resource_groups, &claim.resource_groups)];
    let name_count: usize = filters.iter().filter_map(|(offered, _)| offered.as_ref()).map(Vec::len).sum();
    if is_same_source(offer, claim) || name_count + offer.wanted.queues().len() > NAMES_MAX {
        return false;
    }

    let accepts_more = filters.into_iter().any(|filters| match filters {
        (_, None) => false,
        (None, Some(_)) => true,
        (Some(offered), Some(claimed)) => offered.iter().any(|name| !claimed.contains(name)),
    });
    let amounts = |claim: &Claim| {
        let Free { cores_milli, ram_mb, disk_mb, time_s } = claim.free.unwrap_or_default();
        [cores_milli, ram_mb, disk_mb, time_s].map(|amount| amount.unwrap_or(u64::MAX))
    };

    accepts_more
        || offer.wanted.queues().iter().any(|queue| !claim.wanted.queues().contains(queue))
        || amounts(offer).into_iter().zip(amounts(claim)).any(|(offered, claimed)| offered > claimed)
        || (!offer.named_resources.is_empty() && offer.named_resources != claim.named_resources)
        || (offer.steps && !claim.steps)
        || (offer.step_outcomes && !claim.step_outcomes)
        || (offer.undo && !claim.undo)
        || (claim.gpu_jobs_only && !offer.gpu_jobs_only)
}
