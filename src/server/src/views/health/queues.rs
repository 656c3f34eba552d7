//! Finds queues whose jobs cannot start, because the queue is paused or no worker can run the jobs.

use std::cmp::Reverse;

use raftq_api::{HealthLevel, HealthProblemView};
use raftq_core::{
    State,
    query::{jobs::LiveJobFilter, wait_reasons::WaitReason},
};
use raftq_types::{
    ids::{JobId, WallMs},
    job::{Job, Status as JobStatus},
};

use super::{
    LISTED_MAX,
    unserved::{UNSERVED_MS, format_waiting_count, unserved_jobs},
};

/// If a queue's oldest job is too large for every worker, this many jobs are examined to decide whether the queue is
/// stalled.
const OTHER_JOBS_SCANNED_MAX: usize = 20;
/// How many queues are checked for missing workers. The longest-waiting queues come first, so a queue without workers
/// is eventually checked.
const QUEUES_CHECKED_MAX: usize = 500;

/// Reports queues whose jobs are waiting for a worker that does not exist.
pub fn unserved_queue_problems(
    state: &State,
    now: WallMs,
    is_visible: impl Fn(&str) -> bool,
) -> Vec<HealthProblemView> {
    let waiting = long_waiting_queues(state, now, &is_visible);

    // `stalled` holds entire queues. `outliers` holds single jobs with a misspelled queue or excessive resource requests.
    let (mut stalled, outliers): (Vec<_>, Vec<_>) = unserved_jobs(state, now, &is_visible)
        .into_iter()
        .partition(|(_, problem)| problem.level == HealthLevel::Critical);
    let mut outliers: Vec<HealthProblemView> = outliers.into_iter().map(|(_, problem)| problem).collect();

    for WaitingQueue { name, first_job, jobs } in waiting.into_iter().take(QUEUES_CHECKED_MAX) {
        let cause = match state.wait_reasons(first_job.id).into_iter().find(is_unserved) {
            Some(WaitReason::PoolInactive) => "the built-in pool is disabled, and no other worker serves it.",
            Some(WaitReason::WorkerPaused) => {
                "the workers that serve it are paused. Resume one with `raftq resume --worker NAME`."
            }
            Some(WaitReason::NoFittingWorker) if jobs > 1 && are_too_large(state, name) => {
                "each needs more than any worker has."
            }
            Some(WaitReason::NoFittingWorker) => {
                outliers.push(oversized_job_problem(state, first_job.id, name));
                continue;
            }
            _ => continue,
        };
        let text = format!("{} in queue {name}, but {cause}", format_waiting_count(jobs));
        stalled.push((jobs, in_queue(name, HealthProblemView::critical("no_worker", text))));
    }

    // The policy suspended these jobs immediately, so there is no grace period.
    let suspended = state.unschedulable_examples().filter_map(|id| Some((id, &*state.job(id)?.shape.queue)));
    let suspended = suspended.filter(|(_, name)| is_visible(name)).take(LISTED_MAX);
    outliers.extend(suspended.map(|(id, name)| oversized_job_problem(state, id, name)));
    outliers.truncate(LISTED_MAX);

    let mut problems = largest_problems(stalled, "queues have jobs that no worker serves");
    problems.extend(outliers);
    problems
}

struct WaitingQueue<'a> {
    name: &'a str,
    first_job: &'a Job,
    /// The number of queued jobs.
    jobs: usize,
}

/// Returns the unpaused queues whose first job has waited for more than [`UNSERVED_MS`], longest wait first.
fn long_waiting_queues<'a>(state: &'a State, now: WallMs, is_visible: &impl Fn(&str) -> bool) -> Vec<WaitingQueue<'a>> {
    let unpaused = state.queues().filter(|(name, _)| !state.is_paused(name) && is_visible(name));
    let waiting = unpaused.filter_map(|(name, counts)| {
        let queued = LiveJobFilter { queue: Some(name), status: Some(JobStatus::Queued) };
        let first_job = state.job(*state.ids(queued, JobId(0), 1).first()?)?;
        Some(WaitingQueue { name, first_job, jobs: counts[JobStatus::Queued as usize] })
    });

    let mut waiting: Vec<_> = waiting.filter(|queue| queue.first_job.changed_at.0 + UNSERVED_MS < now.0).collect();
    waiting.sort_unstable_by_key(|queue| (queue.first_job.changed_at, queue.first_job.id));
    waiting
}

fn is_unserved(reason: &WaitReason) -> bool {
    matches!(reason, WaitReason::PoolInactive | WaitReason::WorkerPaused | WaitReason::NoFittingWorker)
}

/// Returns whether nothing in this queue can run, judging by its oldest jobs.
fn are_too_large(state: &State, queue: &str) -> bool {
    let waiting = LiveJobFilter { queue: Some(queue), status: Some(JobStatus::Queued) };
    let oldest = state.ids(waiting, JobId(0), OTHER_JOBS_SCANNED_MAX);
    oldest.into_iter().all(|id| state.wait_reasons(id).contains(&WaitReason::NoFittingWorker))
}

pub fn in_queue(queue: &str, problem: HealthProblemView) -> HealthProblemView {
    HealthProblemView { queue: Some(queue.to_owned()), ..problem }
}

/// Reports a single oversized job in a queue that otherwise keeps running.
fn oversized_job_problem(state: &State, id: JobId, queue: &str) -> HealthProblemView {
    let detail = state.shortfalls(id).first().map_or_default(|shortfall| format!(": {shortfall}"));
    let text = format!(
        "Job {id} needs more than any worker has{detail}. Lower its resource requests, cancel it, or start a larger worker."
    );
    HealthProblemView { job: Some(id), ..in_queue(queue, HealthProblemView::warning("job_too_large", text)) }
}

pub fn paused_queue_problems(state: &State, is_visible: impl Fn(&str) -> bool) -> Vec<HealthProblemView> {
    let found = state.paused_queues().filter(|name| is_visible(name)).map(|name| {
        let jobs = state.ready_count(name);
        let text = match jobs {
            0 => format!("Queue {name} is paused."),
            _ => format!("Queue {name} is paused, and {} in it.", format_waiting_count(jobs)),
        };
        (jobs, in_queue(name, HealthProblemView::warning("queue_paused", text)))
    });
    largest_problems(found.collect(), "queues are paused")
}

/// Sorts problems with the same code by their number of jobs. Problems beyond the limit are only counted.
pub fn largest_problems(mut found: Vec<(usize, HealthProblemView)>, subject: &str) -> Vec<HealthProblemView> {
    found.sort_by_key(|(jobs, _)| Reverse(*jobs));
    let mut problems: Vec<HealthProblemView> = found.into_iter().map(|(_, problem)| problem).collect();
    // List a single extra problem too, because that takes no more space than counting it.
    if problems.len() > LISTED_MAX + 1 {
        let others = problems.split_off(LISTED_MAX);
        problems.push(HealthProblemView::new(
            others[0].level,
            &others[0].code,
            format!("{} more {subject}.", others.len()),
        ));
    }
    problems
}
