//! Handles failures that the machine may have caused (docs/reference/scheduling.md, Excluded workers).
//!
//! A misconfigured machine fails a job within a millisecond, so it would consume nearly all jobs in a queue. The job is
//! therefore offered to the other workers, and fails only when none remains:
//!
//! - A worker that lacks the job's program, directory or file is excluded until the job is retried or edited, or the
//!   worker restarts. Each job costs each worker at most one attempt, so no worker needs to be throttled.
//! - After a transient failure, the worker is excluded only for the retry backoff.
//!
//! A job that fails everywhere is itself at fault, so a worker is marked unhealthy only when the job starts elsewhere.

use raftq_types::{
    command::FailureDetails,
    fail_reason,
    ids::{ClusterMs, JobId},
    job::{Attempt, ExcludedWorkers, Exclusion, Job, LeaseOwner, PlacementFacts, is_command},
    limits,
};

use crate::{
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob},
    migrate::replay,
    rows::{StartFailureStreak, keys},
    scheduler::placement::Availability,
};

/// The number of workers that can fail to start a job before the job fails, even if other workers remain.
pub const EXCLUDED_WORKERS_MAX: usize = 10;

/// A command that ran longer than this did some work before it reported a missing program.
pub const STARTUP_WINDOW_MS: u64 = 5_000;

/// The decision to offer a job to other workers instead of applying its retry rule.
pub struct Relocation {
    pub facts: PlacementFacts,
    /// Whether the failure counts toward the bounded retries of start failures.
    pub is_counted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MachineFault {
    Missing,
    Transient,
}

impl Relocation {
    pub fn apply(self, job: &mut Job) {
        let runs = job.current_op_mut().runs_mut();
        runs.start_failures = runs.start_failures.saturating_add(self.is_counted.into());
        job.wait.update_placement(|facts| *facts = self.facts);
    }
}

/// Decides whether another worker should try a job whose attempt has failed.
pub fn plan_relocation(context: &mut ApplyContext, id: JobId, failed: &FailureDetails) -> Option<Relocation> {
    if !context.state.rules().lasting_exclusions {
        return replay::start_failure::exclude_failed_workers(context, id, failed);
    }
    let job = context.live_job(id).expect("a job under a lease is live");
    match machine_fault(failed) {
        // A holder that sets an explicit delay has already decided how to retry.
        Some(_) if failed.delay_ms.is_some() || !is_safe_to_repeat(context, job, failed) => None,
        Some(MachineFault::Missing) => exclude_instance(context, job, failed),
        Some(MachineFault::Transient) => exclude_for_backoff(context, job),
        None => {
            if ![fail_reason::INTERRUPTED, fail_reason::LOST_CONTACT].contains(&failed.reason) {
                blame_suspects(context, id);
            }
            None
        }
    }
}

fn machine_fault(failed: &FailureDetails) -> Option<MachineFault> {
    match failed.reason {
        fail_reason::CWD_MISSING | fail_reason::ENV_INVALID | fail_reason::NOT_FOUND | fail_reason::NOT_EXECUTABLE => {
            Some(MachineFault::Missing)
        }
        fail_reason::START_FAILED => Some(MachineFault::Transient),
        fail_reason::EXIT_NONZERO if failed.report.facts.disk_full => Some(MachineFault::Transient),
        _ => None,
    }
}

/// Returns whether another attempt cannot repeat any work, or the job allows that. A shell may have run part of the
/// command before it failed to find a program.
fn is_safe_to_repeat(context: &ApplyContext, job: &Job, failed: &FailureDetails) -> bool {
    let never_ran = [fail_reason::CWD_MISSING, fail_reason::ENV_INVALID, fail_reason::START_FAILED];
    if never_ran.contains(&failed.reason) || failed.report.facts.process_started == Some(false) {
        return true;
    }
    let window_ms = job.policy.no_retry_after_ms.map_or(STARTUP_WINDOW_MS, |max_ms| max_ms.min(STARTUP_WINDOW_MS));
    job.policy.rerun_on_loss && attempt::duration_ms(job, failed.report, context.wall()) <= window_ms
}

fn exclude_instance(context: &ApplyContext, job: &Job, failed: &FailureDetails) -> Option<Relocation> {
    let is_pool = holder(job).leader_term.is_some();
    let instance = context.state.worker_instance(&holder(job).worker, is_pool);
    let mut facts = with_holder_excluded(context, job, Exclusion::Instance(instance));
    facts.awaits_peer = is_pool && failed.report.facts.available_on_peer;
    let mut lasting = facts.excluded.clone();
    lasting.retain(|_, exclusion| *exclusion != Exclusion::Backoff);
    let can_move = facts.awaits_peer || has_other_worker(context, job, &lasting);
    (can_move && lasting.len() < EXCLUDED_WORKERS_MAX).then_some(Relocation { facts, is_counted: false })
}

fn exclude_for_backoff(context: &ApplyContext, job: &Job) -> Option<Relocation> {
    let failures = job.current_op().runs().start_failures.saturating_add(1);
    let mut facts = with_holder_excluded(context, job, Exclusion::Backoff);
    facts.backoff_until = Some(context.now().after(attempt::backoff_ms(job, failures)));
    let can_move = failures <= limits::START_FAILURES_MAX && has_other_worker(context, job, &facts.excluded);
    can_move.then_some(Relocation { facts, is_counted: true })
}

fn with_holder_excluded(context: &ApplyContext, job: &Job, exclusion: Exclusion) -> PlacementFacts {
    let mut facts = job.wait.placement().clone();
    let worker = &holder(job).worker;
    facts.excluded.insert(worker.clone(), exclusion);
    if !context.is_foreign_worker(worker) {
        facts.suspects.insert(worker.clone());
    }
    facts
}

fn has_other_worker(context: &ApplyContext, job: &Job, excluded: &ExcludedWorkers) -> bool {
    let mut placements = context.state.placements_excluding(job, excluded);
    is_command(&job.current_op().kind)
        && placements.any(|placement| placement.can_take_over() && placement.availability != Availability::Departed)
}

fn holder(job: &Job) -> &LeaseOwner {
    &job.lease().expect("the job has a lease").holder
}

/// Records that the lease holder has run a job successfully.
pub fn record_success(context: &mut ApplyContext, id: JobId) {
    blame_suspects(context, id);
    let worker = holder(context.live_job(id).expect("a job under a lease is live")).worker.clone();
    if !context.is_foreign_worker(&worker) {
        replay::start_failure::reset_failure_streak(context, &worker);
    }
}

/// Records a lease renewal, which proves that the job has started once the job has run for long enough.
pub fn record_renewal(context: &mut ApplyContext, id: JobId) {
    let started_at = context.live_job(id).and_then(|job| job.current_op().run_started_at());
    if started_at.is_some_and(|at| context.wall().0.saturating_sub(at.0) > STARTUP_WINDOW_MS) {
        blame_suspects(context, id);
    }
}

/// Marks the workers that failed to start this job as unhealthy, because the lease holder has started the job.
fn blame_suspects(context: &mut ApplyContext, id: JobId) {
    let job = context.live_job(id).expect("a job under a lease is live");
    let facts = job.wait.placement();
    if facts.suspects.is_empty() {
        return;
    }

    let has_restarted = |worker: &str| {
        let is_remote = context.state.workers.all().get(worker).is_some_and(|record| !record.is_pool());
        is_remote && context.state.has_restarted_since_exclusion(&facts.excluded, worker)
    };
    let suspects = facts.suspects.iter().filter(|worker| **worker != holder(job).worker && !has_restarted(worker));
    let failures: Vec<Box<Attempt>> = suspects.filter_map(|worker| last_attempt_on(context, job, worker)).collect();
    for failure in failures {
        extend_streak(context, id, *failure);
    }

    context.change_silently(AuthorizedJob::system(id), |job, _| {
        job.wait.update_placement(|facts| facts.suspects.clear());
    });
}

fn last_attempt_on(context: &ApplyContext, job: &Job, worker: &str) -> Option<Box<Attempt>> {
    let recorded = job.current_op().runs().recorded;
    (recorded.saturating_sub(limits::ATTEMPTS_KEPT)..recorded).rev().find_map(|number| {
        let key = keys::Attempt(job.id, job.current() as u32, number % limits::ATTEMPTS_KEPT);
        context.read(key).filter(|attempt| *attempt.worker == *worker)
    })
}

fn extend_streak(context: &mut ApplyContext, job: JobId, failure: Attempt) {
    let Attempt { worker, fail_reason, error, ended_at, .. } = failure;
    context.state.workers.update_details(&worker, &mut context.state.changes, |details| {
        let before = details.failure_streak.take();
        details.failure_streak = Some(Box::new(StartFailureStreak {
            jobs: before.as_ref().map_or(0, |streak| streak.jobs).saturating_add(1),
            job,
            reason: fail_reason.unwrap_or_default(),
            error,
            since: before.map_or(ended_at.unwrap_or_default(), |streak| streak.since),
            rests_until: ClusterMs(0),
        }));
    });
}
