//! The routes of workflows: reading, summarizing and replaying a job's steps, and sending signals.

use raftq_api::{
    JobAnswer, SignalRequest, StepPage, WorkflowSummary,
    endpoints::{LeasedPageQuery, PageQuery},
};
use raftq_types::{command::Command, ids::LeaseId};

use super::{
    actions::propose_for_job,
    leased::find_leased,
    paging::{parse_cursor, parse_limit},
    read::find,
};
use crate::{
    http::request::{
        ApiRequest,
        body::WithBody,
        params::{JobPath, QueryParams},
        response::{JsonResponse, JsonResult},
        run_blocking,
    },
    views::jobs::{
        page::PAGE_ENTRIES_MAX,
        read::{WithRows, query_state},
        steps::{StepReader, read_page},
        workflow_summary::WorkflowSummarizer,
    },
};

pub async fn list(
    JobPath(id): JobPath,
    QueryParams(params): QueryParams<PageQuery>,
    call: ApiRequest,
) -> JsonResult<StepPage> {
    let (from, limit) = (parse_cursor(params.after.as_deref())?, parse_limit(params.limit)?);
    let view = call.view().await?;
    let WithRows { index, rows, value } = find(&call, &view, id, &[])?;
    let reader = StepReader::Viewer(query_state(&view, |state| state.position().clocks).value);
    run_blocking(move || Ok(JsonResponse::json(&read_page(&*rows, &value.job, reader, from, limit)).at_index(index)))
        .await
}

pub async fn summary(JobPath(id): JobPath, call: ApiRequest) -> JsonResult<WorkflowSummary> {
    let (view, scope) = (call.view().await?, call.read_scope());
    let WithRows { index, rows, .. } = find(&call, &view, id, &[])?;
    run_blocking(move || {
        let summary = WorkflowSummarizer { view: &view, rows: &*rows, scope }.summarize(id);
        Ok(JsonResponse::json(&summary).at_index(index))
    })
    .await
}

pub async fn replay(
    JobPath(id): JobPath,
    QueryParams(params): QueryParams<LeasedPageQuery>,
    call: ApiRequest,
) -> JsonResult<StepPage> {
    let from = parse_cursor(params.after.as_deref())?;
    let WithRows { index, rows, value } = find_leased(&call, &call.view().await?, id, LeaseId(params.lease))?;
    run_blocking(move || {
        let page = read_page(&*rows, &value.job, StepReader::LeaseHolder, from, PAGE_ENTRIES_MAX);
        Ok(JsonResponse::json(&page).at_index(index))
    })
    .await
}

pub async fn signal(JobPath(id): JobPath, WithBody(call, request): WithBody<SignalRequest>) -> JsonResult<JobAnswer> {
    let command = Command::Signal { id, signal: request.into_queue()? };
    call.leader_only().await?;
    call.check_level(&command)?;
    propose_for_job(&call, command).await
}
