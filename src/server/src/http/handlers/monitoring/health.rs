//! GET /v1/health: the overall health of the cluster.
//!
//! Only the leader knows which members are reachable, so other nodes forward the request. A missing response from the
//! leader is also a problem, because the cluster is healthy only if every check could run.

use std::time::Duration;

use axum::http::StatusCode;
use raftq_raft::{Consistency, LeaderInfo};
use raftq_types::ids::WallMs;

use crate::{
    http::{
        error::Failure,
        request::{Call, headers::NotLeader, response::Reply},
    },
    views::{
        health::{self, Around, Problem, unknown},
        jobs::read::look,
    },
};

/// A leader that takes longer than this to respond is reported as a problem.
const LEADER_TIME_MAX: Duration = Duration::from_secs(2);

pub async fn verdict(call: Call) -> Result<Reply, Failure> {
    let may_ask = call.context.if_not_leader != NotLeader::Refuse && call.context.consistency != Consistency::Local;
    let unasked = match call.http.other_leader() {
        Some(leader) if may_ask => Some(ask_leader(&call, &leader).await?),
        Some(leader) => Some(unknown(&leader, "was not asked")),
        None => None,
    };
    let view = call.http.view(Consistency::Local, 0, call.context.deadline).await?;
    let (node, sight) = (&call.http.node, call.sight());
    let no_outputs = node.outputs().files().why_not();
    let around = Around { now: WallMs(node.clock().wall_ms()), sight: sight.as_ref(), no_outputs, unasked };
    let status = node.status();
    let seen = look(&view, |state| health::verdict(state, &status, around));
    Ok(Reply::json(&seen.value).at(seen.index))
}

/// Relays the leader's response as `Failure::Answered`. Returns a problem if the leader gives no usable response.
async fn ask_leader(call: &Call, leader: &LeaderInfo) -> Result<Problem, Failure> {
    let asked = tokio::time::timeout(LEADER_TIME_MAX, call.http.forwarder.forward(call, leader)).await;
    match asked {
        Ok(Ok(answer)) if answer.status() == StatusCode::OK => Err(Failure::Answered(Box::new(answer))),
        Ok(Ok(answer)) if answer.status() == StatusCode::NOT_FOUND => Ok(unknown(leader, "runs an older version")),
        // A client of the admin socket is an administrator only on this node.
        Ok(Ok(answer)) if answer.status() == StatusCode::UNAUTHORIZED => {
            Ok(unknown(leader, "tells it only to those who show a token; ask at its own socket, or with one"))
        }
        _ => Ok(unknown(leader, "does not answer this node")),
    }
}
