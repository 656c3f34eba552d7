//! The routes of workflows: reading and summarizing a job's steps, and sending signals.

use raftq_api::{
    JobAnswer, SignalRequest, StepPage, UniqueSignalRequest, UniqueSignalResponse, WorkflowSummary,
    endpoints::PageQuery,
};
use raftq_types::{
    applied::{CommandResponse, Delivery},
    command::Command,
};

use super::{
    actions::single_result,
    paging::{parse_cursor, parse_limit},
    read::find,
};
use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            body::WithBody,
            params::{JobPath, QueryParams},
            response::{JsonResponse, JsonResult},
            run_blocking,
        },
    },
    views::jobs::{
        claimed::scheduled_at,
        page::PageBudget,
        read::{WithRows, query_state, stored_spec},
        step_history::HistoryReader,
        steps::{StepReader, read_page},
        workflow_summary::WorkflowSummarizer,
    },
};

pub async fn list(
    JobPath(id): JobPath,
    QueryParams(params): QueryParams<PageQuery>,
    call: ApiRequest,
) -> JsonResult<StepPage> {
    let from = parse_cursor(params.after.as_deref())?;
    let limit = parse_limit(params.limit)?;
    let view = call.view().await?;
    let WithRows { index, rows, value } = find(&call, &view, id, &[])?;
    let reader = StepReader::Viewer(query_state(&view, |state| state.position().clocks).value);
    run_blocking(move || Ok(JsonResponse::json(&read_page(&*rows, &value.job, reader, from, limit)).at_index(index)))
        .await
}

pub async fn history(
    JobPath(id): JobPath,
    QueryParams(params): QueryParams<PageQuery>,
    call: ApiRequest,
) -> JsonResult<StepPage> {
    let cursor = parse_cursor(params.after.as_deref())?;
    let mut budget = PageBudget::new(parse_limit(params.limit)?);
    let view = call.view().await?;
    let WithRows { index, rows, value } = find(&call, &view, id, &[])?;
    let history = HistoryReader::new(&call.http.node, &view);
    run_blocking(move || {
        let mut page = history.read(&*rows, &value.job, None, cursor, &mut budget);
        let spec = params.after.is_none().then(|| stored_spec(&*rows, id)).flatten();
        page.scheduled_at = spec.map(|spec| scheduled_at(&*rows, &value.job, &spec));
        Ok(JsonResponse::json(&page).at_index(index))
    })
    .await
}

pub async fn summary(JobPath(id): JobPath, call: ApiRequest) -> JsonResult<WorkflowSummary> {
    let view = call.view().await?;
    let scope = call.read_scope();
    let WithRows { index, rows, value } = find(&call, &view, id, &[])?;
    run_blocking(move || {
        let summary = WorkflowSummarizer { view: &view, rows: &*rows, scope }.summarize(&value.job);
        Ok(JsonResponse::json(&summary).at_index(index))
    })
    .await
}

pub async fn signal(JobPath(id): JobPath, WithBody(call, request): WithBody<SignalRequest>) -> JsonResult<JobAnswer> {
    let command = request.into_command(id)?;
    call.leader_only().await?;
    call.check_level(&command)?;

    let committed = call.propose(command).await?;
    let response = match committed.answer {
        CommandResponse::Delivered(delivery) => {
            let mut response = JobAnswer::from(delivery.job);
            response.job.state = Some(delivery.state.into());
            response.state = Some(delivery.state.into());
            response.stream_after = Some(delivery.stream_position);
            response
        }
        CommandResponse::Jobs(results) => single_result(&call, results).await?,
        _ => return Err(ApiError::unexpected_result()),
    };
    Ok(JsonResponse::json(&response).at_index(committed.index))
}

pub async fn signal_by_key(WithBody(call, request): WithBody<UniqueSignalRequest>) -> JsonResult<UniqueSignalResponse> {
    let command = request.into_command()?;
    call.leader_only().await?;

    // The spec is ignored while a job has the key.
    if let Command::SignalByKey { unique, job: Some(spec), .. } = &command
        && spec.names_a_group()
        && call.http.node.with_state(|reading| reading.state().job_with_unique_key(unique).is_none())
    {
        let mut job = Ok(spec.clone());
        Box::pin(call.reject_unknown_groups(vec![&mut job])).await?;
        job?;
    }
    call.check_level(&command)?;

    let committed = call.propose(command).await?;
    let mut response = UniqueSignalResponse::default();
    (response.id, response.created, response.changed) = match committed.answer {
        CommandResponse::Delivered(Delivery { job, created, state, stream_position }) => {
            response.state = Some(state.into());
            response.stream_after = Some(stream_position);
            (job.id, created, job.changed)
        }
        CommandResponse::Signaled { id, created, changed } => (id, created, changed),
        _ => return Err(ApiError::unexpected_result()),
    };
    Ok(JsonResponse::json(&response).at_index(committed.index))
}
