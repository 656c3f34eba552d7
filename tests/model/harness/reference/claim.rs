//! Claims. A claim takes the first eligible jobs, or exactly the jobs that it lists.

use std::sync::Arc;

use raftq_types::{
    applied::ClaimGrant,
    command::{Claim, ClaimTarget, Free},
    ids::{JobId, LeaseId},
    job::{Needs, Status},
    refusal::Refusal,
    resources::{GPU, ResourceRequests, Supplies},
};

use super::{
    Model,
    dependencies::Dependency,
    job::{Job, Lease, OpStatus},
    order::most_urgent,
    rejections::not_claimable,
    validation::{invalid_claim, reject_if_invalid},
};

/// A claim in progress.
pub struct Claimant {
    pub claim: Claim,
    /// The resources that remain after the grants so far.
    pub capacity: Capacity,
    is_prefetching: bool,
    granted_bytes: usize,
}

/// An unspecified amount in `free` is unlimited, whereas an unspecified named resource is absent.
#[derive(Clone, Default, PartialEq)]
pub struct Capacity {
    pub free: Free,
    pub named: Supplies,
}

impl Claimant {
    pub(super) fn new(claim: &Claim) -> Self {
        let capacity = Capacity { free: claim.free.unwrap_or_default(), named: claim.named_resources.clone() };
        Self { claim: claim.clone(), capacity, is_prefetching: false, granted_bytes: 0 }
    }

    fn is_full(&self) -> bool {
        self.granted_bytes >= 16 << 20
    }
}

fn accepts(claim: &Claim, job: &Job) -> bool {
    let group = job.spec.policy.resource_group.as_ref();
    claim.kinds.as_ref().is_none_or(|kinds| kinds.iter().any(|kind| &**kind == job.kind()))
        && claim.resource_groups.as_ref().is_none_or(|groups| group.is_some_and(|group| groups.contains(group)))
}

impl Capacity {
    pub(super) fn take(&mut self, needs: &Needs, resources: &ResourceRequests) {
        self.adjust(needs, u64::saturating_sub);
        self.named.take(resources);
    }

    pub(super) fn give(&mut self, needs: &Needs, resources: &ResourceRequests) {
        self.adjust(needs, u64::saturating_add);
        self.named.give(resources);
    }

    /// Time is not consumed, because jobs run concurrently.
    fn adjust(&mut self, needs: &Needs, by: fn(u64, u64) -> u64) {
        let free = &mut self.free;
        free.cores_milli = free.cores_milli.map(|free| by(free, needs.cores_milli.into()));
        free.ram_mb = free.ram_mb.map(|free| by(free, needs.ram_mb));
        free.disk_mb = free.disk_mb.map(|free| by(free, needs.disk_mb));
    }
}

impl Model {
    pub(super) fn claim(&mut self, claim: &Claim) -> Result<Vec<Result<ClaimGrant, Refusal>>, Refusal> {
        reject_if_invalid(invalid_claim(claim))?;
        let claimant = &mut Claimant::new(claim);

        let grants = match &claim.wanted {
            ClaimTarget::Ids(ids) | ClaimTarget::AnyState(ids) => {
                return Ok(ids.iter().map(|id| self.claim_by_id(claimant, *id)).collect());
            }
            _ if self.paused_workers.contains(&*claim.worker) => Vec::new(),
            ClaimTarget::Queues(_) => self.fill_slots(claimant, claim.max as usize),
            ClaimTarget::Ahead { queues, slots } => {
                let mut grants = self.fill_slots(claimant, claim.max.min(*slots) as usize);
                claimant.is_prefetching = grants.len() == *slots as usize;
                while claimant.is_prefetching
                    && !claimant.is_full()
                    && grants.len() < claim.max as usize
                    && let Some(id) = self.next_to_prefetch(claimant, queues)
                {
                    grants.push(self.grant(claimant, id));
                }
                grants
            }
        };
        Ok(grants.into_iter().map(Ok).collect())
    }

    fn fill_slots(&mut self, claimant: &mut Claimant, slots: usize) -> Vec<ClaimGrant> {
        let idle = self.idle_capacity(&claimant.claim);
        let mut rivals = self.rivals(&claimant.claim);
        let mut grants = Vec::new();
        while grants.len() < slots
            && !claimant.is_full()
            && let Some(id) = self.next_job(claimant, &[]).map(|job| job.id)
        {
            if !self.fail_if_overdue(id) && !self.reserve_before(claimant, &idle, &mut rivals, id) {
                grants.push(self.grant(claimant, id));
            }
        }
        grants
    }

    /// With `largest_first`, a job that uses more than half of the free GPUs comes first, then a job that uses more than
    /// a quarter, and so on. Cores and memory follow in the same way.
    pub(super) fn next_job(&self, claimant: &Claimant, promised: &[JobId]) -> Option<&Job> {
        let capacity = &claimant.capacity;
        let drain = self.drain(claimant, promised);
        let mut jobs = self.eligible(&claimant.claim, capacity, promised);
        jobs.retain(|job| drain.as_ref().is_none_or(|drain| self.drain_admits(drain, capacity, job)));

        let exceeds = |job: &Job, (is_gpus, share): (bool, u64)| {
            let needs = self.needs(job);
            let free = capacity.free;
            if is_gpus {
                return job
                    .spec
                    .resources
                    .get(GPU)
                    .is_some_and(|milli| *milli > capacity.named.largest_request(GPU) / share);
            }
            free.cores_milli.is_some_and(|free| u64::from(needs.cores_milli) > free / share)
                || free.ram_mb.is_some_and(|free| needs.ram_mb > free / share)
        };

        let shares = [true, false].into_iter().flat_map(|is_gpus| [2, 4, 8, 16].map(|share| (is_gpus, share)));
        let large = shares
            .filter(|_| claimant.claim.largest_first)
            .find_map(|share| most_urgent(jobs.iter().copied().filter(|job| exceeds(job, share))));
        let first = large.or_else(|| most_urgent(jobs));

        let reserved = drain.filter(|drain| drain.blockers == 0).map(|drain| &self.jobs[&drain.job]);
        reserved.filter(|reserved| first.is_none_or(|first| reserved.priority() <= first.priority())).or(first)
    }

    /// Returns the first job, if it needs nothing but a slot, can safely wait on the worker, and overtakes no other job.
    fn next_to_prefetch(&self, claimant: &Claimant, queues: &[Arc<str>]) -> Option<JobId> {
        let job = most_urgent(self.eligible(&claimant.claim, &Capacity::default(), &[]))?;
        let can_wait = !job.would_fail_if_lost() && job.spec.policy.max_fails.is_none() && job.expires_at().is_none();
        let is_first = self.constrained(queues).iter().all(|other| other.urgency() > job.urgency());
        (can_wait && is_first && self.needs(job) == Needs::default()).then_some(job.id)
    }

    /// Returns the jobs that the claim could take with this capacity, after its rivals have taken the promised jobs.
    pub(super) fn eligible(&self, claim: &Claim, capacity: &Capacity, promised: &[JobId]) -> Vec<&Job> {
        let open = self.live().filter(|job| self.is_open_to(job, claim.wanted.queues()) && self.is_left(job, promised));
        open.filter(|job| self.is_placeable(claim, capacity, job)).collect()
    }

    /// Returns whether a job and a slot in each of its groups remain after the promised jobs.
    pub(super) fn is_left(&self, job: &Job, promised: &[JobId]) -> bool {
        let taken = |name: &str| promised.iter().filter(|id| self.jobs[id].is_limited_by(name)).count();
        !promised.contains(&job.id)
            && self.has_slots(job)
            && job
                .limit_groups()
                .iter()
                .all(|name| self.free_slots(name).is_none_or(|free| taken(name) < free as usize))
    }

    pub(super) fn is_placeable(&self, claim: &Claim, capacity: &Capacity, job: &Job) -> bool {
        accepts(claim, job)
            && self.fits(capacity, job)
            && !self.is_excluded(&job.wait.placement.excluded, &claim.worker, claim.pool)
            && !self.must_avoid(job, &claim.worker)
    }

    /// Returns the ready jobs that need a limit group or a named resource, by priority and ID.
    fn constrained(&self, queues: &[Arc<str>]) -> Vec<&Job> {
        let mut jobs: Vec<&Job> = self.live().filter(|job| self.is_open_to(job, queues)).collect();
        jobs.retain(|job| !job.spec.limits.is_empty() || !job.spec.resources.is_empty());
        jobs.sort_by_key(|job| job.urgency());
        jobs
    }

    pub(super) fn is_open_to(&self, job: &Job, queues: &[Arc<str>]) -> bool {
        job.status() == Status::Queued && queues.contains(&job.spec.queue) && !self.is_paused(&job.spec.queue)
    }

    pub(super) fn fits(&self, capacity: &Capacity, job: &Job) -> bool {
        let needs = self.needs(job);
        let free = capacity.free;
        let within = |need: u64, free: Option<u64>| free.is_none_or(|free| need <= free);
        within(needs.cores_milli.into(), free.cores_milli)
            && within(needs.ram_mb, free.ram_mb)
            && within(needs.disk_mb, free.disk_mb)
            && within(needs.time_s, free.time_s)
            && capacity.named.fits(&job.spec.resources)
    }

    /// A claim by ID ignores exclusions and the losses of the jobs that the worker holds.
    fn claim_by_id(&mut self, claimant: &mut Claimant, id: JobId) -> Result<ClaimGrant, Refusal> {
        self.fail_if_overdue(id);
        let job = self.jobs.get(&id).ok_or(Refusal::NotFound { id })?;
        let status = job.status();

        if let Some((_, lease)) = job.leased_op() {
            return Err(Refusal::Claimed { owner: lease.worker.clone() });
        }
        if status.is_final() {
            return Err(Refusal::Finished { status });
        }

        let is_ready = match claimant.claim.wanted {
            ClaimTarget::AnyState(_) => job.depends[job.current()].iter().all(Dependency::is_met),
            _ => status == Status::Queued && !self.is_paused(&job.spec.queue),
        };
        let is_suitable = !claimant.is_full() && accepts(&claimant.claim, job) && self.fits(&claimant.capacity, job);
        if !is_ready || !is_suitable || !self.has_slots(job) || self.paused_workers.contains(&*claimant.claim.worker) {
            return Err(not_claimable(status));
        }
        Ok(self.grant(claimant, id))
    }

    fn grant(&mut self, claimant: &mut Claimant, id: JobId) -> ClaimGrant {
        self.last_lease = LeaseId(self.last_lease.0 + 1);
        let job = &self.jobs[&id];
        let claim = &claimant.claim;
        claimant.capacity.take(&self.needs(job), &job.spec.resources);
        claimant.granted_bytes += job.spec.bytes() + job.output_bytes();

        let length_ms = claim.lease_ms.unwrap_or(job.spec.policy.lease_ms);
        let lease = Lease {
            id: self.last_lease,
            worker: claim.worker.clone(),
            host: claim.host.clone(),
            pid: if claimant.is_prefetching { 0 } else { claim.pid },
            prefetched: claimant.is_prefetching,
            leader_term: claim.pool.then_some(self.leader_term),
            length_ms,
            deadline: (!claim.pool).then(|| self.now.cluster.after(length_ms)),
            log_next: 0,
            cancel_after: false,
            hold_after: false,
            time_limit: None,
            grace_until: None,
        };

        let starts = claim.start || (claim.start_rerunnable && !job.would_fail_if_lost());
        self.count_against_rates(id);
        let wall = self.now.wall;
        let job = self.job_mut(id);
        job.wait.suspension = None;
        job.wait.set_start(None);
        let number = job.current();
        let op = &mut job.ops[number];
        op.reserved_at = Some(wall);
        op.exec_at = None;
        op.lease_ended_at = None;
        op.status = if starts { OpStatus::Running(lease) } else { OpStatus::Reserved(lease) };
        if starts {
            job.count_start(number, wall);
            self.start_time_limit(id);
        }

        let attempts = self.jobs[&id].ops[number].attempts;
        self.changed(id);
        ClaimGrant { job: id, op: number as u32, lease: self.last_lease, lease_ms: length_ms, attempts }
    }

    pub(super) fn is_paused(&self, queue: &str) -> bool {
        self.paused.contains_key("") || self.paused.contains_key(queue)
    }

    pub fn leased_by<'a>(&'a self, worker: &'a str) -> impl Iterator<Item = &'a Job> {
        self.jobs.values().filter(move |job| job.leased_op().is_some_and(|(_, lease)| &*lease.worker == worker))
    }
}
