//! Handles failures that the machine may have caused: a missing directory, program or file, a failed spawn, or a full
//! disk (docs/jobs.md, It may be the machine).
//!
//! A misconfigured machine fails a job within a millisecond, so it would consume nearly all jobs in a queue. The job is
//! therefore requeued for other workers, and fails only when no eligible worker remains. A worker with several
//! consecutive start failures is throttled to one job per second if another worker can run the jobs. A job that fails
//! everywhere is itself at fault, so its failures are not held against the workers.

use raftq_types::{
    command::{Failure, Report},
    fail_reason,
    feature_level::FeatureLevel,
    ids::{ClusterMs, JobId},
    job::{Elsewhere, Hold, Job, Unable, is_command},
    limits,
};

use crate::{
    query::offers,
    rows::{EXPOSES_THE_NODE, Row, RowKey, SUSPECT_FROM, Trouble, Worker},
    state::State,
    step::{Step, attempt},
};

/// The number of workers that can fail to start a job before the job fails, even if other workers remain.
const UNABLE_MAX: usize = 10;
/// The maximum number of retries for a job that another member could run after becoming the leader.
const TRIES_MAX: u32 = 10;
const REST_MS: u64 = 1_000;
/// A command that ran longer than this did some work before it reported a missing program.
const START_MS: u64 = 5_000;
/// How long a worker is excluded from a job that it failed to start. The machine may have been fixed by then.
const LEFT_TO_OTHERS_MS: u64 = 60_000;

/// Returns the hold that excludes the failed workers, if the job should be retried on another worker. Also updates the
/// workers' start failure streaks.
pub fn hold(step: &mut Step, id: JobId, failed: &Failure) -> Option<Hold> {
    let job = step.live(id).expect("a job under a lease is live");
    // A holder that sets an explicit delay has already decided how to retry.
    if step.state.level < FeatureLevel(7) || failed.delay_ms.is_some() || !may_be_the_machine(step, job, failed) {
        return None;
    }
    let unable = unable(step, job);
    let (has_another, is_had) = (has_another(step, job, &unable), is_had_by_a_member(job, failed));
    if (has_another || is_had) && unable.len() < UNABLE_MAX {
        if has_another || step.state.level >= FeatureLevel(10) {
            note_trouble(step, id, failed);
        }
        let until = step.now().after(LEFT_TO_OTHERS_MS);
        return Some(Hold::Elsewhere(Box::new(Elsewhere { unable, until })));
    }
    if ![fail_reason::START_FAILED, fail_reason::EXIT_NONZERO].contains(&failed.reason) {
        unable.iter().for_each(|worker| end_trouble(step, worker));
    }
    None
}

fn may_be_the_machine(step: &Step, job: &Job, failed: &Failure) -> bool {
    // A shell may have run part of the command before it failed to find a program.
    let may_have_run = [fail_reason::NOT_FOUND, fail_reason::NOT_EXECUTABLE].contains(&failed.reason);
    // Every process uses time and memory, so zero usage means that no process was spawned. This applies since feature
    // level 10.
    let Report { wall_ms, peak_ram_mb, error, stdout, stderr, .. } = failed.report;
    let had_no_process =
        matches!((wall_ms, peak_ram_mb, error, stdout, stderr), (Some(0), Some(0), Some(_), None, None));
    let may_have_run = may_have_run && !(had_no_process && step.state.level >= FeatureLevel(10));
    let may_have_run = may_have_run || failed.reason == fail_reason::EXIT_NONZERO;
    let ran_ms = attempt::ran_ms(job, failed.report, step.wall());
    let most_ms = job.policy.no_retry_after_ms.map_or(START_MS, |most_ms| most_ms.min(START_MS));
    is_of_machines(step, failed.reason, failed.report.error.as_deref())
        && (!may_have_run || (job.policy.rerun_on_loss && ran_ms <= most_ms))
}

/// Returns whether the failure reason points to the machine. A full disk qualifies since feature level 10.
fn is_of_machines(step: &Step, reason: &str, error: Option<&str>) -> bool {
    let lacked_space =
        reason == fail_reason::EXIT_NONZERO && error.is_some_and(|error| error.starts_with(fail_reason::NO_SPACE));
    REASONS.contains(&reason) || (lacked_space && step.state.level >= FeatureLevel(10))
}

const REASONS: [&str; 5] = [
    fail_reason::CWD_MISSING,
    fail_reason::ENV_INVALID,
    fail_reason::START_FAILED,
    fail_reason::NOT_FOUND,
    fail_reason::NOT_EXECUTABLE,
];

/// Returns whether another member could run the job after becoming the leader. The pool queries the other members, and
/// reports the result by marking the failure as retryable.
fn is_had_by_a_member(job: &Job, failed: &Failure) -> bool {
    let is_pool = job.lease().is_some_and(|lease| lease.holder.leader_term.is_some());
    let is_said = is_pool
        && failed.retryable == Some(true)
        && ![fail_reason::START_FAILED, fail_reason::EXIT_NONZERO].contains(&failed.reason);
    is_said && job.current_op().runs().start_failures < TRIES_MAX
}

/// Returns the lease holder and the workers whose immediately preceding attempts were also start failures.
fn unable(step: &Step, job: &Job) -> Unable {
    let (op, runs) = (job.current(), job.current_op().runs());
    let holder = job.lease().expect("a job under a lease has one").holder.worker.clone();
    let before = runs.start_failures.min(runs.recorded).min(limits::ATTEMPTS_KEPT);
    let slots = (1..=before).map(|back| (runs.recorded - back) % limits::ATTEMPTS_KEPT);
    let attempts = slots.filter_map(|slot| match step.read(&RowKey::Attempt(job.id, op as u32, slot)) {
        Some(Row::Attempt(attempt))
            if attempt
                .fail_reason
                .as_deref()
                .is_some_and(|reason| is_of_machines(step, reason, attempt.error.as_deref())) =>
        {
            Some(attempt.worker)
        }
        _ => None,
    });
    attempts.chain([holder]).collect()
}

/// Returns whether a known worker runs commands from the job's queue, satisfies the job's needs, and has not failed to
/// start the job.
fn has_another(step: &Step, job: &Job, unable: &Unable) -> bool {
    if !is_command(&job.current_op().kind) {
        return false;
    }
    let State { workers, pool, .. } = &*step.state;
    let needs = step.state.needs(&job.shape);
    let serving = workers.known().iter().filter(|(_, worker)| worker.more.queues.contains(&job.shape.queue));
    let mut able = serving.filter(|(name, _)| !unable.contains(&***name));
    if able.any(|(_, worker)| worker.resources.is_none_or(|free| free.fits(&needs))) {
        return true;
    }
    let leading = format!("pool-{}", step.leader_term.node);
    let works = pool.active && pool.size > 0 && offers::is_for_pool(step.state, &job.current_op().kind, &job.shape);
    let runs_it = |pool: &Worker| {
        // When tokens are required, a pool does not run commands if they could read the node's keys.
        let runs_none = step.state.access.keeps_commands_apart() && pool.info.0.contains(EXPOSES_THE_NODE);
        !runs_none && pool.resources.is_none_or(|free| free.fits(&needs))
    };
    works && !unable.contains(&*leading) && workers.known().get(&*leading).is_some_and(runs_it)
}

/// Records that the lease holder failed to start the job.
fn note_trouble(step: &mut Step, id: JobId, failed: &Failure) {
    let holder = step.live(id).and_then(Job::lease).expect("a job under a lease has one").holder.clone();
    if step.is_worker_of_other(&holder.worker) {
        return;
    }
    let (rests_until, wall) = (end_of_rest(step, &holder.worker), step.wall());
    step.state.workers.change(&holder.worker, &mut step.state.changes, |more| {
        let before = more.trouble.take();
        let jobs = before.as_ref().map_or(0, |trouble| trouble.jobs).saturating_add(1);
        more.trouble = Some(Box::new(Trouble {
            jobs,
            job: id,
            reason: failed.reason.into(),
            error: failed.report.error.clone(),
            since: before.map_or(wall, |trouble| trouble.since),
            rests_until: if jobs < SUSPECT_FROM { ClusterMs(0) } else { rests_until },
        }));
    });
}

/// Resets the lease holder's start failure streak, because a success shows that the machine works.
pub fn note_success(step: &mut Step, id: JobId) {
    if let Some(holder) = step.live(id).and_then(Job::lease).map(|lease| lease.holder.clone())
        && !step.is_worker_of_other(&holder.worker)
    {
        end_trouble(step, &holder.worker);
    }
}

fn end_trouble(step: &mut Step, worker: &str) {
    if step.state.workers.trouble(worker).is_some() {
        if suspicion(step, worker).is_some() {
            step.wake_all();
        }
        step.state.workers.change(worker, &mut step.state.changes, |more| more.trouble = None);
    }
}

/// Returns how many jobs a worker can claim now.
pub fn may_claim(step: &Step, worker: &str) -> u32 {
    suspicion(step, worker).map_or(u32::MAX, |trouble| u32::from(trouble.rests_until <= step.now()))
}

/// Starts the cooldown of a suspect worker that has just claimed a job.
pub fn begin_rest(step: &mut Step, worker: &str) {
    if suspicion(step, worker).is_some() {
        let until = end_of_rest(step, worker);
        step.state.workers.change(worker, &mut step.state.changes, |more| {
            more.trouble.iter_mut().for_each(|trouble| trouble.rests_until = until);
        });
        // The worker received fewer jobs than it requested, and no cooldown will expire to wake it for the rest.
        if until == ClusterMs(0) {
            step.state.pool.queues.clone().iter().for_each(|queue| step.wake(queue));
        }
    }
}

/// Returns when the worker's next cooldown expires, or 0 for no cooldown. Since feature level 10, a pool has no
/// cooldown if no other worker serves its queues. Otherwise runnable jobs would wait for hours behind the jobs that
/// fail.
fn end_of_rest(step: &Step, worker: &str) -> ClusterMs {
    let State { workers, pool, level, .. } = &*step.state;
    let shares_a_queue = |other: &Worker| other.more.queues.iter().any(|queue| pool.queues.contains(queue));
    let is_alone = *level >= FeatureLevel(10)
        && workers.known().get(worker).is_some_and(Worker::is_pool)
        && !workers.known().values().any(|other| !other.is_pool() && shares_a_queue(other));
    if is_alone { ClusterMs(0) } else { step.now().after(REST_MS) }
}

fn suspicion<'a>(step: &'a Step, worker: &str) -> Option<&'a Trouble> {
    let trouble = step.state.workers.trouble(worker).filter(|trouble| trouble.jobs >= SUSPECT_FROM)?;
    (!step.is_worker_of_other(worker)).then_some(trouble)
}

/// Clears expired cooldowns, so that the affected workers can claim jobs again.
pub fn end_rests(step: &mut Step, chunk: usize) {
    let over = step.state.workers.rested(step.now(), chunk);
    for worker in &over {
        step.state.workers.change(worker, &mut step.state.changes, |more| {
            more.trouble.iter_mut().for_each(|trouble| trouble.rests_until = ClusterMs(0));
        });
    }
    if !over.is_empty() {
        step.wake_all();
    }
}
