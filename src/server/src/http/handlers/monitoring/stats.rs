//! GET /v1/stats: totals, rates, the estimated time until the queue is empty, the measured needs of resource groups.
//! GET /v1/stats/history: the last hour, day, week or year, with gaps on this node filled from other members.
//! DELETE /v1/stats/groups/{name}: resets the measurements of a resource group.

use raftq_api::{HistoryResponse, Nothing, ResetResponse, StatsResponse, endpoints::HistoryQuery};
use raftq_types::command::Command;

use crate::{
    history::HistoryRange,
    http::{
        error::ApiError,
        peers::fan_out::query_other_members,
        request::{
            ApiRequest,
            params::{NamePath, QueryParams},
            response::{JsonResponse, JsonResult},
        },
    },
    views::{jobs::read::query_state, queues::stats},
};

pub async fn stats(call: ApiRequest) -> JsonResult<StatsResponse> {
    let view = call.view().await?;
    let scope = call.read_scope();
    let mut result = query_state(&view, |state| stats::stats(state, &call.http.waiters.events, scope.as_ref()));

    result.value.skipped_ms = Some(call.http.node.clock().skipped_ms()).filter(|skipped_ms| *skipped_ms > 0);
    Ok(JsonResponse::json(&result.value).at_index(result.index))
}

pub async fn history(QueryParams(params): QueryParams<HistoryQuery>, call: ApiRequest) -> JsonResult<HistoryResponse> {
    let range = match params.range.as_deref() {
        None | Some("hour") => HistoryRange::Hour,
        Some("day") => HistoryRange::Day,
        Some("week") => HistoryRange::Week,
        Some("year") => HistoryRange::Year,
        Some(_) => return Err(ApiError::invalid("range", "expected hour, day, week or year")),
    };
    if call.http.history.has_gaps(range) {
        let others = query_other_members::<HistoryResponse>(&call).await;
        call.http.history.backfill(range, &others);
    }
    Ok(JsonResponse::json(&call.http.history.range(range)).at_index(call.http.applied_index()))
}

/// Resets a resource group. This frees the group's slot if no job refers to the group. If the group's jobs have
/// changed, raftq learns their resource use again.
pub async fn reset_resource_group(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<ResetResponse> {
    let Nothing {} = call.decode_or_empty().await?;
    let committed = call.propose(Command::Forget { resource_group: name.as_str().into() }).await?;
    Ok(JsonResponse::json(&ResetResponse { name, forgotten: true }).at_index(committed.index))
}
