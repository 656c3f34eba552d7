//! GET /v1/stats: totals, rates, the estimated time until the queue is empty, the measured needs of resource groups.
//! GET /v1/stats/history: the last hour, day, week or year, with gaps on this node filled from other members.
//! DELETE /v1/stats/groups/{name}: resets the measurements of a resource group.

use raftq_api::Nothing;
use raftq_types::command::Command;
use serde::Deserialize;
use serde_json::json;

use crate::{
    history::{HistoryAnswer, Range},
    http::{
        error::Failure,
        peers::fan_out::ask_others,
        request::{
            Call,
            params::{NamePath, Params},
            response::Reply,
        },
    },
    views::{jobs::read::look, queues::stats},
};

pub async fn stats(call: Call) -> Result<Reply, Failure> {
    let view = call.view().await?;
    let seen = look(&view, |state| stats::stats(state, &call.http.waiters.events));
    Ok(Reply::json(&seen.value).at(seen.index))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryParams {
    range: Option<String>,
}

pub async fn history(Params(params): Params<HistoryParams>, call: Call) -> Result<Reply, Failure> {
    let range = match params.range.as_deref() {
        None | Some("hour") => Range::Hour,
        Some("day") => Range::Day,
        Some("week") => Range::Week,
        Some("year") => Range::Year,
        Some(_) => return Err(Failure::invalid("range", "the range is hour, day, week or year")),
    };
    if call.http.history.lacks(range) {
        let others = ask_others::<HistoryAnswer>(&call).await;
        call.http.history.fill(range, &others);
    }
    Ok(Reply::json(&call.http.history.range(range)).at(call.http.applied()))
}

/// Resets a resource group. This frees the group's slot if no job refers to the group. If the group's jobs have
/// changed, raftq learns their resource use again.
pub async fn forget(NamePath(name): NamePath, call: Call) -> Result<Reply, Failure> {
    let Nothing {} = call.decode_or_empty().await?;
    let committed = call.propose(Command::Forget { resource_group: name.as_str().into() }).await?;
    Ok(Reply::json(&json!({ "name": name, "forgotten": true })).at(committed.index))
}
