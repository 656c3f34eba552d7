//! POST /v1/archive: archives final jobs by age, a bounded chunk for each call.

use raftq_api::{ArchiveAnswer, ArchiveRequest};
use raftq_types::{applied::CommandResponse, command::Command};

use crate::http::{
    error::ApiError,
    request::{
        body::WithBody,
        response::{JsonResponse, JsonResult},
    },
};

pub async fn autoarchive(WithBody(call, request): WithBody<ArchiveRequest>) -> JsonResult<ArchiveAnswer> {
    let committed = call.propose(Command::Autoarchive(request.into_queue()?)).await?;
    let CommandResponse::Archived { archived, left, next } = committed.answer else {
        return Err(ApiError::unexpected_result());
    };
    Ok(JsonResponse::json(&ArchiveAnswer::new(archived, left, next)).at_index(committed.index))
}
