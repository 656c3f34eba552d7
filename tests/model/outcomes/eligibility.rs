//! Defines which jobs users expect to start, from the simulation's own records.
//!
//! Nothing here calls the core's placement function, effective needs or wait reasons. The core supplies only a job's
//! status, lease and losses, the time of its last change, its reservation, and whether its queue is fair.

use raftq_types::{
    ids::JobId,
    job::{Job, Status},
};

use super::{
    cluster::{CRASH_TTL_MS, Cluster},
    task::Task,
    worker::{Worker, covers},
};

/// How long a job can wait for a larger worker that has left, because that worker may be restarting.
const GRACE_MS: u64 = 300_000 + CRASH_TTL_MS;
/// After a job has waited this long, capacity can be reserved for the job at the expense of its own priority.
const RESERVATION_AFTER_MS: u64 = 60_000;

impl Cluster {
    /// Returns each ready job together with each worker on which the job could start now.
    pub fn startable_jobs(&self) -> Vec<(JobId, &'static str)> {
        let is_ready = |job: &&Job| job.status() == Status::Queued || job.is_unschedulable();
        let ready: Vec<&Job> = self.replica.live_jobs().filter(is_ready).collect();
        let mut startable = Vec::new();
        for job in &ready {
            let task = &self.tasks[&job.id];
            let idle = self.workers.values().filter(|worker| worker.has_free_slot());
            let fitting = idle.filter(|worker| self.is_eligible(worker, task) && self.fits_now(worker, task));
            let free = fitting.filter(|worker| self.limits_allow(task) && !self.may_yield(job, worker, &ready));
            let free = free.filter(|worker| !self.may_be_isolated(job, worker));
            startable.extend(free.map(|worker| (job.id, worker.machine.name)));
        }
        startable
    }

    /// Returns whether the job would succeed on this worker once the worker is idle.
    pub fn could_succeed(&self, worker: &Worker, task: &Task) -> bool {
        let machine = &worker.machine;
        self.is_eligible(worker, task)
            && machine.programs.contains(&task.program)
            && task.needs().ram_mb <= machine.ram_mb
            && covers(&machine.supplies, &task.spec.resources)
            && (!task.ran_out_of_memory || self.is_largest(worker, task))
    }

    fn is_eligible(&self, worker: &Worker, task: &Task) -> bool {
        worker.left_at.is_none()
            && worker.machine.queues.contains(&task.spec.queue)
            && !self.paused_workers.contains(worker.machine.name)
            && !self.paused_queues.contains(&task.spec.queue)
            && !task.missing_on.contains(&worker.instance)
    }

    /// A job that ran out of memory can request more, but at most all the memory of the largest worker.
    fn fits_now(&self, worker: &Worker, task: &Task) -> bool {
        task.needs().ram_mb <= worker.free_ram_mb()
            && covers(&worker.free_supplies(), &task.spec.resources)
            && (!task.ran_out_of_memory || (worker.runs.is_empty() && self.is_largest(worker, task)))
    }

    /// Returns whether no larger worker that could run the job is present or expected to return.
    fn is_largest(&self, worker: &Worker, task: &Task) -> bool {
        let now = self.replica.now();
        let is_expected = |other: &&Worker| other.left_at.is_none_or(|at| !other.is_pool() && now - at <= GRACE_MS);
        let mut others = self.workers.values().filter(is_expected).map(|other| &other.machine);
        !others.any(|other| {
            other.ram_mb > worker.machine.ram_mb
                && other.queues.contains(&task.spec.queue)
                && covers(&other.supplies, &task.spec.resources)
        })
    }

    /// A job that has been lost repeatedly can wait until the worker holds no other job that was lost.
    fn may_be_isolated(&self, job: &Job, worker: &Worker) -> bool {
        let (state, losses) = (&self.replica.state, |job: &Job| job.current_op().runs().lost);
        let is_at_limit = |job: &Job| losses(job) >= job.policy.lost_limit;
        let mut held = state.jobs_leased_by(worker.machine.name).filter_map(|id| state.job(id));
        losses(job) > 0 && held.any(|held| losses(held) > 0 && (is_at_limit(held) || is_at_limit(job)))
    }

    fn limits_allow(&self, task: &Task) -> bool {
        task.spec.limits.iter().all(|(name, _)| {
            let (group, now) = (&self.limit_groups[name], self.replica.now());
            group.max.is_none_or(|max| self.lease_count(name) < max)
                && group.rate.is_none_or(|rate| group.grants_within(rate.per_ms, now) < rate.count)
        })
    }

    /// Returns whether another job can reserve this job's limit group or this busy worker. A
    /// worker is never reserved against a higher priority.
    fn may_yield(&self, job: &Job, worker: &Worker, ready: &[&Job]) -> bool {
        let has_waited = |other: &Job| self.replica.clocks.wall.0 - other.changed_at.0 >= RESERVATION_AFTER_MS;
        let is_protected =
            |other: &Job| has_waited(other) || other.priority() < job.priority() || other.reservation().is_some();
        ready.iter().filter(|other| other.id != job.id && is_protected(other)).any(|other| {
            let has_reserved = other.reservation().is_some_and(|it| it.worker.as_deref() == Some(worker.machine.name));
            let is_earlier = (other.priority(), other.id) < (job.priority(), job.id)
                || (other.priority() == job.priority()
                    && (has_reserved || self.replica.state.is_fair(&job.shape.queue)));
            let needs_worker = !worker.runs.is_empty() && worker.machine.queues.contains(&other.shape.queue);
            (is_earlier && needs_worker) || !other.limits().is_disjoint(job.limits())
        })
    }
}
