//! GET /v1/failures: the most recent failures, or the failures in a time range, grouped by similarity.

use std::ops::Range;

use raftq_api::{FailuresResponse, Times, endpoints::FailuresQuery};

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            params::QueryParams,
            response::{JsonResponse, JsonResult},
            run_blocking,
        },
    },
    views,
};

pub async fn failures(
    QueryParams(params): QueryParams<FailuresQuery>,
    call: ApiRequest,
) -> JsonResult<FailuresResponse> {
    let within = time_range(&params, &call.time_parser())?;
    let (view, scope) = (call.view().await?, call.read_scope());
    run_blocking(move || {
        let result = views::jobs::failures::group_failures(&view, scope.as_ref(), &within);
        Ok(JsonResponse::json(&result.value).at_index(result.index))
    })
    .await
}

/// From the beginning of `since` to the end of `until`.
fn time_range(params: &FailuresQuery, times: Times<'_>) -> Result<Range<u64>, ApiError> {
    let read = |name: &str, text: Option<&str>| {
        let Some(text) = text else { return Ok(0..u64::MAX) };
        let exact = text.parse::<u64>().ok().map(|at| at..at);
        let forms = "expected a time such as yesterday, 06:10, 2h or 2026-12-24, or milliseconds since 1970";
        exact.or_else(|| times(text, false)).ok_or_else(|| ApiError::invalid(name, forms))
    };
    Ok(read("since", params.since.as_deref())?.start..read("until", params.until.as_deref())?.end)
}
