//! Failures that may be the machine's fault, as feature levels 7 to 10 handle them.

use std::collections::BTreeSet;

use raftq_core::rows::StartFailureStreak;
use raftq_types::{
    feature_level::FeatureLevel,
    ids::{ClusterMs, JobId},
};

use super::{
    Model,
    attempts::last,
    hold::{Hold, WorkerExclusion},
    job::{Job, Lasting, Lease},
    leases::Failure,
    registry::fits,
};

/// How long the job is offered only to other workers.
const MINUTE_MS: u64 = 60_000;
/// A suspect worker can claim one job per interval of this length.
const SECOND_MS: u64 = 1_000;
const WORKERS_MAX: usize = 10;
/// The number of consecutive failed jobs that makes a worker suspect.
const SUSPECT_FROM: u32 = 3;

fn may_be_the_machine(level: FeatureLevel, reason: &str, error: Option<&str>) -> bool {
    let lacked_space =
        reason == "exit_nonzero" && error.is_some_and(|error| error.starts_with("there is no space left in "));
    matches!(reason, "cwd_missing" | "env_invalid" | "start_failed" | "not_found" | "not_executable")
        || (lacked_space && level.rules().machine_faults_are_inferred)
}

impl Job {
    /// Returns the workers that are temporarily excluded from the job.
    pub fn unable(&self) -> BTreeSet<Box<str>> {
        match &self.hold.hold {
            Hold::Elsewhere(elsewhere) => elsewhere.unable.clone(),
            _ => BTreeSet::new(),
        }
    }
}

impl Model {
    /// Whether a failed job should be retried on other workers. If so, the failure counts against the holder.
    pub(super) fn try_elsewhere(
        &mut self,
        id: JobId,
        op: usize,
        lease: &Lease,
        failure: &Failure<'_>,
    ) -> Option<Lasting> {
        let job = &self.jobs[&id];
        // The command may have run, and its spec can forbid a second run.
        let may_have_run = matches!(failure.reason, "not_found" | "not_executable");
        let had_no_process = (failure.report.wall_ms, failure.report.peak_ram_mb) == (Some(0), Some(0))
            && failure.report.error.is_some()
            && failure.report.stdout.is_none()
            && failure.report.stderr.is_none();
        let may_have_run = may_have_run && !(had_no_process && self.level.rules().machine_faults_are_inferred);
        let may_have_run = may_have_run || failure.reason == "exit_nonzero";
        let (policy, started) = (&job.spec.policy, job.ops[op].exec_at);
        let since_start = || started.map_or(0, |at| self.now.wall.0.saturating_sub(at.0));
        let ran_ms = failure.report.wall_ms.unwrap_or_else(since_start);
        let is_quick = ran_ms <= 5_000 && policy.no_retry_after_ms.is_none_or(|most| ran_ms <= most);
        let counts = may_be_the_machine(self.level, failure.reason, failure.report.error.as_deref())
            && (!may_have_run || (policy.rerun_on_loss && is_quick));
        if !self.level.rules().start_failures_try_other_workers || failure.delay_ms.is_some() || !counts {
            return None;
        }
        let op = &job.ops[op];
        let before = last(op.attempts_kept(), op.start_failures as usize).iter();
        let before = before.filter(|attempt| {
            attempt
                .fail_reason
                .as_deref()
                .is_some_and(|reason| may_be_the_machine(self.level, reason, attempt.error.as_deref()))
        });
        let unable: BTreeSet<Box<str>> =
            before.map(|attempt| attempt.worker.clone()).chain([lease.worker.clone()]).collect();
        // The pool learns this from the other members, one of which may become the leader within ten tries.
        let is_told = lease.leader_term.is_some()
            && failure.retryable == Some(true)
            && !matches!(failure.reason, "start_failed" | "exit_nonzero")
            && op.start_failures < 10;
        let has_another = self.has_another(job, &unable);
        if unable.len() >= WORKERS_MAX || !(is_told || has_another) {
            if !matches!(failure.reason, "start_failed" | "exit_nonzero") {
                // The job fails everywhere, so the workers' machines are not the cause.
                unable.iter().for_each(|worker| self.ends_trouble(worker));
            }
            return None;
        }
        let (until, wall) = (self.now.cluster.after(MINUTE_MS), self.now.wall);
        let (rest, counts) =
            (self.rest_of(&lease.worker), has_another || self.level.rules().lone_pool_can_be_unhealthy);
        if let Some(worker) = self.workers.get_mut(&*lease.worker).filter(|_| counts) {
            let jobs = worker.trouble.as_ref().map_or(0, |trouble| trouble.jobs) + 1;
            let since = worker.trouble.as_ref().map_or(wall, |trouble| trouble.since);
            let rests_until = if jobs < SUSPECT_FROM { ClusterMs(0) } else { rest };
            let (reason, error) = (failure.reason.into(), failure.report.error.clone());
            worker.trouble = Some(StartFailureStreak { jobs, job: id, reason, error, since, rests_until });
        }
        Some(Lasting::exactly(Hold::Elsewhere(Box::new(WorkerExclusion { unable, until }))))
    }

    fn has_another(&self, job: &Job, unable: &BTreeSet<Box<str>>) -> bool {
        if !matches!(&*job.spec.ops[job.current()].kind, "exec" | "exec_to_files" | "exec_as") {
            return false;
        }
        let needs = self.needs(job);
        let leading = format!("pool-{}", self.leader_term.node);
        let pool_takes_it = self.is_for_pool(job) && self.pool.active && self.pool.size > 0;
        self.workers.iter().filter(|(name, _)| !unable.contains(&***name)).any(|(name, worker)| {
            let serves_it = worker.queues.contains(&job.spec.queue) || (pool_takes_it && **name == *leading);
            serves_it && worker.has.is_none_or(|has| fits(&needs, &has))
        })
    }

    pub(super) fn ends_trouble(&mut self, worker: &str) {
        self.workers.get_mut(worker).into_iter().for_each(|worker| worker.trouble = None);
    }

    /// Returns how many jobs this worker can take in one claim.
    pub(super) fn may_claim(&self, worker: &str) -> u32 {
        let trouble = self.workers.get(worker).and_then(|worker| worker.trouble.as_ref());
        let suspicion = trouble.filter(|trouble| trouble.jobs >= SUSPECT_FROM);
        suspicion.map_or(u32::MAX, |trouble| u32::from(trouble.rests_until <= self.now.cluster))
    }

    /// A pool is throttled only if a worker serves one of its queues.
    fn rest_of(&self, worker: &str) -> ClusterMs {
        let is_pool = self.workers.get(worker).is_some_and(|worker| worker.expires.is_none());
        let others = self.workers.values().filter(|other| other.expires.is_some());
        let is_helped = others.flat_map(|other| &other.queues).any(|queue| self.pool.queues.contains(queue));
        let rests = !is_pool || is_helped || !self.level.rules().lone_pool_can_be_unhealthy;
        if rests { self.now.cluster.after(SECOND_MS) } else { ClusterMs(0) }
    }

    /// Throttles a suspect worker after each claim that granted it a job.
    pub(super) fn begin_rest(&mut self, worker: &str) {
        let until = self.rest_of(worker);
        let trouble = self.workers.get_mut(worker).and_then(|worker| worker.trouble.as_mut());
        if let Some(trouble) = trouble.filter(|trouble| trouble.jobs >= SUSPECT_FROM) {
            trouble.rests_until = until;
        }
    }

    pub(super) fn end_rests(&mut self) {
        let now = self.now.cluster;
        let troubles = self.workers.values_mut().filter_map(|worker| worker.trouble.as_mut());
        troubles.filter(|trouble| trouble.rests_until <= now).for_each(|trouble| trouble.rests_until = ClusterMs(0));
    }
}
