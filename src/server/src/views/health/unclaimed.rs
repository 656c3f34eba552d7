//! Finds the ready jobs that an idle worker could run, but does not ask for.

use raftq_api::{HealthLevel, HealthProblemView};
use raftq_core::State;
use raftq_types::{ids::WallMs, job::Job};

use super::{
    queues::{in_queue, largest_problems},
    unserved::overdue_jobs,
};
use crate::views::{jobs::why::obstacles::is_expected_to_claim, read_scope::ReadScope};

/// How long an idle worker can go without a claim. This leaves time for a slow start, and for a worker that polls.
pub const CLAIM_GAP_MS_MAX: u64 = 60_000;
/// How many workers are compared with the waiting jobs.
const WORKERS_CHECKED_MAX: usize = 100;

/// Reports each of the sorted `workers`, which have stopped claiming, with the oldest job that waits only for a claim.
pub fn unclaimed_job_problems(
    state: &State,
    workers: &[Box<str>],
    now: WallMs,
    scope: Option<&ReadScope>,
) -> Vec<HealthProblemView> {
    let is_idle =
        |worker: &&str| state.workers().contains_key(*worker) && state.jobs_leased_by(worker).next().is_none();
    let idle: Vec<&str> = workers.iter().map(|worker| &**worker).filter(is_idle).collect();
    if idle.is_empty() {
        return Vec::new();
    }

    let mut jobs = overdue_jobs(state, now, &|queue: &str| scope.is_none_or(|scope| scope.includes_queue(queue)));
    jobs.retain(|job| state.wait_reasons(job.id).is_empty());

    let mut found = Vec::new();
    for worker in idle.iter().take(WORKERS_CHECKED_MAX) {
        let Some(job) = jobs.iter().find(|job| is_expected_to_claim(state, worker, job)) else { continue };
        let queue = &*job.shape.queue;
        let text = format!(
            "Job {} is ready in queue {queue}, but worker {worker} has stopped claiming jobs although it holds none. A \
             handler may be stuck. Check the worker's log, and restart it.",
            job.id
        );
        let problem = in_queue(queue, HealthProblemView::new(severity(state, job, &idle), "job_unclaimed", text));
        found.push((state.ready_count(queue), HealthProblemView { job: Some(job.id), ..problem }));
    }
    largest_problems(found, "workers have stopped claiming jobs")
}

/// The job is only delayed as long as another worker can run it.
fn severity(state: &State, job: &Job, idle: &[&str]) -> HealthLevel {
    let mut others = state.workers().keys().map(|name| &**name).filter(|name| idle.binary_search(name).is_err());
    let can_run = |name: &str| state.worker_placement(job, name).is_some_and(|placement| placement.can_run_now());
    if others.any(can_run) { HealthLevel::Warning } else { HealthLevel::Critical }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::views::testing::{TestQueue, reader_scope};

    fn levels(queue: &TestQueue, scope: Option<&ReadScope>) -> Vec<HealthLevel> {
        let problems = unclaimed_job_problems(queue.state(), &["w".into()], WallMs(u64::MAX), scope);
        problems.iter().map(|problem| problem.level).collect()
    }

    #[test]
    fn unclaimed_job_is_critical_only_without_another_worker() {
        let mut queue = TestQueue::default();
        queue.submit(json!({ "kind": "x" }));

        queue.register("w", &json!({ "slots": 1, "queues": ["default"] }));
        assert_eq!(levels(&queue, None), [HealthLevel::Critical]);
        assert!(levels(&queue, Some(&reader_scope("mail"))).is_empty());

        queue.register("other", &json!({ "slots": 1, "queues": ["default"] }));
        assert_eq!(levels(&queue, None), [HealthLevel::Warning]);
    }

    #[test]
    fn worker_that_is_not_meant_to_run_the_job_is_not_reported() {
        for registration in [
            json!({ "slots": 1 }),
            json!({ "slots": 1, "queues": ["mail"] }),
            json!({ "slots": 1, "queues": ["default"], "kinds": ["y"] }),
            json!({ "slots": 1, "queues": ["default"], "metadata": { "runners": "1 pending" } }),
        ] {
            let mut queue = TestQueue::default();
            queue.submit(json!({ "kind": "x" }));
            queue.register("w", &registration);

            assert!(levels(&queue, None).is_empty(), "{registration}");
        }
    }
}
