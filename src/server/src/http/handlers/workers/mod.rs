//! Routes for workers. The submodules serve claims, lease calls, stop requests and demand. This file serves the worker
//! registry: GET /v1/workers, PUT and DELETE /v1/workers/{id}, and the routes that pause, resume and evict a worker.

pub mod claim;
pub mod demand;
pub mod leases;
pub mod pacing;
mod record_results;
pub mod stops;

use raftq_api::{
    EvictRequest, EvictResponse, Nothing, WorkerListResponse, WorkerPauseResponse, WorkerRegisteredResponse,
    WorkerRemovedResponse, WorkerRequest, WorkerView, decode, endpoints::WorkerPauseRequest, json::big_numbers,
};
use raftq_core::State;
use raftq_raft::Consistency;
use raftq_types::{
    applied::CommandResponse,
    command::{Command, WorkerChange, WorkerRegistration},
    refusal::Refusal,
};
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            body::WithBody,
            params::NamePath,
            response::{JsonResponse, JsonResult},
        },
    },
    views::{
        jobs::read::query_state,
        queues::{
            predecessors,
            workers::{ViewerContext, list_workers},
        },
    },
};

/// A heartbeat is never delayed if the registration would expire within this time.
const EXPIRY_MARGIN_MS: u64 = 5_000;

pub async fn workers(call: ApiRequest) -> JsonResult<WorkerListResponse<WorkerView>> {
    let view = call.view().await?;
    let leader_pool = call.http.leadership().borrow().leader.as_ref().map(|leader| format!("pool-{}", leader.id));
    let now = call.now().0;
    let scope = call.read_scope();
    let viewer = ViewerContext { leader_pool: leader_pool.as_deref(), now, scope: scope.as_ref() };
    let result = query_state(&view, |state| WorkerListResponse {
        workers: list_workers(state, &viewer),
        paused_workers: state.paused_workers().map(ToString::to_string).collect(),
    });
    let json = serde_json::to_string(&result.value).expect("JSON values serialize");
    let json = big_numbers::restore_numbers(json);
    let json = RawValue::from_string(json).expect("it was JSON, and is again");
    Ok(JsonResponse::equivalent(&json).at_index(result.index))
}

/// Reads the worker's metadata. Its numbers keep all their digits.
fn decode_request(body: &[u8]) -> Result<WorkerRequest, Refusal> {
    match std::str::from_utf8(body) {
        Ok(text) => decode(big_numbers::escape_numbers(text).as_bytes()).or_else(|_| decode(body)),
        Err(_) => decode(body),
    }
}

pub async fn put(NamePath(id): NamePath, call: ApiRequest) -> JsonResult<WorkerRegisteredResponse> {
    let request = call.decode_with(|body| Ok(decode_request(body)?)).await?;
    let change = request.into_queue(id.as_str().into())?;
    if call.http.is_leader() {
        let now = call.now();
        call.http.node.with_state(|reading| call.http.waiters.claims.record_heartbeat(reading.state(), &id, now));
    }

    let response = JsonResponse::json(&WorkerRegisteredResponse { id });
    if let WorkerChange::Register(registration) = &change
        && let Some(index) = wait_for_other_heartbeats(&call, registration).await?
    {
        return Ok(response.at_index(index));
    }
    Ok(response.at_index(call.propose(Command::Worker(change)).await?.index))
}

/// Delays an unchanged registration until others can share its log entry. Returns the applied index if the worker was
/// registered again or removed meanwhile. The heartbeat then counts as the earlier request, because proposing it would undo that
/// change.
async fn wait_for_other_heartbeats(
    call: &ApiRequest,
    registration: &WorkerRegistration,
) -> Result<Option<u64>, ApiError> {
    let view = call.command_view(Consistency::Local, 0, call.context.deadline).await?;
    let last_seen = |state: &State| state.workers().get(&registration.id).map(|known| known.seen_at);
    let seen_at = view.with_state(|reading| {
        let state = reading.state();
        last_seen(state).filter(|_| is_unchanged(state, registration))
    });
    if seen_at.is_none() || !call.http.is_leader() {
        return Ok(None);
    }

    let now = Instant::now();
    let at = call.http.idle_pacing.heartbeat_time(now);
    // Half of the timeout is left for the entry.
    if at == now || at + call.context.timeout / 2 > call.context.deadline {
        return Ok(None);
    }

    // A worker that stops closes this connection before it removes its registration.
    call.wait(at, std::future::pending::<()>()).await;
    Ok(view.with_state(|reading| (last_seen(reading.state()) != seen_at).then(|| reading.index())))
}

fn is_unchanged(state: &State, registration: &WorkerRegistration) -> bool {
    state.workers().get(&registration.id).is_some_and(|known| {
        known.info == registration.info
            && known.resources == registration.resources
            && known.capabilities == registration.capabilities
            && known.more.claims == registration.claims
            && known.expires > state.position().clocks.cluster.after(EXPIRY_MARGIN_MS)
    })
}

/// Removes a worker from the registry. A live worker registers again. A remote worker does so with the next heartbeat,
/// and a pool within a second if its node is the leader, or else when the node next becomes the leader.
pub async fn remove(NamePath(id): NamePath, call: ApiRequest) -> JsonResult<WorkerRemovedResponse> {
    let Nothing {} = call.decode_or_empty().await?;
    let committed = call.propose(Command::Worker(WorkerChange::Remove { id: id.as_str().into() })).await?;
    Ok(JsonResponse::json(&WorkerRemovedResponse { id, removed: true }).at_index(committed.index))
}

/// Stops granting jobs to a worker or to some of its GPUs. Its running jobs continue.
pub async fn pause(
    NamePath(id): NamePath,
    WithBody(call, request): WithBody<WorkerPauseRequest>,
) -> JsonResult<WorkerPauseResponse> {
    set_paused(&call, request, WorkerPauseResponse { id, paused: true }).await
}

pub async fn resume(
    NamePath(id): NamePath,
    WithBody(call, request): WithBody<WorkerPauseRequest>,
) -> JsonResult<WorkerPauseResponse> {
    set_paused(&call, request, WorkerPauseResponse { id, paused: false }).await
}

async fn set_paused(
    call: &ApiRequest,
    request: WorkerPauseRequest,
    target: WorkerPauseResponse,
) -> JsonResult<WorkerPauseResponse> {
    let worker = target.id.as_str().into();
    let paused = target.paused;
    let command = match request.gpus {
        Some(gpus) => Command::PauseDevices { worker, gpus, paused },
        None => Command::PauseWorker { id: worker, paused },
    };
    call.check_level(&command)?;
    let committed = call.propose(command).await?;
    Ok(JsonResponse::json(&target).at_index(committed.index))
}

/// Removes a dead worker and expires its leases in one log entry.
pub async fn evict(
    NamePath(id): NamePath,
    WithBody(call, mut request): WithBody<EvictRequest>,
) -> JsonResult<EvictResponse> {
    // If a live process has taken over the name, only its silent predecessor is evicted.
    if !request.force && request.instance.is_none() {
        let view = call.command_view(Consistency::Local, 0, call.context.deadline).await?;
        request.instance = view.query(|reading| {
            let state = reading.state();
            predecessors::abandoned_jobs(state, &id).into_iter().find_map(|job| state.holder_instance(job))
        });
    }

    let command = Command::Worker(match request {
        EvictRequest { instance: Some(instance), .. } => {
            WorkerChange::EvictInstance { id: id.as_str().into(), instance }
        }
        EvictRequest { instance: None, force } => WorkerChange::Evict { id: id.as_str().into(), force },
    });
    call.check_level(&command)?;
    let committed = call.propose(command).await?;
    let CommandResponse::Evicted { removed, jobs } = committed.answer else {
        return Err(ApiError::unexpected_result());
    };
    Ok(JsonResponse::json(&EvictResponse { id, removed, lost: jobs }).at_index(committed.index))
}
