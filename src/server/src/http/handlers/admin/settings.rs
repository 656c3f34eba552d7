//! The operator's settings: /v1/drain, /v1/pool, /v1/queues

use std::sync::Arc;

use raftq_api::{
    DrainRequest, DrainView, Nothing, PauseRequest, PauseResponse, PoolRequest, PoolView, QueueList, ResetResponse,
};
use raftq_raft::Consistency;
use raftq_types::{
    access::permissions::AccessAction,
    applied::CommandResponse,
    command::{Command, PoolChange},
};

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
        queues::{pool_view, queue_list},
    },
};

/// The wildcard for all queues in `PUT /v1/queues/*`.
const ALL_QUEUES: &str = "*";

pub async fn drain(call: ApiRequest) -> JsonResult<DrainView> {
    let view = call.view().await?;
    let result = query_state(&view, |state| DrainView::from(state.drain()));
    Ok(JsonResponse::json(&result.value).at_index(result.index))
}

pub async fn set_drain(WithBody(call, request): WithBody<DrainRequest>) -> JsonResult<DrainView> {
    let DrainRequest { drained, reason } = request;
    let committed = call.propose(Command::Drain { drained, reason }).await?;
    let CommandResponse::Drain(drain) = committed.answer else { return Err(ApiError::unexpected_result()) };
    Ok(JsonResponse::json(&DrainView::from(&drain)).at_index(committed.index))
}

pub async fn pool(call: ApiRequest) -> JsonResult<PoolView> {
    let view = call.view().await?;
    let scope = call.read_scope();
    let result = query_state(&view, |state| pool_view(state, scope.as_ref()));
    Ok(JsonResponse::json(&result.value).at_index(result.index))
}

pub async fn set_pool(WithBody(call, request): WithBody<PoolRequest>) -> JsonResult<PoolView> {
    let PoolRequest { active, size, queues } = request;
    call.wait_for_initial_settings().await?;
    let committed = call.propose(Command::Pool(PoolChange { active, size, queues })).await?;
    let CommandResponse::Pool(pool) = committed.answer else { return Err(ApiError::unexpected_result()) };
    let view = call.command_view(Consistency::Local, committed.index, call.context.deadline).await?;
    // Use this call's `pool`, so that a retry with the same idempotency key gets the original response.
    let result =
        query_state(&view, |state| PoolView { running: state.pool_slots_taken() as u64, ..PoolView::from(&pool) });
    Ok(JsonResponse::json(&result.value).at_index(result.index))
}

pub async fn queues(call: ApiRequest) -> JsonResult<QueueList> {
    let view = call.view().await?;
    let now = call.now().0;
    let scope = call.read_scope();
    let result = query_state(&view, |state| queue_list(state, &call.http.history, now, scope.as_ref()));
    Ok(JsonResponse::json(&result.value).at_index(result.index))
}

pub async fn set_queue(
    NamePath(name): NamePath,
    WithBody(mut call, request): WithBody<PauseRequest>,
) -> JsonResult<PauseResponse> {
    let queue = (name != ALL_QUEUES).then(|| Arc::from(name.as_str()));
    let only_pauses_one = queue.is_some() && request.fair.is_none() && request.retention_change().is_none();
    if !only_pauses_one {
        call.require_action(AccessAction::Administer).await?;
    }

    let commands = request.into_commands(queue.clone())?;
    commands.iter().try_for_each(|command| call.check_level(command))?;
    let mut index = 0;
    for (part, command) in (0..).zip(commands) {
        index = match part {
            0 => call.propose(command).await?.index,
            // The first setting has already changed, so the overall outcome of a failure is unknown.
            _ => {
                let committed = call.propose_with_key(call.context.key_for_part(part, &call.body), command).await;
                committed.map_err(|_| ApiError::outcome_unknown())?.index
            }
        };
    }

    let paused = request.paused.or(request.for_ms.map(|_| true));
    let mut response =
        PauseResponse { name, paused: paused.unwrap_or_default(), fair: request.fair, ..PauseResponse::default() };
    let retention = request.retention_change();
    if paused.is_none() || request.for_ms.is_some() || retention.is_some() {
        let view = call.command_view(Consistency::Local, index, call.context.deadline).await?;
        let queue = queue.as_deref().unwrap_or("");
        let (is_paused, end) = query_state(&view, |state| (state.is_paused(queue), state.pause_end(queue))).value;
        response.paused = paused.unwrap_or(is_paused);
        response.until = request.for_ms.map(|_| end);
        let current = query_state(&view, |state| state.queue_retention().get(queue).settings).value;
        response.retention = retention.map(|change| change.applied_to(current).into());
    }
    Ok(JsonResponse::json(&response).at_index(index))
}

/// Removes a queue's counters. The totals of the cluster stay; a queue that is used again starts at zero.
pub async fn reset_queue(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<ResetResponse> {
    let Nothing {} = call.decode_or_empty().await?;
    let committed = call.propose(Command::ForgetQueue { queue: name.as_str().into() }).await?;
    Ok(JsonResponse::json(&ResetResponse { name, forgotten: true }).at_index(committed.index))
}
