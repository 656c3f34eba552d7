//! GET /v1/workers/{id}/stops: tells a worker which of its jobs to stop or return.
//!
//! The response is derived from the state instead of from events, so no request is missed between polls or in a
//! failover.

use std::hash::{DefaultHasher, Hash, Hasher};

use raftq_api::{StopListResponse, StopView, endpoints::StopsQuery};
use raftq_raft::{Consistency, StateView};
use raftq_types::ids::NUMBER_LIMIT;
use tokio::time::Instant;

use crate::http::{
    error::ApiError,
    request::{
        ApiRequest,
        params::{NamePath, QueryParams, parse_wait},
        response::{JsonResponse, JsonResult},
    },
};

pub async fn watch(
    NamePath(worker): NamePath,
    QueryParams(params): QueryParams<StopsQuery>,
    mut call: ApiRequest,
) -> JsonResult<StopListResponse> {
    call.context.wait = parse_wait("wait_ms", params.wait_ms.unwrap_or(0))?;
    call.release_read_buffer();
    let until = Instant::now() + call.context.wait;
    Box::pin(call.leader_only()).await?;

    // Subscribe before reading, so that no change is missed.
    let mut changes = call.http.waiters.stops.subscribe();
    let mut view = Box::pin(call.view()).await?;
    loop {
        let (index, list) = list_stops(&call, &view, &worker);
        if list.version != params.since.unwrap_or(0) || call.wait(until, changes.changed()).await.is_none() {
            return Ok(JsonResponse::json(&list).at_index(index));
        }

        if !call.http.is_leader() || call.http.waiters.is_shut_down() {
            Box::pin(call.leader_only()).await?;
            return Err(ApiError::no_leader());
        }
        view = Box::pin(call.view_at(Consistency::Local, index, call.context.deadline.max(until))).await?;
    }
}

fn list_stops(call: &ApiRequest, view: &StateView, worker: &str) -> (u64, StopListResponse) {
    let token = call.principal.verified_token().filter(|known| known.is_required).map(|known| &*known.token);
    let (index, requests) = view.with_state(|reading| (reading.index(), reading.state().stop_requests(worker, token)));
    let stops: Vec<_> = requests.into_iter().map(|(job, lease, request)| StopView::new(job, lease, request)).collect();
    (index, StopListResponse { version: version_of(&stops), stops })
}

/// Returns a digest that every JSON parser reads exactly.
fn version_of(stops: &[StopView]) -> u64 {
    let mut hasher = DefaultHasher::new();
    stops.iter().for_each(|stop| (stop.lease.0, stop.stop as u8, &stop.cancel).hash(&mut hasher));
    if stops.is_empty() { 0 } else { (hasher.finish() % NUMBER_LIMIT).max(1) }
}
