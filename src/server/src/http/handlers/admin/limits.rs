//! Limit groups: /v1/limits

use std::sync::Arc;

use raftq_api::{LimitListResponse, LimitRequest, LimitView};
use raftq_core::State;
use raftq_raft::Consistency;
use raftq_types::command::Command;

use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, params::NamePath, response::JsonResponse},
    },
    views::jobs::read::query_state,
};

pub async fn limits(call: ApiRequest) -> Result<JsonResponse, ApiError> {
    let view = call.view().await?;
    let seen = query_state(&view, |state| {
        let limits = state.limits().into_iter();
        limits.map(|(name, (max, running))| LimitView { name: Arc::clone(name), max, running }).collect::<Vec<_>>()
    });
    Ok(JsonResponse::json(&LimitListResponse { limits: seen.value }).at_index(seen.index))
}

/// An unknown group is unlimited and has nothing running.
pub async fn limit(NamePath(name): NamePath, call: ApiRequest) -> Result<JsonResponse, ApiError> {
    let view = call.view().await?;
    let seen = query_state(&view, |state| limit_view(state, &name));
    Ok(JsonResponse::json(&seen.value).at_index(seen.index))
}

pub async fn set_limit(NamePath(name): NamePath, call: ApiRequest) -> Result<JsonResponse, ApiError> {
    let LimitRequest { max } = call.decode().await?;
    let committed = call.propose(Command::Limit { name: name.as_str().into(), max }).await?;
    let view = call.http.view(Consistency::Local, committed.index, call.context.deadline).await?;
    // Use this call's `max`, so that a retry with the same idempotency key gets the original response.
    let seen = query_state(&view, |state| LimitView { max, ..limit_view(state, &name) });
    Ok(JsonResponse::json(&seen.value).at_index(seen.index))
}

fn limit_view(state: &State, name: &str) -> LimitView {
    let (max, running) = state.limits().get(&Arc::from(name)).copied().unwrap_or_default();
    LimitView { name: name.into(), max, running }
}
