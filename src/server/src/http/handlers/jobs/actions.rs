//! Verbs on one job: POST /v1/jobs/{id}/cancel, retry, hold, unhold, archive, priority; DELETE /v1/jobs/{id}

use raftq_api::{CancelRequest, DeleteRequest, HoldRequest, JobAnswer, Nothing, PriorityRequest, RetryRequest};
use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::Command,
    refusal::Refusal,
};

use super::{
    action_response::{add_state, continued_workflows},
    bulk,
    cascade::Cascade,
};
use crate::http::{
    error::ApiError,
    request::{
        ApiRequest,
        body::WithBody,
        params::JobPath,
        response::{JsonResponse, JsonResult},
    },
};

pub async fn cancel(JobPath(id): JobPath, WithBody(call, request): WithBody<CancelRequest>) -> JsonResult<JobAnswer> {
    let how = request.how()?;
    call.leader_only().await?;

    let command = Command::Cancel { ids: vec![id], how, reason: request.reason };
    let cascade = Cascade::predict(&call, &command).await?;
    let command = if cascade.is_stored { cascade.chunk(command, vec![id], Vec::new(), None) } else { command };
    let committed = call.propose(command).await?;

    // A retry gets the response to the first attempt, which may have had either form.
    let (ids, results) = match committed.answer {
        CommandResponse::Jobs(results) => (vec![id], results),
        CommandResponse::Chunk { ids, results, .. } => (ids, results),
        _ => return Err(ApiError::unexpected_result()),
    };

    let mut response = single_result(&call, results.clone()).await?;
    response.dependents = cascade.confirm(&call, &ids, &results).await;
    Ok(JsonResponse::json(&response).at_index(committed.index))
}

pub async fn retry(JobPath(id): JobPath, WithBody(call, request): WithBody<RetryRequest>) -> JsonResult<JobAnswer> {
    match request.into_command(id)? {
        Command::Requeue { .. } => bulk::apply_to_job(&call, "retry", id).await,
        command => propose_for_job(&call, command).await,
    }
}

pub async fn unhold(JobPath(id): JobPath, call: ApiRequest) -> JsonResult<JobAnswer> {
    let Nothing {} = call.decode_or_empty().await?;
    bulk::apply_to_job(&call, "unhold", id).await
}

pub async fn archive(JobPath(id): JobPath, call: ApiRequest) -> JsonResult<JobAnswer> {
    let Nothing {} = call.decode_or_empty().await?;
    propose_for_job(&call, Command::Archive { ids: vec![id] }).await
}

pub async fn priority(
    JobPath(id): JobPath,
    WithBody(call, request): WithBody<PriorityRequest>,
) -> JsonResult<JobAnswer> {
    propose_for_job(&call, Command::Priority { ids: vec![id], priority: request.priority.into() }).await
}

pub async fn hold(JobPath(id): JobPath, WithBody(call, request): WithBody<HoldRequest>) -> JsonResult<JobAnswer> {
    propose_for_job(&call, Command::Hold { ids: vec![id], reason: request.reason }).await
}

pub async fn delete(JobPath(id): JobPath, WithBody(call, request): WithBody<DeleteRequest>) -> JsonResult<JobAnswer> {
    let committed = call.propose(request.into_command(vec![id])).await?;
    let CommandResponse::Jobs(results) = committed.answer else { return Err(ApiError::unexpected_result()) };

    let mut response = single_result(&call, results).await?;
    response.latest_continuation = continued_workflows(&call, vec![id], committed.index).await.pop();
    Ok(JsonResponse::json(&response).at_index(committed.index))
}

/// Proposes a command for a single job and returns the result.
pub(crate) async fn propose_for_job(call: &ApiRequest, command: Command) -> JsonResult<JobAnswer> {
    let committed = call.propose(command).await?;
    let CommandResponse::Jobs(results) = committed.answer else { return Err(ApiError::unexpected_result()) };
    let response = single_result(call, results).await?;
    Ok(JsonResponse::json(&response).at_index(committed.index))
}

pub(super) async fn single_result(
    call: &ApiRequest,
    mut results: Vec<Result<JobBrief, Refusal>>,
) -> Result<JobAnswer, ApiError> {
    match results.pop() {
        Some(Ok(brief)) => {
            let mut response = JobAnswer::from(brief);
            add_state(call, &mut response.job).await;
            Ok(response)
        }
        Some(Err(Refusal::NotFound { id })) => Err(call.job_not_found(id)),
        Some(Err(refusal)) => Err(refusal.into()),
        None => Err(ApiError::unexpected_result()),
    }
}
