//! Which known workers could run a job, and what happens if none can (docs/reference/scheduling.md, Known workers).

use raftq_types::{
    command::{Free, pool_name},
    ids::JobId,
    job::{ExcludedWorkers, Status, Suspension},
};

use super::{Model, Worker, claim::Capacity, job::Job};

/// A worker that serves a job's queue and kind.
struct Candidate {
    capacity: Capacity,
    presence: Presence,
    is_excluded: bool,
    /// A worker that does not list its queues might never claim the job.
    lists_queues: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Presence {
    /// The worker is registered, whether or not it is paused.
    Present,
    /// The worker left within the last five minutes, and may be restarting.
    Departed,
    /// The pool of a member that is not the leader.
    Standby,
}

impl Job {
    fn is_command(&self) -> bool {
        matches!(self.kind(), "exec" | "exec_to_files" | "exec_as")
    }
}

impl Model {
    /// Whether the worker claims jobs of this queue and kind. A worker that lists no queues might claim any job.
    pub(super) fn serves(&self, worker: &Worker, job: &Job) -> bool {
        let queues = if worker.is_pool() { &self.pool.queues } else { &worker.queues };
        let is_listed = (job.is_command() || job.kind() == "sleep") && queues.contains(&job.spec.queue);
        is_listed || (!worker.is_pool() && queues.is_empty())
    }

    /// Whether a registered worker is active, and could run the job once it is idle.
    pub(super) fn can_run_now(&self, name: &str, worker: &Worker, job: &Job) -> bool {
        let is_pool_on = self.pool.active && self.pool.size > 0 && *pool_name(self.leader_term.node) == *name;
        self.serves(worker, job)
            && (is_pool_on || !worker.is_pool())
            && self.fits(&worker.capacity(), job)
            && !self.is_excluded(&job.wait.placement.excluded, name, worker.is_pool())
    }

    fn candidates(&self, job: &Job, excluded: &ExcludedWorkers) -> Vec<Candidate> {
        let is_pool_on = self.pool.active && self.pool.size > 0;
        let is_for = |worker: &Worker| self.serves(worker, job) && (is_pool_on || !worker.is_pool());
        let candidate = |worker: &Worker, presence, is_excluded| Candidate {
            capacity: worker.capacity(),
            presence,
            is_excluded,
            lists_queues: worker.is_pool() || !worker.queues.is_empty(),
        };

        // Until the leader's pool registers, it counts as a pool that does not report its resources.
        let leader = pool_name(self.leader_term.node);
        let unknown_pool = Worker::unregistered_pool();
        let unregistered = (!self.workers.contains_key(&leader)).then_some((&leader, &unknown_pool));
        let known = self.workers.iter().chain(unregistered).filter(|(_, worker)| is_for(worker));
        let known = known.map(|(name, worker)| {
            let presence = if worker.is_pool() && *name != leader { Presence::Standby } else { Presence::Present };
            candidate(worker, presence, self.is_excluded(excluded, name, worker.is_pool()))
        });

        let departed = self.departed.iter().filter(|(worker, _)| is_for(worker));
        known.chain(departed.map(|(worker, _)| candidate(worker, Presence::Departed, false))).collect()
    }

    /// Returns the largest amount of a resource among the workers that could run the job. Returns `None` if there is no
    /// such worker, or if one of them does not report the resource.
    pub(super) fn largest(&self, job: &Job, among: &[Presence], resource: fn(Free) -> Option<u64>) -> Option<u64> {
        let mut workers = self.candidates(job, &job.wait.placement.excluded);
        workers.retain(|candidate| among.contains(&candidate.presence) && !candidate.is_excluded);
        workers.retain(|candidate| candidate.capacity.named.fits(&job.spec.resources));
        let amounts: Option<Vec<u64>> = workers.iter().map(|candidate| resource(candidate.capacity.free)).collect();
        amounts?.into_iter().max()
    }

    /// Whether a registered worker can take over a command that the excluded workers failed to start.
    pub(super) fn has_other_worker(&self, job: &Job, excluded: &ExcludedWorkers) -> bool {
        job.is_command() && self.can_take_over(job, excluded, &[Presence::Present])
    }

    fn can_take_over(&self, job: &Job, excluded: &ExcludedWorkers, among: &[Presence]) -> bool {
        let is_suitable = |candidate: &Candidate| {
            candidate.lists_queues && !candidate.is_excluded && self.fits(&candidate.capacity, job)
        };
        self.candidates(job, excluded)
            .iter()
            .any(|candidate| among.contains(&candidate.presence) && is_suitable(candidate))
    }

    fn is_stranded(&self, job: &Job) -> bool {
        let placement = &job.wait.placement;
        !placement.excluded.is_empty()
            && !placement.awaits_peer
            && !self.can_take_over(job, &placement.excluded, &[Presence::Present, Presence::Departed])
    }

    /// A job is never too large unless a worker that is still registered serves it.
    fn is_too_large(&self, job: &Job) -> bool {
        let workers = self.candidates(job, &ExcludedWorkers::new());
        workers.iter().any(|candidate| candidate.presence != Presence::Departed)
            && !workers.iter().any(|candidate| self.fits(&candidate.capacity, job))
    }

    fn is_schedulable(&self, job: &Job) -> bool {
        let workers = self.candidates(job, &ExcludedWorkers::new());
        workers.iter().any(|candidate| candidate.presence != Presence::Departed && self.fits(&candidate.capacity, job))
    }

    /// Suspends the jobs that have just become ready, if they are too large. A tick checks all other jobs.
    pub(super) fn check_changed_jobs(&mut self) {
        for id in std::mem::take(&mut self.unchecked) {
            self.found_impossible[0] += u32::from(self.suspend_if_too_large(id));
        }
        self.unchecked.clear();
    }

    /// Compares every waiting job with the workers, and returns the number of changed jobs.
    pub(super) fn recheck_placements(&mut self) -> usize {
        let now = self.now.cluster;
        self.departed.retain(|(_, until)| *until > now);

        let resumed = self.live_ids(|job| job.is_suspended(Suspension::Unschedulable) && self.is_schedulable(job));
        for id in &resumed {
            self.job_mut(*id).wait.suspension = None;
            self.changed(*id);
            self.settle(*id);
        }

        let stranded = self.live_ids(|job| job.status() == Status::Queued && self.is_stranded(job));
        for id in &stranded {
            self.job_mut(*id).wait.clear_exclusions();
            self.changed(*id);
        }

        let suspended = self.live_ids(|_| true).into_iter().filter(|id| self.suspend_if_too_large(*id)).count();
        self.found_impossible[1] += suspended as u32;
        self.unchecked.clear();
        resumed.len() + stranded.len() + suspended
    }

    fn suspend_if_too_large(&mut self, id: JobId) -> bool {
        let job = self.jobs.get(&id).filter(|job| job.status() == Status::Queued);
        let suspends = self.settings.hold_impossible && job.is_some_and(|job| self.is_too_large(job));
        if suspends {
            self.record_without_lease(id, self.jobs[&id].current(), "resources_impossible", None);
            self.effects.given_up.insert(id);
            self.job_mut(id).wait.suspend(Suspension::Unschedulable);
            self.changed(id);
        }
        suspends
    }
}
