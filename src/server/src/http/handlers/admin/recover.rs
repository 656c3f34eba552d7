//! POST /v1/cluster/recover: makes the node that receives it the only member of a new cluster.

use raftq_api::{ErrorBody, FormerMemberView, RecoverResponse, endpoints::RecoverRequest};
use raftq_raft::{RecoverError, RecoverOptions, RecoveryOutcome};
use raftq_types::{error_code::ErrorCode, ids::JobId};

use super::backup;
use crate::http::{
    error::ApiError,
    member_probe::members_with_leader,
    request::{
        body::WithBody,
        response::{JsonResponse, JsonResult},
    },
};

pub async fn recover(WithBody(call, request): WithBody<RecoverRequest>) -> JsonResult<RecoverResponse> {
    let RecoverRequest { accept_data_loss, after_job } = request;
    let options = RecoverOptions { accept_data_loss, after_job: after_job.map(JobId) };

    // The recovery itself sees only the peer ports.
    let members = members_with_leader(&call.http.node, &call.http.tls.api).await;
    if !members.is_empty() {
        return Err(recover_error(match call.http.node.no_leader_reason() {
            Some(_) => RecoverError::HasLeaderElsewhere { members },
            None => RecoverError::HasLeader,
        }));
    }

    let recovered = call.http.node.recover(options).await.map_err(recover_error)?;
    call.http.refresh_cluster_id();
    Ok(JsonResponse::json(&recover_response(call.http.node.id(), &recovered)).at_index(recovered.restoration.index.0))
}

fn recover_error(error: RecoverError) -> ApiError {
    let message = error.to_string();
    match error {
        RecoverError::Unconfirmed { .. } => {
            ApiError::Http(ErrorBody::new(ErrorCode::Invalid.as_str(), message).with("field", "accept_data_loss"))
        }
        RecoverError::NotMember
        | RecoverError::HasLeader
        | RecoverError::HasLeaderElsewhere { .. }
        | RecoverError::HasMajority { .. } => ApiError::new(ErrorCode::Conflict, message),
        RecoverError::Outdated { api, .. } => {
            ApiError::Http(ErrorBody::new(ErrorCode::Conflict.as_str(), message).with("newer_node", api))
        }
        RecoverError::Restore(error) => backup::restore_error(error),
    }
}

fn recover_response(node: u64, recovered: &RecoveryOutcome) -> RecoverResponse {
    let former_members = recovered
        .former_members
        .iter()
        .map(|(id, member)| FormerMemberView { id: *id, api: member.api.clone(), peer: member.peer.clone() })
        .collect();
    RecoverResponse {
        cluster: recovered.cluster.to_string(),
        node,
        index: recovered.restoration.index.0,
        last_job: recovered.restoration.last_job,
        last_lease: recovered.restoration.last_lease,
        leases_ended: recovered.leases_ended,
        paused: recovered.restoration.paused,
        led: Some(recovered.led),
        last_write_at: recovered.last_write_at,
        former_members,
    }
}
