//! The registry of workers: GET /v1/workers, PUT and DELETE /v1/workers/{id}

pub mod claim;
pub mod demand;
pub mod leases;

use raftq_api::{Nothing, WorkerRequest, decode, json::big_numbers};
use raftq_types::{
    command::{Command, WorkerChange},
    refusal::Refusal,
};
use serde_json::{json, value::RawValue};

use crate::{
    http::{
        error::Failure,
        request::{Call, params::NamePath, response::Reply},
    },
    views::{
        jobs::read::look,
        queues::workers::{Look, registry},
    },
};

pub async fn workers(call: Call) -> Result<Reply, Failure> {
    let view = call.view().await?;
    let leading = call.http.leadership().borrow().leader.as_ref().map(|leader| format!("pool-{}", leader.id));
    let (now, sight) = (call.http.node.clock().wall_ms(), call.sight());
    let asked = Look { leading: leading.as_deref(), now, sight: sight.as_ref() };
    let seen = look(&view, |state| registry(state, &asked));
    let answer = big_numbers::given_back(json!({ "workers": seen.value }).to_string());
    let answer = RawValue::from_string(answer).expect("it was JSON, and is again");
    Ok(Reply::json(&answer).at(seen.index))
}

/// Reads the worker's metadata. Its numbers keep all their digits.
fn read(body: &[u8]) -> Result<WorkerRequest, Refusal> {
    match std::str::from_utf8(body) {
        Ok(text) => decode(big_numbers::held(text).as_bytes()).or_else(|_| decode(body)),
        Err(_) => decode(body),
    }
}

pub async fn put(NamePath(id): NamePath, call: Call) -> Result<Reply, Failure> {
    let request = call.decode_with(|body| Ok(read(body)?)).await?;
    let committed =
        call.propose(Command::Worker(request.into_queue(id.as_str().into(), call.http.node.feature_level())?)).await?;
    Ok(Reply::json(&json!({ "id": id })).at(committed.index))
}

/// Removes a worker from the registry. A live worker registers again. A remote worker does so with the next heartbeat,
/// and a pool within a second if its node is the leader, or else when the node next becomes the leader.
pub async fn remove(NamePath(id): NamePath, call: Call) -> Result<Reply, Failure> {
    let Nothing {} = call.decode_or_empty().await?;
    let committed = call.propose(Command::Worker(WorkerChange::Remove { id: id.as_str().into() })).await?;
    Ok(Reply::json(&json!({ "id": id, "removed": true })).at(committed.index))
}
