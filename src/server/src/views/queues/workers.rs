//! The registry of workers.

use std::sync::Arc;

use raftq_api::{Cores, GpuView, NamedResources, UnhealthyView, WorkerResourcesView, WorkerType, json::big_numbers};
use raftq_core::{
    State,
    rows::{EXPOSES_THE_NODE, StartFailureStreak, WorkerRecord},
};
use raftq_types::{
    command::pool_name,
    ids::{ClusterMs, WallMs},
};
use serde_json::{Map, Value, json};

use super::{
    predecessors,
    stuck_handlers::{self, StuckHandlers},
};
use crate::views::read_scope::ReadScope;

/// The context of a registry query.
pub struct ViewerContext<'a> {
    /// The leader's pool. It registers once, and is alive as long as its node is the leader.
    pub leader_pool: Option<&'a str>,
    /// In milliseconds since 1970.
    pub now: u64,
    /// The token's visibility, if limited. A worker's entry would otherwise reveal its queues and the job that it fails
    /// on.
    pub scope: Option<&'a ReadScope>,
}

/// Every worker with what it reports about itself, and what the queue knows about it.
pub fn list_workers(state: &State, viewer: &ViewerContext<'_>) -> Vec<Value> {
    let holders = state.unregistered_holders().into_iter().filter_map(|id| describe_holder(state, id, viewer.scope));
    let workers = state.workers().iter().map(|(id, worker)| describe_for_viewer(state, id, worker, viewer));
    workers.chain(holders).collect()
}

/// Describes a registered worker, without what the viewer's token must not see.
fn describe_for_viewer(state: &State, id: &Arc<str>, worker: &WorkerRecord, viewer: &ViewerContext<'_>) -> Value {
    let mut fields = describe_worker(state, id, worker, state.position().clocks.cluster);
    add_claims(&mut fields, worker, viewer.scope);
    if let Some(scope) = viewer.scope {
        hide_queues(&mut fields, scope);
    }

    fields.insert("gpus".to_owned(), json!(describe_gpus(state, id, worker, viewer.scope)));
    add_problems(&mut fields, state, id, worker, viewer.scope);

    if worker.is_pool() {
        let is_on_leader = viewer.leader_pool == Some(&**id);
        let seen_at = if is_on_leader { viewer.now } else { pool_stopped_at(state, worker).0 };
        fields.insert("last_seen_at".to_owned(), seen_at.into());
        fields.insert("on_leader".to_owned(), is_on_leader.into());
    }
    Value::from(fields)
}

/// Adds the queues and kinds that the worker claims.
fn add_claims(fields: &mut Map<String, Value>, worker: &WorkerRecord, scope: Option<&ReadScope>) {
    let Some(claims) = &worker.more.claims else { return };
    let is_visible = |queue: &&Arc<str>| scope.is_none_or(|scope| scope.includes_queue(queue));
    let queues: Vec<_> = claims.queues.iter().filter(is_visible).collect();

    // The names of functions belong to the queues that they run in.
    let kinds = claims.kinds.as_ref().filter(|_| !queues.is_empty() || scope.is_none());
    fields.extend(kinds.map(|kinds| ("kinds".to_owned(), json!(kinds))));
    fields.insert("queues".to_owned(), json!(queues));
}

/// Adds what is wrong with the worker. `trouble` describes only one problem, so a later check overrides an earlier one.
fn add_problems(
    fields: &mut Map<String, Value>,
    state: &State,
    id: &Arc<str>,
    worker: &WorkerRecord,
    scope: Option<&ReadScope>,
) {
    let streak = unhealthy_reason(state, id, worker).filter(|_| scope.is_none());
    fields.insert("unhealthy".to_owned(), json!(streak.map(unhealthy_view)));
    if let Some(streak) = streak {
        fields.insert("trouble".to_owned(), format_unhealthy_reason(streak).into());
    }

    if let Some(stuck) = StuckHandlers::of(worker) {
        let cause = if scope.is_none() { stuck.describe_with_job() } else { stuck.describe() };
        fields.insert("trouble".to_owned(), cause.into());
    }

    let mut abandoned = predecessors::abandoned_jobs(state, id);
    abandoned.retain(|job| scope.is_none_or(|scope| scope.includes_queue(&job.shape.queue)));
    if !abandoned.is_empty() {
        fields.insert("abandoned_jobs".to_owned(), abandoned.iter().map(|job| job.id.0).collect());
        fields.insert("trouble".to_owned(), predecessors::describe(id).into());
    }
}

/// Describes a worker that only its leases reveal. Returns `None` if the token can see none of its jobs.
fn describe_holder(state: &State, id: &str, scope: Option<&ReadScope>) -> Option<Value> {
    let jobs = state.leased_jobs(id).filter(|job| scope.is_none_or(|scope| scope.includes_queue(&job.shape.queue)));
    let newest = jobs.max_by_key(|job| state.last_heartbeat_at(job))?;
    Some(json!({
        "id": id,
        "type": WorkerType::Remote,
        "host": newest.lease()?.holder.host,
        "paused": state.is_worker_paused(id),
        "resources": null,
        "last_seen_at": state.last_heartbeat_at(newest)?,
        "expires_in_ms": 0,
        "held": state.jobs_leased_by(id).count(),
        "silent": state.is_silent_holder(id),
    }))
}

fn describe_gpus(state: &State, name: &str, worker: &WorkerRecord, scope: Option<&ReadScope>) -> Vec<GpuView> {
    let describe = |id: &Arc<str>| {
        let leased_jobs = state.jobs_leased_by(name).filter_map(|job| state.job(job));
        let visible = leased_jobs.filter(|job| scope.is_none_or(|scope| scope.includes_queue(&job.shape.queue)));
        GpuView {
            id: id.to_string(),
            jobs: visible
                .filter(|job| job.lease().is_some_and(|lease| lease.gpus.contains(id)))
                .map(|job| job.id)
                .collect(),
            paused: state.is_device_paused(name, id),
            suspected_failures: worker.more.suspected_devices.get(id).copied().unwrap_or(0),
        }
    };
    worker.more.gpu_ids.iter().map(describe).collect()
}

/// Estimates when the pool of a former leader stopped. A pool sends no heartbeats, but it runs until the next leader's
/// pool registers.
fn pool_stopped_at(state: &State, pool: &WorkerRecord) -> WallMs {
    let registrations = state.workers().values().filter(|other| other.is_pool()).map(|other| other.seen_at);
    registrations.filter(|at| *at > pool.seen_at).min().unwrap_or(pool.seen_at)
}

fn hide_queues(fields: &mut Map<String, Value>, scope: &ReadScope) {
    let Some(metadata) = fields.get_mut("metadata").and_then(Value::as_object_mut) else { return };
    metadata.remove(stuck_handlers::METADATA_KEY);
    if let Some(queues) = metadata.get_mut("queues").and_then(Value::as_array_mut) {
        queues.retain(|queue| queue.as_str().is_some_and(|queue| scope.includes_queue(queue)));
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
    fields.insert("type".to_owned(), json!(if worker.is_pool() { WorkerType::Pool } else { WorkerType::Remote }));
    fields.insert("paused".to_owned(), state.is_worker_paused(id).into());
    fields.insert("resources".to_owned(), json!(resources));
    fields.insert("named_resources".to_owned(), json!(NamedResources(worker.capabilities.named_resources.clone())));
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
    let is_leader_pool = || *id == *pool_name(state.position().leader_term.node);
    state.unhealthy(worker).filter(|_| !worker.is_pool() || is_leader_pool())
}

/// Formats the reason why a worker is unhealthy.
pub fn format_unhealthy_reason(streak: &StartFailureStreak) -> String {
    let StartFailureStreak { jobs, job, reason, error, .. } = streak;
    let why = error.as_deref().unwrap_or(reason);
    match jobs {
        1 => format!("it failed to start job {job}: {why}"),
        _ => format!("it failed to start {jobs} jobs, most recently job {job}: {why}"),
    }
}

fn unhealthy_view(streak: &StartFailureStreak) -> UnhealthyView {
    UnhealthyView {
        jobs: streak.jobs.into(),
        job: streak.job.0,
        reason: streak.reason.to_string(),
        error: streak.error.as_deref().map(str::to_owned),
        since: streak.since.0,
    }
}

#[cfg(test)]
mod tests {
    use raftq_core::rows::WorkerDetails;
    use raftq_types::{command::WorkerCapabilities, ids::JobId, job::Json};

    use super::*;

    #[test]
    fn pool_problem_is_reported_only_while_leader() {
        let state = State::default();
        let leader_id = state.position().leader_term.node;
        let worker = |expires| {
            let streak = StartFailureStreak {
                jobs: 5,
                job: JobId(7),
                reason: "cwd_missing".into(),
                error: None,
                since: WallMs(0),
                rests_until: ClusterMs(0),
            };
            let more = WorkerDetails { failure_streak: Some(Box::new(streak)), ..WorkerDetails::default() };
            WorkerRecord {
                info: Json("{}".into()),
                expires,
                seen_at: WallMs(0),
                resources: None,
                more,
                capabilities: WorkerCapabilities::default(),
            }
        };

        let pool = worker(ClusterMs::NEVER);
        let remote = worker(ClusterMs(1));
        let is_reported = |id: String, worker| unhealthy_reason(&state, &id, worker).is_some();
        assert!(is_reported(format!("pool-{leader_id}"), &pool));
        assert!(is_reported("builder-7".into(), &remote));
        assert!(!is_reported(format!("pool-{}", leader_id + 1), &pool));
    }
}
