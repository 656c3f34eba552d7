//! The operator's settings: /v1/drain, /v1/pool, /v1/queues

use std::sync::Arc;

use raftq_api::{DrainRequest, DrainView, Nothing, PauseRequest, PoolRequest, PoolView};
use raftq_raft::Consistency;
use raftq_types::{
    applied::Answer,
    command::{Command, PoolChange},
};

use crate::{
    http::{
        error::Failure,
        request::{Call, params::NamePath, response::Reply},
    },
    views::{
        jobs::read::look,
        queues::{pool_view, queue_list},
    },
};

/// The wildcard for all queues in `PUT /v1/queues/*`.
const ALL_QUEUES: &str = "*";

pub async fn drain(call: Call) -> Result<Reply, Failure> {
    let view = call.view().await?;
    let seen = look(&view, |state| DrainView::from(state.drain()));
    Ok(Reply::json(&seen.value).at(seen.index))
}

pub async fn set_drain(call: Call) -> Result<Reply, Failure> {
    let DrainRequest { drained, reason } = call.decode().await?;
    let committed = call.propose(Command::Drain { drained, reason }).await?;
    let Answer::Drain(drain) = committed.answer else { return Err(Failure::odd_answer()) };
    Ok(Reply::json(&DrainView::from(&drain)).at(committed.index))
}

pub async fn pool(call: Call) -> Result<Reply, Failure> {
    let view = call.view().await?;
    let sight = call.sight();
    let seen = look(&view, |state| pool_view(state, sight.as_ref()));
    Ok(Reply::json(&seen.value).at(seen.index))
}

pub async fn set_pool(call: Call) -> Result<Reply, Failure> {
    let PoolRequest { active, size, queues } = call.decode().await?;
    let committed = call.propose(Command::Pool(PoolChange { active, size, queues })).await?;
    let Answer::Pool(pool) = committed.answer else { return Err(Failure::odd_answer()) };
    let view = call.http.view(Consistency::Local, committed.index, call.context.deadline).await?;
    // Use this call's `pool`, so that a retry with the same idempotency key gets the original response.
    let seen = look(&view, |state| PoolView { running: state.pool_slots_taken() as u64, ..PoolView::from(&pool) });
    Ok(Reply::json(&seen.value).at(seen.index))
}

pub async fn queues(call: Call) -> Result<Reply, Failure> {
    let view = call.view().await?;
    let (now, sight) = (call.http.node.clock().wall_ms(), call.sight());
    let seen = look(&view, |state| queue_list(state, &call.http.history, now, sight.as_ref()));
    Ok(Reply::json(&seen.value).at(seen.index))
}

pub async fn set_queue(NamePath(name): NamePath, call: Call) -> Result<Reply, Failure> {
    let request: PauseRequest = call.decode().await?;
    let queue = (name != ALL_QUEUES).then(|| Arc::from(name.as_str()));
    let command = request.into_queue(queue.clone())?;
    call.check_level(&command)?;
    let committed = call.propose(command).await?;
    let mut answer = serde_json::json!({ "name": name, "paused": request.paused.unwrap_or(true) });
    if request.for_ms.is_some() {
        let view = call.http.view(Consistency::Local, committed.index, call.context.deadline).await?;
        answer["until"] = serde_json::json!(look(&view, |state| state.pause_end(queue.as_deref().unwrap_or(""))).value);
    }
    Ok(Reply::json(&answer).at(committed.index))
}

/// Removes a queue's counters. The totals of the cluster stay; a queue that is used again starts at zero.
pub async fn forget_queue(NamePath(name): NamePath, call: Call) -> Result<Reply, Failure> {
    let Nothing {} = call.decode_or_empty().await?;
    let committed = call.propose(Command::ForgetQueue { queue: name.as_str().into() }).await?;
    Ok(Reply::json(&serde_json::json!({ "name": name, "forgotten": true })).at(committed.index))
}
