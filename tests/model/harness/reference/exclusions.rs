//! Failures that the machine may have caused (docs/reference/scheduling.md, Excluded workers).

use raftq_core::rows::StartFailureStreak;
use raftq_types::{
    ids::{ClusterMs, JobId},
    job::{ExcludedWorkers, Exclusion, PlacementFacts},
};

use super::{
    Model,
    job::{Job, Lease},
    leases::{Failure, START_FAILURES_MAX},
};

const WORKERS_MAX: usize = 10;
/// A command that runs longer than this has started successfully.
pub const STARTUP_MS: u64 = 5_000;

/// A failure that offers the job to other workers instead of using a retry.
pub struct Relocation {
    pub placement: PlacementFacts,
    pub is_transient: bool,
}

impl Model {
    pub(super) fn relocate(&mut self, id: JobId, lease: &Lease, failure: &Failure<'_>) -> Option<Relocation> {
        let is_transient = match failure.reason {
            "cwd_missing" | "env_invalid" | "not_found" | "not_executable" => false,
            "start_failed" => true,
            "exit_nonzero" if failure.report.facts.disk_full => true,
            "interrupted" | "lost_contact" => return None,
            _ => {
                self.blame_suspects(id);
                return None;
            }
        };

        let job = &self.jobs[&id];
        if failure.delay_ms.is_some() || !self.is_safe_to_move(job, failure) {
            return None;
        }

        let mut placement = job.wait.placement.clone();
        placement.suspects.insert(lease.worker.clone());
        let can_move = if is_transient {
            let failures = job.ops[job.current()].start_failures;
            placement.excluded.insert(lease.worker.clone(), Exclusion::Backoff);
            placement.backoff_until = Some(self.now.cluster.after(job.backoff_ms(failures)));
            failures < START_FAILURES_MAX && self.has_other_worker(job, &placement.excluded)
        } else {
            let is_pool = lease.leader_term.is_some();
            placement.excluded.insert(lease.worker.clone(), Exclusion::Instance(self.instance(&lease.worker, is_pool)));
            placement.awaits_peer = is_pool && failure.report.facts.available_on_peer;
            // A worker that is excluded only for a backoff can take over afterward.
            let mut lasting = placement.excluded.clone();
            lasting.retain(|_, exclusion| *exclusion != Exclusion::Backoff);
            lasting.len() < WORKERS_MAX && (placement.awaits_peer || self.has_other_worker(job, &lasting))
        };
        can_move.then_some(Relocation { placement, is_transient })
    }

    /// A command that might have done some work is moved only if it failed quickly and may run twice.
    fn is_safe_to_move(&self, job: &Job, failure: &Failure<'_>) -> bool {
        let never_ran = matches!(failure.reason, "cwd_missing" | "env_invalid" | "start_failed")
            || failure.report.facts.process_started == Some(false);
        let policy = &job.spec.policy;
        let ran_ms = self.ran_ms(job, failure.report);
        let is_quick = ran_ms <= STARTUP_MS && policy.no_retry_after_ms.is_none_or(|max_ms| ran_ms <= max_ms);
        never_ran || (policy.rerun_on_loss && is_quick)
    }

    /// Identifies the current process of a worker.
    fn instance(&self, worker: &str, is_pool: bool) -> u64 {
        let registered = self.workers.get(worker).map_or(0, |worker| worker.capabilities.instance);
        if is_pool { self.leader_term.incarnation } else { registered }
    }

    /// A restart ends a lasting exclusion.
    pub(super) fn is_excluded(&self, excluded: &ExcludedWorkers, worker: &str, is_pool: bool) -> bool {
        let current = [Exclusion::Backoff, Exclusion::Instance(self.instance(worker, is_pool))];
        excluded.get(worker).is_some_and(|exclusion| current.contains(exclusion))
    }

    /// Marks the workers that failed to start this job as unhealthy, because the lease holder has started it.
    pub(super) fn blame_suspects(&mut self, id: JobId) {
        let suspects = std::mem::take(&mut self.job_mut(id).wait.placement.suspects);
        let job = &self.jobs[&id];
        let (op, lease) = job.leased_op().expect("the job has a lease");
        let excluded = &job.wait.placement.excluded;
        for name in suspects.iter().filter(|name| **name != lease.worker) {
            let is_lifted = excluded.contains_key(name) && !self.is_excluded(excluded, name, false);
            let worker = self.workers.get_mut(&**name).filter(|worker| worker.is_pool() || !is_lifted);
            let attempt = job.ops[op].retained_attempts().iter().rfind(|attempt| attempt.worker == *name);
            let Some((worker, attempt)) = worker.zip(attempt) else { continue };
            let before = worker.failure_streak.take();
            worker.failure_streak = Some(StartFailureStreak {
                jobs: before.as_ref().map_or(0, |streak| streak.jobs) + 1,
                job: id,
                reason: attempt.fail_reason.clone().unwrap_or_default(),
                error: attempt.error.clone(),
                since: before.map_or(attempt.ended_at.unwrap_or_default(), |streak| streak.since),
                rests_until: ClusterMs(0),
            });
        }
    }

    pub(super) fn mark_healthy(&mut self, worker: &str) {
        if let Some(worker) = self.workers.get_mut(worker) {
            worker.failure_streak = None;
        }
    }
}
