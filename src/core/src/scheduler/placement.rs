//! Decides whether a worker can run a job.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::{Claim, Free, pool_name},
    job::{
        ExcludedWorkers, Exclusion, Job, JobShape, KIND_EXEC, KIND_EXEC_AS, KIND_EXEC_TO_FILES, KIND_SLEEP,
        LossHistory, Needs, is_command,
    },
    resources::{DeviceIds, GPU, Supplies, WorkerDevices},
};

use crate::{
    migrate::replay,
    rows::WorkerOffer,
    state::{State, gpu_pauses::HostGpu},
};

/// How a job compares with a worker that serves its queue and kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    Fits,
    TooSmall,
    /// The worker failed to start the job, or holds a job that must not run next to it.
    Excluded,
}

/// Whether a known worker is claiming jobs, from most to least available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Availability {
    Active,
    Paused,
    /// The worker left a few minutes ago and may be restarting.
    Departed,
    /// The pool of a member that is not the leader.
    Standby,
    /// A pool that is inactive or has no slots, or that must not run commands.
    Off,
}

/// The result for all known workers with the same offer. The most suitable of these workers determines the result.
#[derive(Clone, Copy, Debug)]
pub struct Placement<'a> {
    pub offer: &'a WorkerOffer,
    pub availability: Availability,
    pub fit: Fit,
}

/// Whether a worker would take a job that fits. A more suitable worker sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Eligibility {
    pub is_excluded: bool,
    pub availability: Availability,
}

/// The resources that a claim has left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    pub free: Free,
    pub named: Supplies,
    /// `None` if the claim does not identify its GPUs.
    pub gpus: Option<Arc<WorkerDevices>>,
    /// The host of these GPUs.
    gpu_host: Option<Arc<str>>,
}

/// The leader's pool before it has registered. Like any worker that does not report resources, it is assumed to fit.
static UNREGISTERED_POOL: WorkerOffer = WorkerOffer {
    is_pool: true,
    resources: None,
    queues: Vec::new(),
    named_resources: Supplies(std::collections::BTreeMap::new()),
    exposes_the_node: false,
    claims: None,
};

impl Eligibility {
    const BEST: Self = Self { is_excluded: false, availability: Availability::Active };
    const DEPARTED: Self = Self { is_excluded: false, availability: Availability::Departed };
    const WORST: Self = Self { is_excluded: true, availability: Availability::Off };
}

impl Placement<'_> {
    pub fn can_run_now(&self) -> bool {
        self.fit == Fit::Fits && self.availability == Availability::Active
    }

    /// Returns whether the worker is expected to run a command that another worker failed to start. A worker that does
    /// not list its queues might never claim the job.
    pub fn can_take_over(&self) -> bool {
        let lists_queues = self.offer.is_pool || !self.offer.queues.is_empty();
        lists_queues && self.fit == Fit::Fits && self.availability <= Availability::Departed
    }
}

impl Capacity {
    pub fn of_claim(claim: &Claim) -> Self {
        let devices = || Arc::new(WorkerDevices { worker: claim.worker.clone(), ids: claim.gpu_ids.clone() });
        let gpus = (!claim.gpu_ids.is_empty()).then(devices);
        let gpu_host = gpus.is_some().then(|| Arc::from(&*claim.host));
        Self { free: claim.free.unwrap_or_default(), named: claim.named_resources.clone(), gpus, gpu_host }
    }

    /// Subtracts the effective needs of a job, including learned and raised values. Returns the job's GPUs.
    pub fn take(&mut self, state: &State, job: &Job) -> DeviceIds {
        self.free.take(&state.needs(job));
        let (Some(gpus), Some(is_usable)) = (&self.gpus, self.usable_gpus(state, job)) else {
            self.named.take(&job.shape.resources);
            return DeviceIds::new();
        };

        let assignment = self.named.take_gpus_at(&job.shape.resources, |at| is_usable[at]).unwrap_or_default();
        assignment.get(GPU).into_iter().flatten().map(|share| gpus.ids[share.device].clone()).collect()
    }

    /// Returns the named resources that this job can use.
    pub fn named_for(&self, state: &State, job: &Job) -> Cow<'_, Supplies> {
        match self.usable_gpus(state, job) {
            Some(is_usable) => Cow::Owned(self.named.with_gpus_at(|at| is_usable[at])),
            None => Cow::Borrowed(&self.named),
        }
    }

    fn usable_gpus(&self, state: &State, job: &Job) -> Option<Vec<bool>> {
        let gpus = self.gpus.as_ref().filter(|_| job.shape.resources.contains_key(GPU))?;
        let mut is_usable = state.usable_gpus(job, &gpus.worker, &gpus.ids);

        // The first claim of a restarted worker can overtake its registration.
        let is_registered = state.workers.all().get(&*gpus.worker).is_some_and(|worker| worker.more.gpu_host.is_some());
        if let Some(host) = self.gpu_host.as_deref().filter(|_| !is_registered) {
            for (id, is_usable) in gpus.ids.iter().zip(&mut is_usable) {
                *is_usable &= !state.gpu_pauses.contains(HostGpu { host, id, uuid: None });
            }
        }
        Some(is_usable)
    }

    /// Adds the needs of a leased job back, on the GPUs that its lease names if there are any.
    pub fn give(&mut self, state: &State, job: &Job) {
        self.free.give(&state.needs(job));
        let leased = job.lease().map(|lease| &lease.gpus).filter(|leased| !leased.is_empty());
        let Some((gpus, leased)) = self.gpus.as_ref().zip(leased) else { return self.named.give(&job.shape.resources) };

        let mut other_resources = job.shape.resources.clone();
        let gpu_milli = other_resources.remove(GPU).unwrap_or(0);
        self.named.give(&other_resources);
        for (device, _) in gpus.ids.iter().enumerate().filter(|(_, id)| leased.contains(id)) {
            self.named.give_gpu_at(device, gpu_milli);
        }
    }

    pub fn fits(&self, state: &State, job: &Job) -> bool {
        has_room(job, &state.needs(job), &self.free, &self.named_for(state, job))
    }
}

/// Compares a job with the resources of a worker. Every placement decision ends here.
fn has_room(job: &Job, needs: &Needs, free: &Free, named: &Supplies) -> bool {
    free.fits(needs) && named.fits(&job.shape.resources)
}

/// Returns whether the claim's kind and resource group filters match, and the worker can replay the job's steps.
pub fn claim_accepts(claim: &Claim, kind: &Arc<str>, shape: &JobShape) -> bool {
    claim.kinds.as_ref().is_none_or(|kinds| kinds.contains(kind)) && claim_accepts_shape(claim, shape)
}

fn claim_accepts_shape(claim: &Claim, shape: &JobShape) -> bool {
    let is_in = |groups: &Vec<Arc<str>>| shape.resource_group.as_ref().is_some_and(|group| groups.contains(group));
    claim.resource_groups.as_ref().is_none_or(is_in)
        && (claim.steps || !shape.has_steps)
        && (claim.step_outcomes || !shape.needs_outcome_worker)
        && (claim.undo || !shape.needs_undo_worker)
        && (!claim.gpu_jobs_only || shape.resources.contains_key(GPU))
}

impl State {
    /// Compares a job with a claim on its queue. Returns `None` if the claim does not accept the job.
    pub fn place_on_claim(&self, job: &Job, claim: &Claim, capacity: &Capacity) -> Option<Fit> {
        if !self.claims_kind_of(claim, job) || !claim_accepts_shape(claim, &job.shape) {
            return None;
        }
        if !capacity.fits(self, job) {
            return Some(Fit::TooSmall);
        }

        let is_excluded = self.is_excluded(job.excluded_workers(), &claim.worker, claim.pool)
            || self.must_avoid_neighbors(job, &claim.worker);
        Some(if is_excluded { Fit::Excluded } else { Fit::Fits })
    }

    /// Returns whether the job must not join the jobs that this worker holds, because one of them may crash it.
    pub(crate) fn must_avoid_neighbors(&self, job: &Job, worker: &str) -> bool {
        let history = job.shape.loss_history;
        history != LossHistory::Clean && self.indexes.loss_histories_on(worker).any(|held| held.conflicts_with(history))
    }

    /// Compares a job with all known workers that serve its queue and kind.
    pub fn placements<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = Placement<'a>> {
        self.placements_excluding(job, job.excluded_workers())
    }

    /// Like [`Self::placements`], as if the job excluded these workers.
    pub(crate) fn placements_excluding<'a>(
        &'a self,
        job: &'a Job,
        excluded: &'a ExcludedWorkers,
    ) -> impl Iterator<Item = Placement<'a>> {
        let needs = self.needs(job);
        self.serving_offers(job, excluded).map(move |(offer, eligibility)| placement(job, &needs, offer, eligibility))
    }

    /// Compares a job with one registered worker. Returns `None` if the worker does not serve the job.
    pub fn worker_placement(&self, job: &Job, worker: &str) -> Option<Placement<'_>> {
        let offer = self.workers.offer_of(worker).filter(|offer| self.serves(offer, job))?;
        Some(placement(job, &self.needs(job), offer, self.eligibility(offer, worker, job, job.excluded_workers())))
    }

    /// Returns whether workers serve the job, but all of them are too small. The `hold_impossible` policy suspends
    /// these jobs. Departed workers and standby pools can prevent that, because they may serve the job soon.
    pub fn is_too_large(&self, job: &Job) -> bool {
        if !self.rules().unified_placement {
            return replay::placement::is_unschedulable(self, &job.current_op().kind, &job.shape);
        }
        let workers = || self.placements(job).filter(|placement| placement.availability != Availability::Off);
        workers().any(|placement| placement.availability != Availability::Departed)
            && workers().all(|placement| placement.fit == Fit::TooSmall)
    }

    /// Returns whether a job excludes workers although no other worker remains or may be restarting.
    pub(crate) fn is_stranded(&self, job: &Job) -> bool {
        self.rules().lasting_exclusions
            && !job.excluded_workers().is_empty()
            && !self.placements(job).any(|placement| placement.can_take_over())
    }

    /// Returns whether a present worker is large enough for a job that was suspended as unschedulable.
    pub(crate) fn has_large_enough_worker(&self, job: &Job) -> bool {
        if !self.rules().unified_placement {
            return replay::placement::has_fitting_offer(self, &job.current_op().kind, &job.shape);
        }
        let is_present = |availability| !matches!(availability, Availability::Off | Availability::Departed);
        self.placements(job).any(|placement| placement.fit != Fit::TooSmall && is_present(placement.availability))
    }

    /// Returns whether the built-in pool runs jobs of this kind and shape when it is on.
    pub fn pool_accepts(&self, kind: &str, shape: &JobShape) -> bool {
        let is_built_in = match kind {
            KIND_EXEC | KIND_SLEEP => true,
            KIND_EXEC_TO_FILES => self.rules().pool_runs_exec_to_files,
            KIND_EXEC_AS => self.rules().pool_runs_exec_as,
            _ => false,
        };
        is_built_in && self.pool.queues.contains(&shape.queue)
    }

    pub fn is_pool_on(&self) -> bool {
        self.pool.active && self.pool.size > 0
    }

    /// Identifies the current process of a worker. A worker that is not registered has no known identity.
    pub(crate) fn worker_instance(&self, worker: &str, is_pool: bool) -> u64 {
        if is_pool {
            return self.position().leader_term.incarnation;
        }
        self.remote_instance(worker)
    }

    fn remote_instance(&self, worker: &str) -> u64 {
        self.workers.all().get(worker).map_or(0, |record| record.capabilities.instance)
    }

    pub(crate) fn is_excluded(&self, excluded: &ExcludedWorkers, worker: &str, is_pool: bool) -> bool {
        excluded.get(worker).is_some_and(|exclusion| match exclusion {
            Exclusion::Backoff => true,
            Exclusion::Instance(instance) => *instance == self.worker_instance(worker, is_pool),
        })
    }

    /// Returns whether the exclusion of a remote worker applies to a process that has since been replaced.
    pub(crate) fn has_restarted_since_exclusion(&self, excluded: &ExcludedWorkers, worker: &str) -> bool {
        matches!(excluded.get(worker), Some(Exclusion::Instance(instance)) if *instance != self.remote_instance(worker))
    }

    /// Returns each offer that serves the job, with the eligibility of its most suitable worker.
    pub(super) fn serving_offers<'a>(
        &'a self,
        job: &'a Job,
        excluded: &'a ExcludedWorkers,
    ) -> impl Iterator<Item = (&'a WorkerOffer, Eligibility)> {
        let serving = self.workers.by_offer().filter(|(offer, _)| self.serves(offer, job));
        let registered = serving.map(|(offer, workers)| (offer, self.best_worker(offer, workers, job, excluded)));

        let leading_pool = self.serves(&UNREGISTERED_POOL, job).then(|| self.leading_pool());
        let unregistered = leading_pool
            .filter(|pool| !self.workers.all().contains_key(pool))
            .map(|pool| (&UNREGISTERED_POOL, self.eligibility(&UNREGISTERED_POOL, &pool, job, excluded)));

        let departed = self.feasibility_scan.departed().filter(|offer| self.serves(offer, job));
        registered.chain(unregistered).chain(departed.map(|offer| (offer, Eligibility::DEPARTED)))
    }

    fn best_worker(
        &self,
        offer: &WorkerOffer,
        workers: &BTreeSet<Arc<str>>,
        job: &Job,
        excluded: &ExcludedWorkers,
    ) -> Eligibility {
        let mut best = Eligibility::WORST;
        for worker in workers {
            best = best.min(self.eligibility(offer, worker, job, excluded));

            // Many workers can share an offer, and the first one usually settles the question.
            if best == Eligibility::BEST {
                break;
            }
        }
        best
    }

    fn eligibility(&self, offer: &WorkerOffer, worker: &str, job: &Job, excluded: &ExcludedWorkers) -> Eligibility {
        Eligibility {
            is_excluded: self.is_excluded(excluded, worker, offer.is_pool),
            availability: self.availability(offer, worker, job),
        }
    }

    /// Returns a hash of the registered worker processes that could claim the job.
    pub(crate) fn serving_processes(&self, job: &Job) -> u64 {
        let serving = self.workers.processes_by_offer().filter(|(offer, _)| self.serves(offer, job));
        serving.fold(0, |all, (_, processes)| all ^ processes)
    }

    fn serves(&self, offer: &WorkerOffer, job: &Job) -> bool {
        let kind = &job.current_op().kind;
        if offer.is_pool { self.pool_accepts(kind, &job.shape) } else { offer.accepts(self.rules(), kind, &job.shape) }
    }

    fn availability(&self, offer: &WorkerOffer, worker: &str, job: &Job) -> Availability {
        let must_not_run =
            || offer.exposes_the_node && self.access.requires_command_isolation() && is_command(&job.current_op().kind);
        if offer.is_pool && (!self.is_pool_on() || must_not_run()) {
            Availability::Off
        } else if offer.is_pool && *self.leading_pool() != *worker {
            Availability::Standby
        } else if self.is_worker_paused(worker) {
            Availability::Paused
        } else {
            Availability::Active
        }
    }

    fn leading_pool(&self) -> Arc<str> {
        pool_name(self.position().leader_term.node)
    }
}

fn placement<'a>(job: &Job, needs: &Needs, offer: &'a WorkerOffer, eligibility: Eligibility) -> Placement<'a> {
    let fit = if !has_room(job, needs, &offer.resources.unwrap_or_default(), &offer.named_resources) {
        Fit::TooSmall
    } else if eligibility.is_excluded {
        Fit::Excluded
    } else {
        Fit::Fits
    };
    Placement { offer, availability: eligibility.availability, fit }
}
