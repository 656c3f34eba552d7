//! Leases of a dead worker process whose name a new process has taken, as after a machine is replaced.
//!
//! The new registration makes the name look alive, but no process renews those leases.

use std::collections::BTreeSet;

use raftq_core::{State, rows::WorkerRecord};
use raftq_types::{
    job::{Job, LeaseOwner},
    limits::WORKER_SILENCE_MS,
};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

/// Returns the jobs of the worker's earlier processes that show no sign of life.
pub fn abandoned_jobs<'s>(state: &'s State, worker: &'s str) -> Vec<&'s Job> {
    let Some(registration) = state.workers().get(worker) else { return Vec::new() };
    let now = state.position().clocks.wall;
    let is_recent = |job: &&Job| state.last_heartbeat_at(job).is_none_or(|at| now.0 < at.0 + WORKER_SILENCE_MS);
    let mut jobs: Vec<&Job> = state.leased_jobs(worker).filter(|job| !is_recent(job)).collect();
    if jobs.is_empty() {
        return jobs;
    }

    let info: Value = serde_json::from_str(&registration.info.0).unwrap_or_default();
    jobs.retain(|job| job.lease().is_some_and(|lease| is_other_process(&lease.holder, registration, &info)));

    // An eviction takes all leases of a process, so one recent renewal vouches for all of them.
    let alive: BTreeSet<u64> =
        state.leased_jobs(worker).filter(is_recent).filter_map(|job| state.holder_instance(job)).collect();
    jobs.retain(|job| state.holder_instance(job).is_some_and(|instance| !alive.contains(&instance)));
    jobs
}

/// Says what to do about a worker that has abandoned jobs.
pub fn describe(worker: &str) -> String {
    format!("an earlier process with the name {worker} is silent, and {}", raftq_api::eviction_advice(worker))
}

/// Only raftq's own workers are known to describe the same process in their registrations and in their claims.
fn is_other_process(holder: &LeaseOwner, registration: &WorkerRecord, info: &Value) -> bool {
    match info["kind"].as_str() {
        Some("runner") if holder.instance != 0 => {
            xxh3_64(holder.instance.to_string().as_bytes()) != registration.capabilities.instance
        }
        Some("runner" | "python" | "typescript" | "go" | "rust") => {
            let registered = info["host"].as_str().zip(info["pid"].as_u64());
            registered.is_some_and(|(host, pid)| host != &*holder.host || pid != u64::from(holder.pid))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::command::{Command, WorkerChange};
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

    #[test]
    fn evict_predecessors_of_library_worker_spares_the_registered_process() {
        let mut queue = TestQueue::default();
        let ids = [("old", 7), ("new", 6), ("new", 7)].map(|(host, pid)| {
            let id = queue.submit(json!({ "queue": "q", "body": "" }));
            let worker = json!({ "id": "w", "host": host, "pid": pid });
            queue.claim(&json!({ "worker": worker, "queues": ["q"], "lease_ms": 3_600_000 }));
            id
        });
        queue.advance(WORKER_SILENCE_MS);
        queue.register("w", &json!({ "kind": "python", "host": "new", "pid": 7, "instance": "abc" }));

        for remaining in [2, 1] {
            let abandoned = abandoned_jobs(queue.state(), "w");
            assert_eq!(abandoned.len(), remaining);

            let instance = queue.state().holder_instance(abandoned[0]).expect("the claim named its process");
            queue.apply(Command::Worker(WorkerChange::EvictInstance { id: "w".into(), instance }));
        }
        assert_eq!(queue.state().jobs_leased_by("w").collect::<Vec<_>>(), [ids[2]]);
    }
}
