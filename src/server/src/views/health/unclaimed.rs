//! Finds the ready jobs that a worker with a free slot could run, but does not ask for.

use raftq_api::{HealthLevel, HealthProblemView};
use raftq_core::State;
use raftq_types::{ids::WallMs, job::Job};

use super::{
    queues::{in_queue, largest_problems},
    unserved::overdue_jobs,
};
use crate::views::{
    jobs::why::obstacles::{has_free_slot_for, is_expected_to_claim},
    read_scope::ReadScope,
};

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
    let silent: Vec<&str> =
        workers.iter().map(|worker| &**worker).filter(|worker| state.workers().contains_key(*worker)).collect();
    if silent.is_empty() {
        return Vec::new();
    }

    let mut jobs = overdue_jobs(state, now, &|queue: &str| scope.is_none_or(|scope| scope.includes_queue(queue)));
    jobs.retain(|job| state.wait_reasons(job.id).is_empty());

    let mut found = Vec::new();
    for worker in silent.iter().take(WORKERS_CHECKED_MAX) {
        let is_idle = state.jobs_leased_by(worker).next().is_none();
        let level_for = |job: &Job| match (is_idle, has_other_worker(state, job, &silent)) {
            (true, false) => Some(HealthLevel::Critical),
            (true, true) => Some(HealthLevel::Warning),
            // A worker that is shutting down also holds jobs without claiming, which matters only if no other takes over.
            (false, false) if has_free_slot_for(state, worker, job) => Some(HealthLevel::Warning),
            (false, _) => None,
        };
        let mut candidates = jobs.iter().filter(|job| is_expected_to_claim(state, worker, job));
        let Some((job, level)) = candidates.find_map(|job| Some((job, level_for(job)?))) else { continue };

        let queue = &*job.shape.queue;
        let capacity = if is_idle { "holds none" } else { "has a free slot" };
        let text = format!(
            "Job {} is ready in queue {queue}, but worker {worker} has stopped claiming jobs although it {capacity}. A \
             handler may be stuck. Check the worker's log, and restart it.",
            job.id
        );
        let problem = in_queue(queue, HealthProblemView::new(level, "job_unclaimed", text));
        found.push((state.ready_count(queue), HealthProblemView { job: Some(job.id), ..problem }));
    }
    largest_problems(found, "workers have stopped claiming jobs")
}

/// The job is only delayed as long as a worker can run it that still claims, or whose slots are all busy.
fn has_other_worker(state: &State, job: &Job, silent: &[&str]) -> bool {
    let is_stalled = |name: &str| {
        let has_room = state.jobs_leased_by(name).next().is_none() || has_free_slot_for(state, name, job);
        has_room && silent.binary_search(&name).is_ok()
    };

    let mut others = state.workers().keys().filter(|name| !is_stalled(name));
    others.any(|name| state.worker_placement(job, name).is_some_and(|placement| placement.can_run_now()))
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
    fn worker_with_a_job_is_reported_only_if_it_has_a_free_slot_and_no_substitute() {
        for (slots, expected) in [(1, &[][..]), (10, &[HealthLevel::Warning])] {
            let mut queue = TestQueue::default();
            queue.submit_all(&vec![json!({ "kind": "x" }); 2]);
            queue.register("w", &json!({ "slots": slots, "queues": ["default"] }));
            queue.claim(&json!({ "worker": { "id": "w" }, "queues": ["default"], "start": true }));
            assert_eq!(levels(&queue, None), expected, "{slots} slots");

            queue.register("other", &json!({ "slots": 1, "queues": ["default"] }));
            assert!(levels(&queue, None).is_empty(), "{slots} slots");
        }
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
