//! Defines which jobs users expect to start, from the simulation's own records.
//!
//! Nothing here calls the core's placement function, effective needs or wait reasons. The core supplies only a job's
//! status, lease and losses, the time of its last change, its reservation, and whether its queue is fair.

use raftq_types::{
    ids::JobId,
    job::{Job, Status},
};

use super::{
    CRASH_TTL_MS, Cluster, Task, Worker,
    worker::{covers, fits},
};
use crate::harness::agreement::is_lack_of_worker;

const STEP_MS: u64 = 1_000;
/// How long a job can wait for an idle, eligible worker. The scheduler has no reason to wait at all.
const START_BOUND_MS: u64 = 5_000;
/// How long a job can wait for a larger worker that has left, because that worker may be restarting.
const GRACE_MS: u64 = 300_000 + CRASH_TTL_MS;
/// After a job has waited this long, capacity can be reserved for the job at the expense of its own priority.
const RESERVATION_AFTER_MS: u64 = 60_000;

/// A ready job did not start although a worker was idle and eligible.
#[derive(Debug, PartialEq, Eq)]
pub struct Starvation {
    pub job: JobId,
    pub worker: String,
}

impl Cluster {
    /// Lets time pass, and stops as soon as a job has starved.
    pub fn run_for(&mut self, ms: u64) -> Result<(), Starvation> {
        for _ in 0..ms / STEP_MS {
            self.run_until(self.now(), |_| false);
            self.check_starts()?;
            self.run_until(self.now() + STEP_MS, |_| false);
        }
        Ok(())
    }

    /// Checks that a ready job reports the lack of a worker only if no worker would run the job.
    pub fn check_wait_reasons(&self) {
        for job in self.replica.live_jobs() {
            let reasons = self.replica.state.wait_reasons(job.id);
            let able = self.able_worker(job.id).filter(|_| reasons.iter().any(is_lack_of_worker));
            assert_eq!(able, None, "job {} reports {reasons:?}", job.id);
        }
    }

    /// Returns a worker on which the job would succeed once the worker is idle.
    pub(super) fn able_worker(&self, id: JobId) -> Option<&str> {
        let task = &self.tasks[&id];
        let is_able = |worker: &&Worker| {
            self.is_eligible(worker, task)
                && worker.programs.contains(&task.program)
                && fits(&worker.claim, task)
                && (!task.ran_out_of_memory || self.is_largest(worker, task))
        };
        self.workers.iter().find(is_able).map(Worker::name)
    }

    fn check_starts(&mut self) -> Result<(), Starvation> {
        let now = self.now();
        let since = |pair| (pair, self.startable_since.get(&pair).copied().unwrap_or(now));
        self.startable_since = self.startable_jobs().into_iter().map(since).collect();
        match self.startable_since.iter().find(|(_, since)| now - **since > START_BOUND_MS) {
            Some((&(job, worker), _)) => Err(Starvation { job, worker: self.workers[worker].name().into() }),
            None => Ok(()),
        }
    }

    /// Returns each ready job together with each worker on which the job could start now.
    fn startable_jobs(&self) -> Vec<(JobId, usize)> {
        let is_ready = |job: &&Job| job.status() == Status::Queued || job.is_unschedulable();
        let ready: Vec<&Job> = self.replica.live_jobs().filter(is_ready).collect();
        let mut startable = Vec::new();
        for (position, worker) in self.workers.iter().enumerate() {
            let Some(offer) = worker.offer() else { continue };
            for job in &ready {
                let task = &self.tasks[&job.id];
                let can_start = self.is_eligible(worker, task)
                    && fits(&offer, task)
                    && self.has_memory_for_retry(worker, task)
                    && self.limits_allow(task)
                    && !self.may_yield(job, worker, &ready)
                    && !self.may_be_isolated(job, worker);
                if can_start {
                    startable.push((job.id, position));
                }
            }
        }
        startable
    }

    fn is_eligible(&self, worker: &Worker, task: &Task) -> bool {
        worker.left_at.is_none()
            && worker.queues().contains(&task.spec.queue)
            && !self.paused_workers.contains(worker.name())
            && !self.paused_queues.contains(&task.spec.queue)
            && !task.missing_on.contains(&worker.instance)
    }

    /// A job that ran out of memory can request more, but at most all the memory of the largest worker.
    fn has_memory_for_retry(&self, worker: &Worker, task: &Task) -> bool {
        !task.ran_out_of_memory || (worker.runs.is_empty() && self.is_largest(worker, task))
    }

    /// Returns whether no larger worker that could run the job is present or expected to return.
    fn is_largest(&self, worker: &Worker, task: &Task) -> bool {
        let now = self.replica.now();
        let is_expected = |other: &&Worker| other.left_at.is_none_or(|at| !other.claim.pool && now - at <= GRACE_MS);
        let mut others = self.workers.iter().filter(is_expected);
        !others.any(|other| {
            other.ram_mb() > worker.ram_mb()
                && other.queues().contains(&task.spec.queue)
                && covers(&other.claim.named_resources, &task.spec.resources)
        })
    }

    /// A job that has been lost repeatedly can wait until the worker holds no other job that was lost.
    fn may_be_isolated(&self, job: &Job, worker: &Worker) -> bool {
        let state = &self.replica.state;
        let losses = |job: &Job| job.current_op().runs().lost;
        let is_at_limit = |job: &Job| losses(job) >= job.policy.lost_limit;
        let mut leased = state.jobs_leased_by(worker.name()).filter_map(|id| state.job(id));
        losses(job) > 0 && leased.any(|leased| losses(leased) > 0 && (is_at_limit(leased) || is_at_limit(job)))
    }

    fn limits_allow(&self, task: &Task) -> bool {
        task.spec.limits.iter().all(|(name, _)| {
            let group = &self.limit_groups[name];
            let now = self.replica.now();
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
            let has_reserved =
                other.reservation().is_some_and(|reserved| reserved.worker.as_deref() == Some(worker.name()));
            let is_earlier = (other.priority(), other.id) < (job.priority(), job.id)
                || (other.priority() == job.priority()
                    && (has_reserved || self.replica.state.is_fair(&job.shape.queue)));
            let needs_worker = !worker.runs.is_empty() && worker.queues().contains(&other.shape.queue);
            (is_earlier && needs_worker) || !other.limits().is_disjoint(job.limits())
        })
    }
}
