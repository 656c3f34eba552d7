//! Finds the first job that a claim can take.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use raftq_types::{command::Claim, ids::JobId, job::Job};

use crate::{
    scheduler::placement::{Capacity, Fit},
    state::{
        State,
        ready::{Lane, LaneKey, Lot, Obstacle, Rank, Size, SizeRange},
    },
};

/// Jobs and limit group slots that a search treats as taken, although the state does not record them yet.
#[derive(Debug, Default)]
pub struct Tentative {
    /// How many jobs to skip in each class, by the ID of its first job.
    skipped: BTreeMap<JobId, usize>,
    slots: BTreeMap<Arc<str>, u32>,
}

pub struct Search<'a> {
    pub state: &'a State,
    pub claim: &'a Claim,
    pub capacity: &'a Capacity,
    pub tentative: &'a Tentative,
    /// Accepts only jobs that need more than `1 / n` of the available cores or memory.
    pub larger_than_share: Option<u64>,
}

#[derive(Debug, Default)]
pub struct SearchResult {
    pub best: Option<Candidate>,
    /// The first jobs of classes that are not parked at their current obstacle.
    pub misparked: Vec<JobId>,
}

#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    pub rank: Rank,
    /// The first job of the candidate's class.
    pub head: JobId,
}

impl Tentative {
    pub fn take(&mut self, state: &State, candidate: Candidate) {
        *self.skipped.entry(candidate.head).or_default() += 1;
        for limit in state.live[&candidate.head].limits() {
            *self.slots.entry(limit.clone()).or_default() += 1;
        }
    }

    pub fn skip_class(&mut self, candidate: Candidate) {
        self.skipped.insert(candidate.head, usize::MAX);
    }

    fn exhausts(&self, state: &State, limit: &str) -> bool {
        self.slots.get(limit).is_some_and(|taken| state.free_limit_slots(limit).is_some_and(|free| free <= *taken))
    }
}

impl SearchResult {
    fn is_before(&self, rank: Rank) -> bool {
        self.best.is_some_and(|best| best.rank < rank)
    }
}

impl<'a> Search<'a> {
    pub fn new(state: &'a State, claim: &'a Claim, capacity: &'a Capacity) -> Self {
        static NOTHING: Tentative = Tentative { skipped: BTreeMap::new(), slots: BTreeMap::new() };
        Self { state, claim, capacity, tentative: &NOTHING, larger_than_share: None }
    }

    pub fn run(&self, queues: &[Arc<str>]) -> SearchResult {
        let mut result = SearchResult::default();
        let open = queues.iter().filter(|queue| !self.state.is_paused(queue));
        for (key, lane) in open.flat_map(|queue| self.state.ready.lanes(queue)) {
            if lane.first_rank().is_some_and(|first| !result.is_before(first)) && self.accepts_lane(key) {
                self.search_lane(key, lane, &mut result);
            }
        }
        result
    }

    fn accepts_lane(&self, key: &LaneKey) -> bool {
        self.claim.kinds.as_ref().is_none_or(|kinds| kinds.contains(&key.kind))
            && (self.claim.steps || !key.has_steps)
            && !(self.claim.gpu_jobs_only && key.resources.is_empty())
            && key.resources.iter().all(|name| self.capacity.named.largest_request(name) > 0)
            && !self.state.is_excluded(&key.excluded, &self.claim.worker, self.claim.pool)
    }

    fn search_lane(&self, key: &LaneKey, lane: &Lane, result: &mut SearchResult) {
        let named = key.resources.iter().map(|name| self.capacity.named.largest_request(name));
        let free = Size::of_free(&self.capacity.free, named.fold(0, u64::saturating_add));
        let may_fit = |sizes: &SizeRange| sizes.min.fits_in(&free) && self.is_large_enough(&sizes.max, &free);
        lane.visit_open_lots(&may_fit, |first, obstacle, lot| {
            if result.is_before(first) {
                return ControlFlow::Break(());
            }
            if !matches!(obstacle, Obstacle::Limit(limit) if self.tentative.exhausts(self.state, limit)) {
                self.search_lot(obstacle, lot, (&may_fit, &free), result);
            }
            ControlFlow::Continue(())
        });
    }

    fn search_lot(
        &self,
        obstacle: &Obstacle,
        lot: &Lot,
        (may_fit, free): (&impl Fn(&SizeRange) -> bool, &Size),
        result: &mut SearchResult,
    ) {
        let state = self.state;
        lot.visit_classes(may_fit, |listed| {
            if result.is_before(listed) {
                return ControlFlow::Break(());
            }
            let head = &*state.live[&listed.id];
            if state.rank(head) != listed || head.limits().iter().any(|limit| state.is_limit_closed(limit)) {
                debug_assert!(state.obstacle(head) != *obstacle, "an open lot is not what blocks its class");
                result.misparked.push(head.id);
            }
            let job = self.next_job(head).filter(|job| self.can_take(job, free));
            if let Some(rank) = job.map(|job| state.rank(job)).filter(|rank| !result.is_before(*rank)) {
                result.best = Some(Candidate { rank, head: head.id });
            }
            ControlFlow::Continue(())
        });
    }

    /// Returns the job that a class offers. This is its first job, unless that job is taken or suspended after a panic,
    /// or the last slot of a limit group is reserved for a later job of the class.
    fn next_job(&self, head: &'a Job) -> Option<&'a Job> {
        let state = self.state;
        let is_suspended = |id: JobId| state.faults.is_job_suspended(id);
        let first = match self.tentative.skipped.get(&head.id).copied().unwrap_or(0) {
            0 if !is_suspended(head.id) => head,
            skipped => {
                let class = state.indexes.class_of(head).filter(|class| skipped < class.len())?;
                &*state.live[&class.iter().map(|(_, id)| id).filter(|id| !is_suspended(*id)).nth(skipped)?]
            }
        };
        let Some(full) = state.first_full_limit(&first.shape, first.id) else { return Some(first) };
        let mut reserved = state.indexes.reserved_for(full).filter(|id| !is_suspended(*id)).map(|id| &*state.live[&id]);
        reserved.find(|job| {
            (&job.current_op().kind, &job.shape, job.excluded_workers())
                == (&head.current_op().kind, &head.shape, head.excluded_workers())
                && state.first_full_limit(&job.shape, job.id).is_none()
        })
    }

    fn can_take(&self, job: &Job, free: &Size) -> bool {
        !job.limits().iter().any(|limit| self.tentative.exhausts(self.state, limit))
            && self.state.place_on_claim(job, self.claim, self.capacity) == Some(Fit::Fits)
            && (self.larger_than_share.is_none()
                || self.is_large_enough(&Size::of_needs(&self.state.needs(job), 0), free))
    }

    fn is_large_enough(&self, size: &Size, free: &Size) -> bool {
        self.larger_than_share.is_none_or(|n| size.cores_milli > free.cores_milli / n || size.ram_mb > free.ram_mb / n)
    }
}
