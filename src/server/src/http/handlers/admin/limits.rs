//! Limit groups: /v1/limits

use std::{collections::BTreeSet, sync::Arc};

use raftq_api::{EditLimitRequest, LimitGroupView, LimitListResponse, endpoints::LimitListQuery};
use raftq_core::{State, query::limits::LimitStatus};
use raftq_raft::Consistency;
use raftq_types::command::{Command, LimitChange};

use crate::{
    http::error::ApiError,
    http::request::{
        ApiRequest,
        body::WithBody,
        params::{NamePath, QueryParams},
        response::{JsonResponse, JsonResult},
    },
    views::jobs::read::query_state,
};

pub async fn limits(
    QueryParams(query): QueryParams<LimitListQuery>,
    call: ApiRequest,
) -> JsonResult<LimitListResponse> {
    if query.limit == Some(0) {
        return Err(ApiError::invalid("limit", "expected at least 1"));
    }
    let view = call.view().await?;
    let result = query_state(&view, |state| match &query.names {
        Some(names) => named_groups(state, names),
        None => page(state, query.after.as_deref().unwrap_or_default(), query.limit.unwrap_or(usize::MAX)),
    });
    Ok(JsonResponse::json(&result.value).at_index(result.index))
}

fn named_groups(state: &State, names: &str) -> LimitListResponse {
    let groups = names.split(',').collect::<BTreeSet<_>>().into_iter().map(|name| (name, state.limit(name)));
    let known = groups.filter(|(_, status)| *status != LimitStatus::default());
    LimitListResponse {
        limits: known.map(|(name, status)| limit_view(state, name.into(), &status)).collect(),
        next: None,
    }
}

fn page(state: &State, after: &str, limit: usize) -> LimitListResponse {
    let mut names = state.limits_after(after, limit.saturating_add(1));
    let limits: Vec<_> =
        names.by_ref().take(limit).map(|name| limit_view(state, name.clone(), &state.limit(name))).collect();
    let next = names.next().and(limits.last()).map(|last| last.name.to_string());
    LimitListResponse { limits, next }
}

/// An unknown group is unlimited and has nothing running.
pub async fn limit(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<LimitGroupView> {
    let view = call.view().await?;
    let result = query_state(&view, |state| limit_view(state, name.as_str().into(), &state.limit(&name)));
    Ok(JsonResponse::json(&result.value).at_index(result.index))
}

pub async fn set_limit(
    NamePath(name): NamePath,
    WithBody(call, request): WithBody<EditLimitRequest>,
) -> JsonResult<LimitGroupView> {
    let max = request.max;
    let command = request.into_command(name.as_str().into())?;
    let change = match &command {
        Command::EditLimit { change, .. } | Command::CreateLimit { change, .. } => *change,
        _ => LimitChange { max, ..LimitChange::default() },
    };
    call.check_level(&command)?;
    let committed = call.propose(command).await?;
    let view = call.command_view(Consistency::Local, committed.index, call.context.deadline).await?;
    let result = query_state(&view, |state| changed_view(state, &name, change));
    Ok(JsonResponse::json(&result.value).at_index(result.index))
}

/// Shows the request's own settings, so that a retry with the same idempotency key gets the original response.
fn changed_view(state: &State, name: &str, change: LimitChange) -> LimitGroupView {
    let mut status = state.limit(name);
    if !status.is_removed {
        status.max = change.max.unwrap_or(status.max);
        status.rate = change.rate.unwrap_or(status.rate);
    }
    limit_view(state, name.into(), &status)
}

fn limit_view(state: &State, name: Arc<str>, status: &LimitStatus) -> LimitGroupView {
    let rate = status.rate.map(|rate| rate.to_string());
    let application = state.owners().of_limit(&name).map(|owner| owner.application.clone());
    let LimitStatus { max, running, blocked_until, is_removed, .. } = *status;
    LimitGroupView { name, max, running, rate, blocked_until, application, removed: is_removed }
}
