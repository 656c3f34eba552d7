//! Start failures at feature levels 7 to 10.
//!
//! A worker is excluded from a job for one minute, and a worker with several consecutive start failures is throttled to
//! one job per second. The cause of a failure is inferred from its measurements and text.

use std::collections::BTreeSet;

use raftq_types::{
    command::{FailureDetails, FinishReport},
    fail_reason,
    ids::{ClusterMs, JobId},
    job::{Exclusion, Job, PlacementFacts, is_command},
    limits,
};

use crate::{
    commands::placement::start_failure::{EXCLUDED_WORKERS_MAX, Relocation, STARTUP_WINDOW_MS},
    context::{ApplyContext, attempt},
    migrate::replay::placement::UNHEALTHY_STREAK_MIN,
    rows::{EXPOSES_THE_NODE, StartFailureStreak, WorkerRecord, keys},
    state::State,
};

/// The maximum number of retries for a job that another member could run after becoming the leader.
const PEER_RETRIES_MAX: u32 = 10;
const COOLDOWN_MS: u64 = 1_000;
/// How long a worker is excluded from a job that it failed to start. The machine may have been fixed by then.
const EXCLUSION_MS: u64 = 60_000;

/// Returns the exclusion of the failed workers, if the job should be retried on another worker. Also updates the
/// workers' start failure streaks.
pub fn exclude_failed_workers(context: &mut ApplyContext, id: JobId, failed: &FailureDetails) -> Option<Relocation> {
    let job = context.live_job(id).expect("a job under a lease is live");
    // A holder that sets an explicit delay has already decided how to retry.
    if !context.state.rules().start_failures_try_other_workers
        || failed.delay_ms.is_some()
        || !may_be_machine_fault(context, job, failed)
    {
        return None;
    }

    let excluded = excluded_workers(context, job);
    let has_other_worker = has_eligible_worker(context, job, &excluded);
    let is_available_on_peer = available_on_peer(job, failed);
    if (has_other_worker || is_available_on_peer) && excluded.len() < EXCLUDED_WORKERS_MAX {
        if has_other_worker || context.state.rules().lone_pool_can_be_unhealthy {
            record_start_failure(context, id, failed);
        }

        let excluded = excluded.into_iter().map(|worker| (worker, Exclusion::Backoff)).collect();
        let backoff_until = Some(context.now().after(EXCLUSION_MS));
        let facts = PlacementFacts { excluded, backoff_until, ..PlacementFacts::default() };
        return Some(Relocation { facts, is_counted: true });
    }

    if ![fail_reason::START_FAILED, fail_reason::EXIT_NONZERO].contains(&failed.reason) {
        excluded.iter().for_each(|worker| reset_failure_streak(context, worker));
    }
    None
}

fn may_be_machine_fault(context: &ApplyContext, job: &Job, failed: &FailureDetails) -> bool {
    // A shell may have run part of the command before it failed to find a program.
    let may_have_run = [fail_reason::NOT_FOUND, fail_reason::NOT_EXECUTABLE].contains(&failed.reason);
    // Every process uses time and memory, so zero usage means that no process was spawned. This applies since feature
    // level 10.
    let FinishReport { wall_ms, peak_ram_mb, error, stdout, stderr, .. } = failed.report;
    let had_no_process =
        matches!((wall_ms, peak_ram_mb, error, stdout, stderr), (Some(0), Some(0), Some(_), None, None));
    let may_have_run = may_have_run && !(had_no_process && context.state.rules().machine_faults_are_inferred);
    let may_have_run = may_have_run || failed.reason == fail_reason::EXIT_NONZERO;
    let ran_ms = attempt::duration_ms(job, failed.report, context.wall());
    let most_ms = job.policy.no_retry_after_ms.map_or(STARTUP_WINDOW_MS, |most_ms| most_ms.min(STARTUP_WINDOW_MS));
    is_machine_fault_reason(context, failed.reason, failed.report.error.as_deref())
        && (!may_have_run || (job.policy.rerun_on_loss && ran_ms <= most_ms))
}

/// Returns whether the failure reason points to the machine. A full disk qualifies since feature level 10.
fn is_machine_fault_reason(context: &ApplyContext, reason: &str, error: Option<&str>) -> bool {
    let lacked_space =
        reason == fail_reason::EXIT_NONZERO && error.is_some_and(|error| error.starts_with(fail_reason::NO_SPACE));
    MACHINE_FAULT_REASONS.contains(&reason) || (lacked_space && context.state.rules().machine_faults_are_inferred)
}

const MACHINE_FAULT_REASONS: [&str; 5] = [
    fail_reason::CWD_MISSING,
    fail_reason::ENV_INVALID,
    fail_reason::START_FAILED,
    fail_reason::NOT_FOUND,
    fail_reason::NOT_EXECUTABLE,
];

/// Returns whether another member could run the job after becoming the leader. The pool queries the other members, and
/// reports the result by marking the failure as retryable.
fn available_on_peer(job: &Job, failed: &FailureDetails) -> bool {
    let is_pool = job.lease().is_some_and(|lease| lease.holder.leader_term.is_some());
    let is_reported = is_pool
        && failed.retryable == Some(true)
        && ![fail_reason::START_FAILED, fail_reason::EXIT_NONZERO].contains(&failed.reason);
    is_reported && job.current_op().runs().start_failures < PEER_RETRIES_MAX
}

/// Returns the lease holder and the workers whose immediately preceding attempts were also start failures.
fn excluded_workers(context: &ApplyContext, job: &Job) -> BTreeSet<Box<str>> {
    let op = job.current();
    let runs = job.current_op().runs();
    let holder = job.lease().expect("a leased job has a lease").holder.worker.clone();

    let before = runs.start_failures.min(runs.recorded).min(limits::ATTEMPTS_KEPT);
    let slots = (1..=before).map(|back| (runs.recorded - back) % limits::ATTEMPTS_KEPT);
    let attempts = slots.filter_map(|slot| match context.read(keys::Attempt(job.id, op as u32, slot)) {
        Some(attempt)
            if attempt
                .fail_reason
                .as_deref()
                .is_some_and(|reason| is_machine_fault_reason(context, reason, attempt.error.as_deref())) =>
        {
            Some(attempt.worker)
        }
        _ => None,
    });
    attempts.chain([holder]).collect()
}

/// Returns whether a known worker runs commands from the job's queue, satisfies the job's needs, and has not failed to
/// start the job.
fn has_eligible_worker(context: &ApplyContext, job: &Job, excluded: &BTreeSet<Box<str>>) -> bool {
    if !is_command(&job.current_op().kind) {
        return false;
    }

    let State { workers, pool, .. } = &*context.state;
    let needs = context.state.needs(job);
    let serving = workers.all().iter().filter(|(_, worker)| worker.more.queues.contains(&job.shape.queue));
    let mut eligible = serving.filter(|(name, _)| !excluded.contains(&***name));
    if eligible.any(|(_, worker)| worker.resources.is_none_or(|free| free.fits(&needs))) {
        return true;
    }

    let leader_pool = format!("pool-{}", context.leader_term.node);
    let pool_serves_job =
        pool.active && pool.size > 0 && context.state.pool_accepts(&job.current_op().kind, &job.shape);
    let can_run_job = |pool: &WorkerRecord| {
        // When tokens are required, a pool does not run commands if they could read the node's keys.
        let is_exec_disabled =
            context.state.access.requires_command_isolation() && pool.info.0.contains(EXPOSES_THE_NODE);
        !is_exec_disabled && pool.resources.is_none_or(|free| free.fits(&needs))
    };
    pool_serves_job && !excluded.contains(&*leader_pool) && workers.all().get(&*leader_pool).is_some_and(can_run_job)
}

/// Records that the lease holder failed to start the job.
fn record_start_failure(context: &mut ApplyContext, id: JobId, failed: &FailureDetails) {
    let holder = context.live_job(id).and_then(Job::lease).expect("a leased job has a lease").holder.clone();
    if context.is_foreign_worker(&holder.worker) {
        return;
    }

    let rests_until = cooldown_deadline(context, &holder.worker);
    let wall = context.wall();
    context.state.workers.update_details(&holder.worker, &mut context.state.changes, |details| {
        let before = details.failure_streak.take();
        let jobs = before.as_ref().map_or(0, |failure_streak| failure_streak.jobs).saturating_add(1);
        details.failure_streak = Some(Box::new(StartFailureStreak {
            jobs,
            job: id,
            reason: failed.reason.into(),
            error: failed.report.error.clone(),
            since: before.map_or(wall, |failure_streak| failure_streak.since),
            rests_until: if jobs < UNHEALTHY_STREAK_MIN { ClusterMs(0) } else { rests_until },
        }));
    });
}

pub fn reset_failure_streak(context: &mut ApplyContext, worker: &str) {
    if context.state.workers.failure_streak(worker).is_some() {
        if suspect_streak(context, worker).is_some() {
            context.wake_all();
        }
        context
            .state
            .workers
            .update_details(worker, &mut context.state.changes, |details| details.failure_streak = None);
    }
}

/// Returns how many jobs a worker can claim now.
pub fn claim_allowance(context: &ApplyContext, worker: &str) -> u32 {
    suspect_streak(context, worker)
        .map_or(u32::MAX, |failure_streak| u32::from(failure_streak.rests_until <= context.now()))
}

/// Starts the cooldown of a suspect worker that has just claimed a job.
pub fn start_cooldown(context: &mut ApplyContext, worker: &str) {
    if suspect_streak(context, worker).is_some() {
        let until = cooldown_deadline(context, worker);
        context.state.workers.update_details(worker, &mut context.state.changes, |details| {
            details.failure_streak.iter_mut().for_each(|failure_streak| failure_streak.rests_until = until);
        });
        // The worker received fewer jobs than it requested, and no cooldown will expire to wake it for the rest.
        if until == ClusterMs(0) {
            context.state.pool.queues.clone().iter().for_each(|queue| context.wake(queue));
        }
    }
}

/// Returns when the worker's next cooldown expires, or 0 for no cooldown. Since feature level 10, a pool has no
/// cooldown if no other worker serves its queues. Otherwise runnable jobs would wait for hours behind the jobs that
/// fail.
fn cooldown_deadline(context: &ApplyContext, worker: &str) -> ClusterMs {
    let State { workers, pool, level, .. } = &*context.state;
    let shares_a_queue = |other: &WorkerRecord| other.more.queues.iter().any(|queue| pool.queues.contains(queue));
    let is_alone = level.rules().lone_pool_can_be_unhealthy
        && workers.all().get(worker).is_some_and(WorkerRecord::is_pool)
        && !workers.all().values().any(|other| !other.is_pool() && shares_a_queue(other));
    if is_alone { ClusterMs(0) } else { context.now().after(COOLDOWN_MS) }
}

fn suspect_streak<'a>(context: &'a ApplyContext, worker: &str) -> Option<&'a StartFailureStreak> {
    let failure_streak = context
        .state
        .workers
        .failure_streak(worker)
        .filter(|failure_streak| failure_streak.jobs >= UNHEALTHY_STREAK_MIN)?;
    (!context.is_foreign_worker(worker)).then_some(failure_streak)
}

/// Clears expired cooldowns, so that the affected workers can claim jobs again.
pub fn expire_cooldowns(context: &mut ApplyContext, chunk: usize) {
    let expired = context.state.workers.expired_cooldowns(context.now(), chunk);
    for worker in &expired {
        context.state.workers.update_details(worker, &mut context.state.changes, |details| {
            details.failure_streak.iter_mut().for_each(|failure_streak| failure_streak.rests_until = ClusterMs(0));
        });
    }
    if !expired.is_empty() {
        context.wake_all();
    }
}
