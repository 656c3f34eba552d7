//! The CAs that the nodes hold: /v1/cluster/ca

use std::sync::Arc;

use raftq_api::endpoints::{CaAdoption, CaProgress, CaRotation, ClusterTrust, RotationGoal};
use raftq_common::tls::{CaPair, CertKeyPair, Keyring, Rotation, TlsError};
use raftq_raft::Consistency;
use raftq_types::{error_code::ErrorCode, ids::WallMs};

use crate::{
    http::{
        auth::Principal,
        error::ApiError,
        request::{
            ApiRequest,
            body::WithBody,
            response::{JsonResponse, JsonResult},
        },
    },
    views::joined_workers::{self, OutdatedWorkers},
};

/// The longest time that a joined worker needs to notice a rotation.
const CHECK_INTERVAL_MAX_MS: u64 = 30_000;
/// With a short lifetime, a worker checks this many times during that lifetime.
const CHECKS_PER_LIFETIME: u64 = 20;
const NO_KEYRING: &str = "this node does not hold the CA keys; create a cluster with `raftq cluster init --host`, or \
                          hand over an offline CA with `raftq cluster adopt-ca`";

pub async fn show(call: ApiRequest) -> JsonResult<ClusterTrust> {
    Ok(JsonResponse::json(&trust(&call, &*active_keyring(&call)?)))
}

/// A repetition with the same CAs only reports the progress, or changes the lifetime.
pub async fn adopt(WithBody(call, request): WithBody<CaAdoption>) -> JsonResult<CaProgress> {
    require_administrator(&call)?;
    require_tls(&call)?;
    call.leader_only().await?;

    let mut keyring = keyring_to_adopt(&call, request)?;

    let slot = &call.http.tls.keyring;
    match slot.offered() {
        Some(known) if known.rotation != Rotation::Finished => {
            return Err(ApiError::new(
                ErrorCode::Conflict,
                "the CAs are being rotated; run `raftq cluster rotate-ca --finish`",
            ));
        }
        Some(known) if known.signer == keyring.signer && known.lifetime_s == keyring.lifetime_s => {
            keyring = Keyring::clone(&known);
        }
        Some(known) => {
            // Another member could be ahead in a rotation, which a newer version would undo.
            let waiting_for_nodes = members_without(&call, &known).await?;
            if !waiting_for_nodes.is_empty() {
                return Ok(progress(&known, waiting_for_nodes));
            }

            keyring.version = keyring.version.max(known.version + 1);
            slot.offer_successor(Some(known.version), keyring.clone());
        }
        None => {
            // A member that already has the keys passes them on, and may be ahead in a rotation.
            let waiting_for_nodes = members_that_may_have_keys(&call).await;
            if !waiting_for_nodes.is_empty() {
                return Ok(progress(&keyring, waiting_for_nodes));
            }
            slot.offer_successor(None, keyring.clone());
        }
    }

    Ok(progress(&keyring, members_without(&call, &keyring).await?))
}

pub async fn rotate(WithBody(call, request): WithBody<CaRotation>) -> JsonResult<CaProgress> {
    require_administrator(&call)?;
    call.leader_only().await?;
    let keyring = active_keyring(&call)?;
    let waiting_for_nodes = members_without(&call, &keyring).await?;
    let is_finished = keyring.rotation == Rotation::Finished;
    if !waiting_for_nodes.is_empty() || is_finished == (request.until == RotationGoal::Finished) {
        return Ok(progress(&keyring, waiting_for_nodes));
    }

    let now_ms = call.now().0;
    let mut outdated = OutdatedWorkers::default();
    if matches!(keyring.rotation, Rotation::Prepared { .. }) && !request.force {
        let view = call.view().await?;
        let last_used = |id: &str| call.http.authenticator.last_used(id);
        outdated = view.with_state(|reading| {
            joined_workers::without_ca(reading.state(), keyring.version, WallMs(now_ms), last_used)
        });
    }

    let waiting_for_workers = outdated.running;
    let mut departed_workers = Vec::new();
    if waiting_for_workers.is_empty() {
        departed_workers = outdated.departed;
        let next = keyring.next_step(now_ms).map_err(|error| ApiError::new(ErrorCode::Conflict, error.to_string()))?;
        call.http.tls.keyring.offer_successor(Some(keyring.version), next);
    }
    let ca = keyring.api_bundle();
    Ok(JsonResponse::json(&CaProgress { done: false, waiting_for_nodes, waiting_for_workers, departed_workers, ca }))
}

pub(super) fn active_keyring(call: &ApiRequest) -> Result<Arc<Keyring>, ApiError> {
    call.http.tls.keyring.active().ok_or_else(|| ApiError::new(ErrorCode::Conflict, NO_KEYRING))
}

pub(super) fn trust(call: &ApiRequest, keyring: &Keyring) -> ClusterTrust {
    let now = call.now();
    let token = call.principal.verified_token();
    ClusterTrust {
        ca: keyring.api_bundle(),
        ca_version: keyring.version,
        servers: servers(call),
        renew_token: token.is_some_and(|known| joined_workers::is_due(&known.token, keyring, now)),
        check_after_ms: CHECK_INTERVAL_MAX_MS.min(keyring.lifetime_s * 1_000 / CHECKS_PER_LIFETIME),
    }
}

pub(super) fn servers(call: &ApiRequest) -> Vec<String> {
    call.http.node.status().members.into_iter().map(|member| member.api).collect()
}

/// Keys travel only if both ports require TLS, because then no hop can be plaintext. Call this before forwarding.
pub(super) fn require_tls(call: &ApiRequest) -> Result<(), ApiError> {
    let is_private = call.caller.scheme() == "https" || matches!(call.principal, Principal::AdminSocket);
    if is_private && call.http.tls.requires_tls() {
        Ok(())
    } else {
        Err(ApiError::new(ErrorCode::Conflict, "cannot transfer CA keys: both ports of every node must require TLS"))
    }
}

/// This also applies while tokens are optional.
fn require_administrator(call: &ApiRequest) -> Result<(), ApiError> {
    if call.principal.is_administrator() {
        Ok(())
    } else {
        Err(ApiError::new(ErrorCode::Forbidden, "changing the CAs requires an administrator's token or admin.sock"))
    }
}

/// Builds a keyring from the request's CAs, and checks that they have signed this node's certificates.
fn keyring_to_adopt(call: &ApiRequest, request: CaAdoption) -> Result<Keyring, ApiError> {
    let signer = CaPair {
        peer: CertKeyPair { certificate: request.peer_certificate, key: request.peer_key },
        api: CertKeyPair { certificate: request.api_certificate, key: request.api_key },
    };
    let now_ms = call.now().0;

    let invalid_ca = |error: TlsError| ApiError::invalid("ca", &error.to_string());
    let keyring = Keyring::new(signer, request.lifetime_s, now_ms).map_err(invalid_ca)?;
    keyring.check_signed(&call.http.tls, now_ms / 1_000).map_err(invalid_ca)?;
    Ok(keyring)
}

/// Returns the members that have a keyring or do not respond.
async fn members_that_may_have_keys(call: &ApiRequest) -> Vec<u64> {
    let mut members: Vec<u64> = call.http.node.status().members.iter().map(|member| member.id).collect();
    let reports = call.http.node.certificate_reports(&members).await;
    members.retain(|id| reports.get(id).is_none_or(|report| report.keyring_version.is_some()));
    members
}

/// Returns the members that do not confirm that they use exactly this keyring.
async fn members_without(call: &ApiRequest, keyring: &Keyring) -> Result<Vec<u64>, ApiError> {
    // The list of members must be current.
    call.view_at(Consistency::Linearizable, 0, call.context.deadline).await?;
    let mut members: Vec<u64> = call.http.node.status().members.iter().map(|member| member.id).collect();
    let reports = call.http.node.certificate_reports(&members).await;
    members.retain(|id| reports.get(id).and_then(|report| report.keyring_version) != Some(keyring.version));
    Ok(members)
}

fn progress(keyring: &Keyring, waiting_for_nodes: Vec<u64>) -> JsonResponse<CaProgress> {
    let done = waiting_for_nodes.is_empty();
    JsonResponse::json(&CaProgress {
        done,
        waiting_for_nodes,
        waiting_for_workers: Vec::new(),
        departed_workers: Vec::new(),
        ca: keyring.api_bundle(),
    })
}
