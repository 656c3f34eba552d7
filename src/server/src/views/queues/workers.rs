//! The registry of workers.

use std::sync::Arc;

use raftq_api::{Cores, WorkerResourcesView, json::big_numbers};
use raftq_core::{
    State,
    rows::{EXPOSES_THE_NODE, StartFailureStreak, WorkerRecord},
};
use raftq_types::ids::ClusterMs;
use serde_json::{Map, Value, json};

use crate::views::read_scope::ReadScope;

/// The context of a registry query.
pub struct ViewerContext<'a> {
    /// The leader's pool. It registers once, and is alive as long as its node is the leader.
    pub leading: Option<&'a str>,
    /// In milliseconds since 1970.
    pub now: u64,
    /// The token's visibility, if limited. A worker's entry would otherwise reveal its queues and the job that it fails
    /// on.
    pub sight: Option<&'a ReadScope>,
}

/// Every worker with what it reports about itself, and what the queue knows about it.
pub fn list_workers(state: &State, look: &ViewerContext<'_>) -> Vec<Value> {
    let now = state.position().clocks.cluster;
    let describe = |(id, worker): (&Arc<str>, &WorkerRecord)| {
        let mut fields = describe_worker(state, id, worker, now);
        match look.sight {
            Some(sight) => hide_queues(&mut fields, sight),
            None => fields.extend(
                unhealthy_reason(state, id, worker)
                    .map(|what| ("trouble".into(), format_unhealthy_reason(what).into())),
            ),
        }
        if worker.is_pool() && look.leading == Some(id) {
            fields.insert("last_seen_at".to_owned(), look.now.into());
        }
        Value::from(fields)
    };
    state.workers().iter().map(describe).collect()
}

fn hide_queues(fields: &mut Map<String, Value>, sight: &ReadScope) {
    let metadata = fields.get_mut("metadata").and_then(Value::as_object_mut);
    if let Some(queues) = metadata.and_then(|metadata| metadata.get_mut("queues")?.as_array_mut()) {
        queues.retain(|queue| queue.as_str().is_some_and(|queue| sight.includes_queue(queue)));
    }
}

/// Describes a worker. A pool's slot count comes from the cluster settings.
fn describe_worker(state: &State, id: &str, worker: &WorkerRecord, now: ClusterMs) -> Map<String, Value> {
    let mut fields: Map<String, Value> =
        serde_json::from_str(&big_numbers::escape_numbers(&worker.info.0)).unwrap_or_default();
    let resources = worker.resources.map(|free| {
        let cores = free.cores_milli.map(|milli| Cores { milli });
        WorkerResourcesView { cores, ram_mb: free.ram_mb, disk_mb: free.disk_mb, time_s: free.time_s }
    });
    // The health and `why` responses report the consequences of this flag.
    fields.remove(EXPOSES_THE_NODE);
    fields.insert("id".to_owned(), id.into());
    fields.insert("resources".to_owned(), json!(resources));
    fields.insert("last_seen_at".to_owned(), worker.seen_at.0.into());
    let expires_in_ms = (!worker.is_pool()).then(|| worker.expires.0.saturating_sub(now.0));
    fields.insert("expires_in_ms".to_owned(), expires_in_ms.into());
    if worker.is_pool() {
        fields.insert("slots".to_owned(), state.pool().size.into());
    }
    fields.insert("held".to_owned(), state.jobs_leased_by(id).count().into());
    fields
}

/// Returns why a worker is unhealthy. Only the leader's pool runs jobs, so other pools are never reported.
pub fn unhealthy_reason<'w>(state: &State, id: &str, worker: &'w WorkerRecord) -> Option<&'w StartFailureStreak> {
    let leads = || *id == format!("pool-{}", state.position().leader_term.node);
    worker.reportable_streak().filter(|_| !worker.is_pool() || leads())
}

/// Formats the reason why a worker is unhealthy.
pub fn format_unhealthy_reason(trouble: &StartFailureStreak) -> String {
    let StartFailureStreak { jobs, job, reason, error, .. } = trouble;
    let why = error.as_deref().unwrap_or(reason);
    format!("{jobs} jobs in a row could not be started there, the last of them {job}: {why}")
}

#[cfg(test)]
mod tests {
    use raftq_core::rows::{UNHEALTHY_STREAK_MIN, WorkerDetails};
    use raftq_types::{
        ids::{JobId, WallMs},
        job::Json,
    };

    use super::*;

    #[test]
    fn pool_problem_is_reported_only_while_leader() {
        let state = State::default();
        let leads = state.position().leader_term.node;
        let worker = |expires| {
            let trouble = StartFailureStreak {
                jobs: UNHEALTHY_STREAK_MIN,
                job: JobId(7),
                reason: "cwd_missing".into(),
                error: None,
                since: WallMs(0),
                rests_until: ClusterMs(0),
            };
            let more = WorkerDetails { trouble: Some(Box::new(trouble)), ..WorkerDetails::default() };
            WorkerRecord { info: Json("{}".into()), expires, seen_at: WallMs(0), resources: None, more }
        };
        let (pool, remote) = (worker(ClusterMs::NEVER), worker(ClusterMs(1)));
        let is_told = |id: String, worker| unhealthy_reason(&state, &id, worker).is_some();
        assert!(is_told(format!("pool-{leads}"), &pool) && is_told("builder-7".into(), &remote));
        assert!(!is_told(format!("pool-{}", leads + 1), &pool));
    }
}
