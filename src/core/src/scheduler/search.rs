//! Finds the first job that a claim can take.
//!
//! The search is a branch and bound over the tree of lots ([`super`]). It skips a subtree whose label or summary rules
//! out all of its jobs, or whose first job ranks after the best job so far. These tests only save time:
//! [`Search::can_take`] has the last word on each candidate.

use std::{
    cell::Cell,
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
};

use raftq_types::{command::Claim, ids::JobId, job::Job, resources::GPU};

use crate::{
    migrate::replay,
    rows::ProfileTurn,
    scheduler::{
        backfill::WorkerReservation,
        placement::{Capacity, Fit},
    },
    state::{
        State,
        ready::{Label, Lot, LotEntry, Rank, Size, Summary},
    },
};

/// Jobs and limit group slots that a search treats as taken, although the state does not record them yet.
#[derive(Debug, Default)]
pub struct Tentative {
    jobs: BTreeSet<JobId>,
    /// The first jobs of the classes to skip.
    classes: BTreeSet<JobId>,
    slots: BTreeMap<Arc<str>, u32>,
}

/// A claim, and the conditions that its next job must meet.
#[derive(Clone, Copy)]
pub struct Search<'a> {
    pub state: &'a State,
    pub claim: &'a Claim,
    pub capacity: &'a Capacity,
    pub tentative: &'a Tentative,
    /// Accepts only jobs that need more than this share of the capacity.
    pub larger_than_share: Option<Share>,
    /// Accepts only jobs that this reservation admits.
    pub reservation: Option<&'a WorkerReservation>,
    /// Whether to skip the jobs for which a worker already reserves capacity.
    pub skips_reserved_jobs: bool,
}

/// One part in `n` of a claim's remaining capacity.
#[derive(Clone, Copy)]
pub enum Share {
    Gpus(u64),
    CoresOrMemory(u64),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Rank,
    /// By priority and ID, regardless of turns.
    Age,
}

/// The search of one queue.
struct Traversal<'a> {
    search: &'a Search<'a>,
    queue: &'a Arc<str>,
    order: Order,
    /// The position of the best job so far, which can be in another queue.
    best: &'a Cell<Option<Rank>>,
}

impl Tentative {
    pub fn take(&mut self, job: &Job) {
        self.jobs.insert(job.id);
        for limit in job.limits() {
            *self.slots.entry(limit.clone()).or_default() += 1;
        }
    }

    pub fn skip_class(&mut self, state: &State, job: &Job) {
        self.classes.extend(state.indexes.class_of(job).and_then(|class| class.first()).map(|(_, id)| id));
    }

    fn exhausts(&self, state: &State, limit: &str) -> bool {
        self.slots.get(limit).is_some_and(|taken| state.free_limit_slots(limit).is_some_and(|free| free <= *taken))
    }
}

impl<'a> Search<'a> {
    pub fn new(state: &'a State, claim: &'a Claim, capacity: &'a Capacity) -> Self {
        static NOTHING: Tentative =
            Tentative { jobs: BTreeSet::new(), classes: BTreeSet::new(), slots: BTreeMap::new() };
        Self {
            state,
            claim,
            capacity,
            tentative: &NOTHING,
            larger_than_share: None,
            reservation: None,
            skips_reserved_jobs: false,
        }
    }

    /// Returns the first job of the queue that has the oldest job of the highest priority. Turns are compared only
    /// within a queue, because they would put a fair queue behind all other queues.
    pub fn run(&self, queues: &[Arc<str>]) -> Option<Rank> {
        let state = self.state;
        let has_own_order = |queue: &str| queues.len() > 1 && state.rules().turns_per_resource && state.is_fair(queue);

        let best = Cell::new(None);
        for queue in queues.iter().filter(|queue| !state.is_paused(queue)) {
            self.search_queue(queue, if has_own_order(queue) { Order::Age } else { Order::Rank }, &best);
        }

        if queues.len() == 1 {
            return best.get();
        }

        // Age has only chosen the queue. Within a fair queue, the turns choose the job.
        let queue = &state.live[&best.get()?.id].shape.queue;
        if has_own_order(queue) {
            best.set(None);
            self.search_queue(queue, Order::Rank, &best);
        }
        best.get()
    }

    /// Returns whether the claim could take this ready job, if the job is in one of its queues.
    fn can_take(&self, job: &Job) -> bool {
        let state = self.state;
        self.is_open(job)
            && state.place_on_claim(job, self.claim, self.capacity) == Some(Fit::Fits)
            && (self.larger_than_share.is_none() || self.is_job_large_enough(job))
            && self.reservation.is_none_or(|reservation| reservation.admits(state, self.capacity, job))
    }

    /// Returns whether a ready job waits for nothing but a worker.
    pub(super) fn is_open(&self, job: &Job) -> bool {
        let is_full = |limit| self.tentative.exhausts(self.state, limit) || self.state.is_limit_full(limit, job);
        self.is_visible(job.id) && !job.limits().iter().any(|limit| is_full(limit))
    }

    /// Looks up the lots of the claim's resources and kinds, so that other lots cost nothing.
    fn search_queue(&self, queue: &Arc<str>, order: Order, best: &Cell<Option<Rank>>) {
        let lots = &self.state.ready.lots;
        let traversal = Traversal { search: self, queue, order, best };

        // A queue has one root for each first named resource, and one for the jobs that request none.
        for resource in self.capacity.named.0.keys().map(Some).chain([None]) {
            let Some(root) = lots.find(Label::Queue(queue.clone(), resource.cloned()), None) else { continue };
            let accepts = self.size_filter(resource);

            let Some(kinds) = &self.claim.kinds else {
                traversal.visit(root, ProfileTurn::default(), &accepts);
                continue;
            };
            for lot in kinds.iter().filter_map(|kind| lots.find(Label::Kind(kind.clone()), Some(root.id))) {
                traversal.visit(lot, ProfileTurn::default(), &accepts);
            }
            if self.state.claims_any_function(self.claim) {
                self.state.function_lots(root).for_each(|lot| traversal.visit(lot, ProfileTurn::default(), &accepts));
            }
        }
    }

    /// Returns a test of whether a subtree below the root of this resource can contain a job of a suitable size.
    fn size_filter(&self, resource: Option<&Arc<str>>) -> impl Fn(&Summary) -> bool {
        let free = self.capacity.size(resource);
        let reserved = self.reservation.map(|reservation| (&reservation.backfill, reservation.spare.size(resource)));

        move |summary| {
            let gpus_milli = largest_gpu_request(resource, summary);
            summary.min.fits_in(&free)
                && self.is_large_enough(&summary.max, gpus_milli)
                && (!self.claim.gpu_jobs_only || gpus_milli > 0)
                && reserved.is_none_or(|(backfill, spare)| summary.min.fits_in(&spare) || backfill.may_admit(summary))
        }
    }

    /// Returns false for a job that the index lists as ready, but that this search must pass over.
    fn is_visible(&self, id: JobId) -> bool {
        let is_reserved = || self.state.reserving_worker(&self.state.live[&id]).is_some();
        !(self.tentative.jobs.contains(&id)
            || self.state.faults.is_job_suspended(id)
            || (self.skips_reserved_jobs && is_reserved()))
    }

    fn is_job_large_enough(&self, job: &Job) -> bool {
        let gpus_milli = job.shape.resources.get(GPU).copied().unwrap_or(0);
        self.is_large_enough(&Size::of_needs(&self.state.needs(job), 0), gpus_milli)
    }

    fn is_large_enough(&self, size: &Size, gpus_milli: u64) -> bool {
        match self.larger_than_share {
            None => true,
            Some(Share::Gpus(n)) => gpus_milli > self.capacity.named.largest_request(GPU) / n,
            Some(Share::CoresOrMemory(n)) => {
                let free = self.capacity.size(None);
                size.cores_milli > free.cores_milli / n || size.ram_mb > free.ram_mb / n
            }
        }
    }

    fn accepts(&self, label: &Label) -> bool {
        match label {
            Label::Resource(name) => self.capacity.named.largest_request(name) > 0,
            Label::Excluded(workers) => !self.state.is_excluded(workers, &self.claim.worker, self.claim.pool),
            Label::Steps => self.claim.steps,
            Label::StepOutcomes => self.claim.step_outcomes,
            Label::Undo => self.claim.undo,
            Label::Limit(limit) => !self.tentative.exhausts(self.state, limit),
            Label::Queue(..) | Label::Kind(_) | Label::Tenant(..) | Label::Profile(..) => true,
        }
    }

    /// Returns the job that a class offers, which is usually its first job.
    fn offered_job(&self, head: JobId) -> Option<&'a Job> {
        let state = self.state;
        if self.tentative.classes.contains(&head) {
            return None;
        }

        // A chain shares its class with the single calls of its function, and must not hide them.
        let skips_chains = state.claims_any_function(self.claim);
        let is_offered =
            |id: JobId| self.is_visible(id) && (!skips_chains || state.claims_kind_of(self.claim, &state.live[&id]));
        let id = if is_offered(head) {
            head
        } else {
            let class = state.indexes.class_of(&state.live[&head])?;
            class.iter().map(|(_, id)| id).find(|id| is_offered(*id))?
        };
        let job = &*state.live[&id];
        if state.rules().backfilling { Some(job) } else { replay::starvation::offered_job(state, job) }
    }
}

impl Traversal<'_> {
    fn visit(&self, lot: &Lot, turn: ProfileTurn, accepts: &dyn Fn(&Summary) -> bool) {
        let state = self.search.state;
        if !self.search.accepts(&lot.label) {
            return;
        }

        // The keys within a lot ignore the turns of the lot and its ancestors, so the latest turn is passed down.
        let turn = turn.max(lot.status.turn);

        if let Label::Limit(limit) = &lot.label
            && let Some(backfill) = state.limit_backfill(limit)
        {
            // All free slots are reserved. The jobs that they are reserved for need not be the first of their classes.
            let reserved = state.indexes.reserved_for(limit).map(|id| &*state.live[&id]);
            reserved.filter(|job| job.shape.queue == *self.queue).for_each(|job| self.consider(job));
            return self.visit_entries(lot, turn, &|summary| accepts(summary) && backfill.may_admit(summary));
        }
        self.visit_entries(lot, turn, accepts);
    }

    fn visit_entries(&self, lot: &Lot, turn: ProfileTurn, accepts: &dyn Fn(&Summary) -> bool) {
        let visit_entry = |first: Rank, entry: &LotEntry| match entry {
            LotEntry::Class => self.search.offered_job(first.id).into_iter().for_each(|job| self.consider(job)),
            LotEntry::Lot(id) => self.visit(self.search.state.ready.lots.get(*id), turn, accepts),
        };

        // The entries are sorted by rank, so a search by age has only the summaries to guide it.
        if self.order == Order::Age {
            let may_improve = |summary: &Summary| self.improves(Rank::by_age(summary.oldest)) && accepts(summary);
            return lot.entries.visit_oldest_first(&may_improve, &visit_entry);
        }

        // No job ranks before the key of its entry, so the first key that is too late ends the search of this lot.
        let _ = lot.entries.visit(accepts, &mut |first, entry| {
            if !self.improves(first.not_before(turn)) {
                return ControlFlow::Break(());
            }
            visit_entry(first, entry);
            ControlFlow::Continue(())
        });
    }

    fn consider(&self, job: &Job) {
        let position = match self.order {
            Order::Rank => self.search.state.rank(job),
            Order::Age => Rank::by_age((job.priority(), job.id)),
        };
        if self.improves(position) && self.search.can_take(job) {
            self.best.set(Some(position));
        }
    }

    fn improves(&self, position: Rank) -> bool {
        self.best.get().is_none_or(|best| position < best)
    }
}

impl Capacity {
    /// Returns the size to compare with the classes whose first named resource is this one.
    fn size(&self, resource: Option<&Arc<str>>) -> Size {
        Size::of_free(&self.free, resource.map_or(0, |name| self.named.largest_request(name)))
    }
}

/// Returns an upper bound for the GPU requests of the classes whose first named resource is this one.
fn largest_gpu_request(first_resource: Option<&Arc<str>>, summary: &Summary) -> u64 {
    match first_resource.map(|name| (**name).cmp(GPU)) {
        // A summary covers only the first resource.
        Some(Ordering::Less) => u64::MAX,
        Some(Ordering::Equal) => summary.max.named_milli,
        // The names are sorted, so `gpu` would have come first.
        Some(Ordering::Greater) | None => 0,
    }
}
