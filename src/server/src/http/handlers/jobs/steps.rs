//! The routes of workflows: reading and summarizing a job's steps, and sending signals.

use raftq_api::{
    Extended, JobAnswer, Recipient, SignalRequest, StepPage, UniqueSignalRequest, UniqueSignalResponse,
    WorkflowSummary, endpoints::PageQuery,
};
use raftq_types::{
    applied::{CommandResponse, Delivery},
    command::Command,
};

use super::{
    action_response::ActionResponse,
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
    let WithRows { index, rows, value } = find(&call, &view, id, &[])?;
    run_blocking(move || {
        let summary = WorkflowSummarizer { view: &view, rows: &*rows, scope }.summarize(&value.job);
        Ok(JsonResponse::json(&summary).at_index(index))
    })
    .await
}

pub async fn signal(JobPath(id): JobPath, WithBody(call, request): WithBody<SignalRequest>) -> JsonResult<JobAnswer> {
    let command = Command::Signal { id, signal: request.into_queue()? };
    call.leader_only().await?;
    call.check_level(&command)?;

    let committed = call.propose(command).await?;
    let response: Extended<ActionResponse, Recipient> = match committed.answer {
        CommandResponse::Delivered(delivery) => {
            Extended::new(ActionResponse::new(delivery.job.into(), Some(delivery.state).into()), delivery.into())
        }
        CommandResponse::Jobs(results) => {
            let answer = single_result(&call, results)?;
            ActionResponse::read(&call, answer).await.into()
        }
        _ => return Err(ApiError::unexpected_result()),
    };
    Ok(JsonResponse::equivalent(&response).at_index(committed.index))
}

pub async fn signal_by_key(WithBody(call, request): WithBody<UniqueSignalRequest>) -> JsonResult<UniqueSignalResponse> {
    let command = request.into_command()?;
    call.leader_only().await?;
    call.check_level(&command)?;

    let committed = call.propose(command).await?;
    let response: Extended<UniqueSignalResponse, Recipient> = match committed.answer {
        CommandResponse::Delivered(delivery @ Delivery { job, created, .. }) => {
            Extended::new(UniqueSignalResponse { id: job.id, created, changed: job.changed }, delivery.into())
        }
        CommandResponse::Signaled { id, created, changed } => UniqueSignalResponse { id, created, changed }.into(),
        _ => return Err(ApiError::unexpected_result()),
    };
    Ok(JsonResponse::equivalent(&response).at_index(committed.index))
}
