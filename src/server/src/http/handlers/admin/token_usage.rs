//! Token usage: when any node last saw a token, and which jobs the workers of a token's user hold.

use std::{collections::BTreeMap, sync::Arc};

use raftq_api::TokenView;
use raftq_core::rows::{Row, RowKey, Rows};
use raftq_raft::{Consistency, Reading};
use raftq_types::{
    access::TokenId,
    command::{Command, LeaseAction, LeaseItem, Request},
    ids::{JobId, WallMs},
    job::Job,
};
use serde::Deserialize;

use crate::http::{error::Failure, peers::fan_out::ask_others, request::Call};

/// The maximum number of leases released per log entry. Larger entries would delay subsequent entries.
const RELEASED_AT_ONCE: usize = 1_000;

#[derive(Deserialize)]
struct Tokens {
    tokens: Vec<TokenView>,
}

/// Returns when the other members last saw each token. Each member tracks this locally, because otherwise every read
/// would become a write. The members require an administrator's token, so a client of the admin socket gets only this
/// node's data.
pub async fn seen_elsewhere(call: &Call) -> BTreeMap<TokenId, WallMs> {
    let mut seen = BTreeMap::new();
    if call.who.known().is_none() {
        return seen;
    }
    for view in ask_others::<Tokens>(call).await.into_iter().flat_map(|answer| answer.tokens) {
        if let Some(at) = view.last_used_at {
            seen.entry(view.id).and_modify(|known: &mut WallMs| *known = at.max(*known)).or_insert(at);
        }
    }
    seen
}

/// Requeues the jobs that the workers of this token's user hold. The state machine does not let another user's token
/// release those leases, so this node proposes the release without a token, on the administrator's behalf.
pub async fn release_jobs(call: &Call, token: &str, revoked_at: u64) -> Result<(), Failure> {
    let view = call.http.view(Consistency::Local, revoked_at, call.context.deadline).await?;
    let held = view.look(|reading| held(reading, token));
    for items in held.chunks(RELEASED_AT_ONCE) {
        let command = Command::Leases { items: items.to_vec(), claim: None };
        let request = Request { principal: Arc::clone(&call.context.principal), key: None, command };
        let proposed = call.http.node.propose_anywhere(request, call.context.deadline).await;
        proposed.map_err(|_| Failure::outcome_unknown())?;
    }
    Ok(())
}

fn held(reading: &Reading<'_>, token: &str) -> Vec<LeaseItem> {
    let state = reading.state();
    let Some(token) = state.access().tokens.get(token) else { return Vec::new() };
    let mut items = Vec::new();
    reading.rows().scan(&RowKey::HeldBy(JobId(0)), &mut |key, row| {
        let (RowKey::HeldBy(job), Row::User(user)) = (key, row) else { return false };
        let lease = state.job(job).and_then(Job::lease).filter(|_| *user == *token.user);
        items.extend(lease.map(|lease| LeaseItem { job, lease: lease.id, action: release() }));
        true
    });
    items
}

fn release() -> LeaseAction {
    LeaseAction::Release { delay_ms: 0, reason: Some("the token of its worker was revoked".into()) }
}
