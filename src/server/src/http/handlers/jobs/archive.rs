//! POST /v1/archive: archives final jobs by age, a bounded chunk for each call.

use raftq_api::{ArchiveAnswer, ArchiveRequest};
use raftq_types::{applied::Answer, command::Command};

use crate::http::{
    error::Failure,
    request::{Call, response::Reply},
};

pub async fn autoarchive(call: Call) -> Result<Reply, Failure> {
    let request: ArchiveRequest = call.decode().await?;
    let committed = call.propose(Command::Autoarchive(request.into_queue()?)).await?;
    let Answer::Archived { archived, left, next } = committed.answer else { return Err(Failure::odd_answer()) };
    Ok(Reply::json(&ArchiveAnswer::new(archived, left, next)).at(committed.index))
}
