//! Token usage: when any node last saw a token, and which jobs the workers of a token's user hold.

use std::{collections::BTreeMap, sync::Arc};

use raftq_api::TokenListResponse;
use raftq_core::rows::{TypedRows, keys};
use raftq_raft::{Consistency, ReadGuard};
use raftq_types::{
    access::TokenId,
    command::{Command, CommandRequest, LeaseAction, LeaseItem},
    ids::WallMs,
    job::Job,
};

use crate::http::{error::ApiError, peers::fan_out::query_other_members, request::ApiRequest};

/// The maximum number of leases released per log entry. Larger entries would delay subsequent entries.
const RELEASES_PER_ENTRY_MAX: usize = 1_000;

/// Returns when the other members last saw each token. Each member tracks this locally, because otherwise every read
/// would become a write. The members require an administrator's token, so a client of the admin socket gets only this
/// node's data.
pub async fn last_used_on_peers(call: &ApiRequest) -> BTreeMap<TokenId, WallMs> {
    let mut last_uses = BTreeMap::new();
    if call.principal.verified_token().is_none() {
        return last_uses;
    }
    for view in query_other_members::<TokenListResponse>(call).await.into_iter().flat_map(|response| response.tokens) {
        if let Some(at) = view.last_used_at {
            last_uses.entry(view.id).and_modify(|known: &mut WallMs| *known = at.max(*known)).or_insert(at);
        }
    }
    last_uses
}

/// Requeues the jobs that the workers of this token's user hold. The state machine does not let another user's token
/// release those leases, so this node proposes the release without a token, on the administrator's behalf.
pub async fn release_jobs(call: &ApiRequest, token: &str, revoked_at: u64) -> Result<(), ApiError> {
    let view = call.command_view(Consistency::Local, revoked_at, call.context.deadline).await?;
    let leased = view.with_state(|reading| user_leases(reading, token));
    for items in leased.chunks(RELEASES_PER_ENTRY_MAX) {
        let command = Command::Leases { items: items.to_vec(), claim: None };
        let request = CommandRequest { principal: Arc::clone(&call.context.principal), key: None, command };
        let proposed = call.http.node.propose_or_forward(request, call.context.deadline).await;
        proposed.map_err(|_| ApiError::outcome_unknown())?;
    }
    Ok(())
}

fn user_leases(reading: &ReadGuard<'_>, token: &str) -> Vec<LeaseItem> {
    let state = reading.state();
    let Some(token) = state.access().tokens.get(token) else { return Vec::new() };
    let mut items = Vec::new();
    reading.rows().scan_all::<keys::HeldBy>().for_each(|keys::HeldBy(job), user| {
        let lease = state.job(job).and_then(Job::lease).filter(|_| *user == *token.user);
        items.extend(lease.map(|lease| LeaseItem { job, lease: lease.id, action: release_action() }));
    });
    items
}

fn release_action() -> LeaseAction {
    LeaseAction::Release { delay_ms: 0, reason: Some("the token of its worker was revoked".into()) }
}
