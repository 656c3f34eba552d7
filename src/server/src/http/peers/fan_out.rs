//! Sends a request to the other members, for data that each node has only about itself.

use std::time::Duration;

use axum::http::StatusCode;
use futures::future::join_all;
use http_body_util::BodyExt;
use raftq_raft::{Consistency, LeaderInfo};
use serde::de::DeserializeOwned;

use crate::http::request::{ApiRequest, headers::FollowerPolicy};

/// Slower members are omitted, so that the response is prompt even if a member is down.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the responses of the members that respond in time. No member is queried if another node forwarded the
/// request, or if the client requested a local read.
pub async fn query_other_members<T: DeserializeOwned>(call: &ApiRequest) -> Vec<T> {
    if call.context.if_not_leader == FollowerPolicy::Reject || call.context.consistency == Consistency::Local {
        return Vec::new();
    }
    let own = call.http.node.id();
    let members = call.http.node.status().members;
    let others = members.into_iter().filter(|member| member.id != own);
    let requests = others.map(|member| query_member(call, LeaderInfo { id: member.id, api: member.api }));
    join_all(requests).await.into_iter().flatten().collect()
}

async fn query_member<T: DeserializeOwned>(call: &ApiRequest, member: LeaderInfo) -> Option<T> {
    let requests = async {
        let response = call.http.forwarder.forward(call, &member).await.ok()?;
        let response = (response.status() == StatusCode::OK).then_some(response)?;
        let body = response.into_body().collect().await.ok()?.to_bytes();
        serde_json::from_slice(&body).ok()
    };
    tokio::time::timeout(MEMBER_TIMEOUT, requests).await.ok().flatten()
}
