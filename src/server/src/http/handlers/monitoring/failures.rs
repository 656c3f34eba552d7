//! GET /v1/failures: the most recent failures, or the failures in a time range, grouped by similarity.

use std::ops::Range;

use raftq_api::{FailureSelector, FailuresResponse, JobState, Times, endpoints::FailuresQuery};

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            params::QueryParams,
            response::{JsonResponse, JsonResult},
        },
    },
    views::jobs::{
        failures::{FailureQuery, group_failures},
        select::{JobSelector, SelectorParams},
    },
};

pub async fn failures(
    QueryParams(params): QueryParams<FailuresQuery>,
    call: ApiRequest,
) -> JsonResult<FailuresResponse> {
    let requester = call.requester()?;
    let mut query = call.with_times(|times| parse_query(&call, params, times))?;
    let view = call.view().await?;
    call.run_reader(view, move |view| {
        query.selection.resolve_group(view, &requester);
        let result = group_failures(view, &query);
        Ok(JsonResponse::json(&result.value).at_index(result.index))
    })
    .await
}

fn parse_query(call: &ApiRequest, params: FailuresQuery, times: Times<'_>) -> Result<FailureQuery, ApiError> {
    let within = time_range(&params, times)?;
    let FailuresQuery { retrying, archived, queue, group, name, tenant, index, words, filter, .. } = params;
    let selector =
        SelectorParams { queue, group, name, tenant, index, words, filter, archived, ..SelectorParams::default() };

    let selection = JobSelector {
        states: [JobState::Failed].into_iter().chain((retrying == Some(true)).then_some(JobState::Retrying)).collect(),
        scope: call.read_scope(),
        redaction: call.redaction(),
        ..selector.clone().parse(times)?
    };

    let SelectorParams { queue, group, name, tenant, index, words, filter, .. } = selector;
    let filter = filter.unwrap_or_default();
    let conditions = FailureSelector { queue, group, name, tenant, index, words, filter, ..FailureSelector::default() };
    Ok(FailureQuery { selection, conditions, within })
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
