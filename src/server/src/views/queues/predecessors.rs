//! Leases of a dead `raftq worker` process whose name a new process has taken, as after a machine is replaced.
//!
//! The new registration makes the name look alive, but nobody renews those leases.

use std::collections::BTreeSet;

use raftq_core::{State, rows::WorkerRecord};
use raftq_types::{job::Job, limits::WORKER_SILENCE_MS};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

/// Returns the jobs of the worker's earlier processes that show no sign of life.
pub fn abandoned_jobs<'s>(state: &'s State, worker: &'s str) -> Vec<&'s Job> {
    let Some(registration) = state.workers().get(worker) else { return Vec::new() };
    let is_registered = |instance: u64| xxh3_64(instance.to_string().as_bytes()) == registration.capabilities.instance;
    let mut jobs: Vec<&Job> = state
        .leased_jobs(worker)
        .filter(|job| instance_of(job).is_some_and(|instance| !is_registered(instance)))
        .collect();
    if jobs.is_empty() || !is_command_worker(registration) {
        return Vec::new();
    }

    // An eviction takes all leases of a process, so one recent renewal vouches for all of them.
    let now = state.position().clocks.wall;
    let is_recent = |job: &Job| state.last_heartbeat_at(job).is_none_or(|at| now.0 < at.0 + WORKER_SILENCE_MS);
    let alive: BTreeSet<Option<u64>> = jobs.iter().filter(|job| is_recent(job)).map(|job| instance_of(job)).collect();
    jobs.retain(|job| !alive.contains(&instance_of(job)));
    jobs
}

/// Returns the process that holds the job, if its claim named one.
pub fn instance_of(job: &Job) -> Option<u64> {
    job.lease().map(|lease| lease.holder.instance).filter(|instance| *instance != 0)
}

/// Says what to do about a worker that has abandoned jobs.
pub fn describe(worker: &str) -> String {
    format!("an earlier process with the name {worker} is silent, and {}", raftq_api::eviction_advice(worker))
}

/// Only `raftq worker` is known to use the same instance in its registration and in its claims.
fn is_command_worker(registration: &WorkerRecord) -> bool {
    serde_json::from_str::<Value>(&registration.info.0).is_ok_and(|info| info["kind"] == "runner")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::views::{
        queues::workers::{ViewerContext, list_workers},
        testing::TestQueue,
    };

    #[test]
    fn abandoned_jobs_after_replacement_are_those_of_the_silent_process() {
        let mut queue = TestQueue::default();
        let ids = [1, 2].map(|instance| {
            let id = queue.submit(json!({ "queue": "q", "body": "" }));
            let worker = json!({ "id": "w", "instance": instance });
            queue.claim(&json!({ "worker": worker, "queues": ["q"], "lease_ms": 3_600_000 }));
            id
        });
        let mut abandoned_after = |ms, kind: &str| {
            queue.advance(ms);
            queue.register("w", &json!({ "kind": kind, "instance": "2" }));
            abandoned_jobs(queue.state(), "w").iter().map(|job| job.id).collect::<Vec<_>>()
        };

        assert!(abandoned_after(WORKER_SILENCE_MS - 1, "runner").is_empty());
        assert_eq!(abandoned_after(1, "runner"), [ids[0]]);
        assert!(abandoned_after(0, "mailer").is_empty());

        queue.register("w", &json!({ "kind": "runner", "instance": "2" }));
        let workers = list_workers(queue.state(), &ViewerContext { leader_pool: None, now: 0, scope: None });
        assert_eq!(workers[0]["abandoned_jobs"], json!([ids[0]]));
    }
}
