//! Token renewal and handover. A renewal adds a secret with the same identity. A handover revokes a token and transfers
//! the token's jobs and schedules to an equivalent token.
//!
//! Each secret is stored as a token with a separate ID, and can be listed, revoked and deleted separately. `successor`
//! links to the token that now owns the jobs and schedules ([`crate::State::current_token`]).

use std::sync::Arc;

use raftq_types::{
    access::{Token, TokenId, TokenPurpose, grant::Grant},
    command::Renewal,
    ids::WallMs,
    refusal::{Refusal, StateCause},
};

use super::access::{check_new_id, revoke, store, unknown};
use crate::{context::ApplyContext, rows::keys};

/// Adds a secret to a token. `id` can name any of the token's secrets.
pub fn renew(context: &mut ApplyContext, id: &TokenId, renewal: &Renewal) -> Result<(), Refusal> {
    let (newest_id, newest) = newest_secret(context, id)?;
    if newest.purpose != TokenPurpose::General {
        let hint = "joined workers renew their own tokens, and `raftq cluster join-command` creates a new join token";
        return Err(Refusal::invalid("id", hint));
    }
    if newest.revoked_at.is_some() {
        return Err(StateCause::TokenRevoked { name: (&*newest_id).into() }.into());
    }
    check_new_id(context, &renewal.id, &newest.user)?;

    // Grants store the first secret's ID, so that record always links to the newest secret, even after deletion.
    let identity = newest.identity(&newest_id).clone();
    let overlap_end = WallMs(context.wall().0.saturating_add(renewal.overlap_ms));
    for old in secrets_of(context, &identity).iter().chain([&identity, &newest_id]) {
        update(context, old, |token| {
            token.successor = Some(renewal.id.clone());
            token.expires_at = Some(token.expires_at.map_or(overlap_end, |end| end.min(overlap_end)));
        });
    }

    let renewed = Token {
        digest: renewal.digest,
        expires_at: renewal.expires_at,
        created_at: context.wall(),
        created_by: Arc::clone(&context.principal),
        first: Some(identity),
        ..Arc::unwrap_or_clone(newest)
    };
    store(context, &renewal.id, renewed);
    Ok(())
}

/// Revokes all secrets of token `id`, and transfers the jobs and schedules to token `to`.
pub fn hand_over(context: &mut ApplyContext, id: &TokenId, to: &TokenId) -> Result<(), Refusal> {
    let (old_id, old) = newest_secret(context, id)?;
    let (heir_id, heir) = newest_secret(context, to)?;
    if heir.revoked_at.is_some() {
        return Err(StateCause::TokenRevoked { name: (&*heir_id).into() }.into());
    }
    if heir_id == old_id {
        let message = "both IDs are secrets of one token, whose work follows its renewals; revoke the old ID alone";
        return Err(Refusal::invalid("hand_over_to", message));
    }

    let has_user = (&heir.user, heir.speaks_for_others) == (&old.user, old.speaks_for_others);
    let has_limits = (&heir.tenant, &heir.run_as) == (&old.tenant, &old.run_as);
    if !(has_user && has_limits && Grant::of_token(&old_id, &old).is_held_by(&heir, old.run_as.as_deref())) {
        let message = "expected a token with the same user, tenant and run_as, and at least the same roles and queues";
        return Err(Refusal::invalid("hand_over_to", message));
    }

    for secret in secrets_of(context, old.identity(&old_id)) {
        revoke(context, &secret)?;
    }
    update(context, &old_id, |token| token.successor = Some(heir.identity(&heir_id).clone()));
    Ok(())
}

/// Returns the secrets with this identity that are neither revoked nor deleted.
pub fn secrets_of(context: &ApplyContext, identity: &TokenId) -> Vec<TokenId> {
    let tokens = context.state.access.tokens.iter();
    let secrets = tokens.filter(|(id, token)| token.identity(id) == identity && token.revoked_at.is_none());
    secrets.map(|(id, _)| id.clone()).collect()
}

/// Returns the newest secret of token `id`. Does not follow handovers.
fn newest_secret(context: &ApplyContext, id: &TokenId) -> Result<(TokenId, Arc<Token>), Refusal> {
    let token = context.state.access.tokens.get(id).ok_or_else(|| unknown(id))?;
    let identity = token.identity(id);
    let renewal = token.successor.as_ref().and_then(|next| {
        let newer = context.state.listed_or_former_token(context.rows, next)?;
        (newer.identity(next) == identity).then(|| (next.clone(), newer))
    });

    match renewal {
        Some(newest) => Ok(newest),
        // The newest secret was revoked and deleted.
        None if token.successor.is_some() && token.revoked_at.is_none() => Err(unknown(id)),
        None => Ok((id.clone(), Arc::clone(token))),
    }
}

/// Updates a token, or the record of a deleted token.
fn update(context: &mut ApplyContext, id: &TokenId, change: impl FnOnce(&mut Token)) {
    let Some(token) = context.state.listed_or_former_token(context.rows, id) else { return };
    let mut token = Arc::unwrap_or_clone(token);
    change(&mut token);

    if context.state.access.tokens.contains_key(id) {
        store(context, id, token);
    } else {
        context.state.changes.put(keys::FormerToken(id.clone()), Box::new(token));
    }
}
