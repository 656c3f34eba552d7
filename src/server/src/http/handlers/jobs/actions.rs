//! Verbs on one job: POST /v1/jobs/{id}/cancel, kick, archive, priority, bury; DELETE /v1/jobs/{id}

use raftq_api::{BuryRequest, CancelRequest, JobAnswer, Nothing, PriorityRequest};
use raftq_types::{applied::CommandResponse, command::Command, refusal::Refusal};

use crate::http::{
    error::ApiError,
    request::{ApiRequest, params::JobPath, response::JsonResponse},
};

pub async fn cancel(JobPath(id): JobPath, call: ApiRequest) -> Result<JsonResponse, ApiError> {
    let request: CancelRequest = call.decode_or_empty().await?;
    let how = request.how()?;
    propose_for_job(&call, Command::Cancel { ids: vec![id], how, reason: request.reason }).await
}

pub async fn kick(JobPath(id): JobPath, call: ApiRequest) -> Result<JsonResponse, ApiError> {
    let Nothing {} = call.decode_or_empty().await?;
    propose_for_job(&call, Command::Kick { ids: vec![id] }).await
}

pub async fn archive(JobPath(id): JobPath, call: ApiRequest) -> Result<JsonResponse, ApiError> {
    let Nothing {} = call.decode_or_empty().await?;
    propose_for_job(&call, Command::Archive { ids: vec![id] }).await
}

pub async fn priority(JobPath(id): JobPath, call: ApiRequest) -> Result<JsonResponse, ApiError> {
    let request: PriorityRequest = call.decode().await?;
    propose_for_job(&call, Command::Priority { ids: vec![id], priority: request.priority.into() }).await
}

pub async fn bury(JobPath(id): JobPath, call: ApiRequest) -> Result<JsonResponse, ApiError> {
    let request: BuryRequest = call.decode_or_empty().await?;
    propose_for_job(&call, Command::Bury { ids: vec![id], reason: request.reason }).await
}

pub async fn delete(JobPath(id): JobPath, call: ApiRequest) -> Result<JsonResponse, ApiError> {
    let Nothing {} = call.decode_or_empty().await?;
    propose_for_job(&call, Command::Delete { ids: vec![id] }).await
}

/// Proposes a command for a single job and returns the result.
pub(crate) async fn propose_for_job(call: &ApiRequest, command: Command) -> Result<JsonResponse, ApiError> {
    let committed = call.propose(command).await?;
    let CommandResponse::Jobs(mut answers) = committed.answer else { return Err(ApiError::unexpected_result()) };
    match answers.pop() {
        Some(Ok(brief)) => Ok(JsonResponse::json(&JobAnswer::from(brief)).at_index(committed.index)),
        Some(Err(Refusal::NotFound { id })) => Err(call.job_not_found(id)),
        Some(Err(refusal)) => Err(refusal.into()),
        None => Err(ApiError::unexpected_result()),
    }
}
