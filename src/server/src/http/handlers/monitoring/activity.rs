//! GET /v1/stats/activity: the attempts of one queue or of all queues over time.

use raftq_api::{ActivityResponse, endpoints::ActivityQuery};
use raftq_types::limits::check_queue;

use crate::{
    history::activity::ActivityRange,
    http::{
        error::ApiError,
        peers::fan_out::query_other_members,
        request::{
            ApiRequest,
            params::QueryParams,
            response::{JsonResponse, JsonResult},
            run_blocking,
        },
    },
    views::queues::activity::{self as view, ActivitySelector, Breakdown},
};

pub async fn activity(
    QueryParams(params): QueryParams<ActivityQuery>,
    call: ApiRequest,
) -> JsonResult<ActivityResponse> {
    let range = parse_range(params.range.as_deref())?;
    let breakdown = parse_breakdown(params.by.as_deref())?;
    params.queue.as_deref().map(|queue| check_queue("queue", queue)).transpose()?;
    let selector = ActivitySelector { range, queue: params.queue, breakdown, scope: call.read_scope() };

    let http = &call.http;
    let index = call.view().await?.min_index();
    let (intervals, complete_since) =
        http.activity.read(&http.node, |record| (record.stored.intervals.clone(), record.complete_since)).await;
    let now = http.node.clock().wall_ms();
    let mut response = run_blocking(move || Ok(view::activity(&intervals, &selector, now))).await?;

    // This node may have missed the attempts before `complete_since`.
    if response.at.first().is_some_and(|start| *start < complete_since) {
        response = query_other_members(&call).await.into_iter().fold(response, view::fill_gaps);
    }
    Ok(JsonResponse::json(&response).at_index(index.max(http.applied_index())))
}

fn parse_range(text: Option<&str>) -> Result<ActivityRange, ApiError> {
    match text {
        None | Some("hour") => Ok(ActivityRange::Hour),
        Some("day") => Ok(ActivityRange::Day),
        Some("week") => Ok(ActivityRange::Week),
        Some(_) => Err(ApiError::invalid("range", "expected hour, day or week")),
    }
}

fn parse_breakdown(text: Option<&str>) -> Result<Breakdown, ApiError> {
    match text {
        None | Some("name") => Ok(Breakdown::Name),
        Some("queue") => Ok(Breakdown::Queue),
        Some(_) => Err(ApiError::invalid("by", "expected name or queue")),
    }
}
