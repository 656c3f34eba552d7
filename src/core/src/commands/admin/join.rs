//! Join tokens, and the tokens of joined workers.
//!
//! A joined worker has its own user, which all of its successive tokens share. The state machine chooses that user and
//! the roles, so a join token cannot be used to act as anyone else.

use std::sync::Arc;

use raftq_types::{
    access::{Role, Roles, Token, TokenId, TokenPurpose, TokenValidity, denial::Denial},
    command::{JoinChange, TokenSeed},
    ids::{NUMBER_LIMIT, WallMs},
    limits::{self, check_count, check_name},
    refusal::{Refusal, StateCause},
};

use super::access::{check_id, check_queues, store};
use crate::context::ApplyContext;

pub fn change(context: &mut ApplyContext, change: &JoinChange) -> Result<(), Refusal> {
    match change {
        JoinChange::CreateJoinToken { token, purpose } => {
            let name = purpose.name().unwrap_or_default();
            let new = from_seed(context, token, name, name, *purpose);
            insert(context, &token.id, new)
        }
        JoinChange::CreateRestrictedJoinToken { token, queues } => {
            check_queues(queues)?;
            let name = TokenPurpose::JoinWorker.name().unwrap_or_default();
            let new = from_seed(context, token, name, name, TokenPurpose::JoinWorker);
            insert(context, &token.id, Token { queues: queues.clone(), ..new })
        }
        JoinChange::ReserveNodeId { by: issuer, node } => reserve_node_id(context, issuer, *node),
        JoinChange::AddWorker { by: issuer, token, host, ca_version } => {
            let join_token = valid_token(context, issuer, |purpose| purpose == TokenPurpose::JoinWorker)?;
            let queues = if context.state.rules().replaceable_workers { join_token.queues } else { Vec::new() };

            let user = format!("worker-{}", token.id);
            // Renewals delete a worker's first token, whose ID must not let another machine become the same user.
            let tokens = &context.state.access.tokens;
            if !tokens.contains_key(&token.id) && tokens.values().any(|existing| *existing.user == *user) {
                return Err(StateCause::TokenExists { name: (&*token.id).into() }.into());
            }

            let new = from_seed(context, token, host, &user, TokenPurpose::Worker { ca_version: *ca_version });
            insert(context, &token.id, Token { roles: Roles::from_roles([Role::Work]), queues, ..new })
        }
        JoinChange::RenewWorker { by: issuer, token, ca_version } => renew_worker(context, issuer, token, *ca_version),
    }
}

/// Returns the other unrevoked tokens of the joined worker that has the token `id`, if there is such a worker.
pub fn other_worker_tokens(context: &ApplyContext, id: &TokenId) -> Vec<TokenId> {
    let tokens = &context.state.access.tokens;
    let Some(own) = tokens.get(id).filter(|token| is_worker(token.purpose)) else { return Vec::new() };
    let is_related = |token: &Token| is_worker(token.purpose) && token.user == own.user && token.revoked_at.is_none();
    tokens.iter().filter(|(other, token)| *other != id && is_related(token)).map(|(other, _)| other.clone()).collect()
}

/// Rejects an expiry for a joined worker's token, because the worker would renew the token before then.
pub fn check_expiry(context: &ApplyContext, id: &TokenId) -> Result<(), Refusal> {
    if context.state.access.tokens.get(id).is_some_and(|token| is_worker(token.purpose)) {
        return Err(Refusal::invalid(
            "at",
            "a joined worker renews its own token; revoke the token immediately instead",
        ));
    }
    Ok(())
}

/// Checks that a new token of `user` fits. At the limit, a departed worker loses the token that ends first.
///
/// Nothing is removed sooner, because a machine that was only switched off should work when it returns.
pub(super) fn make_room(context: &mut ApplyContext, user: &str) -> Result<(), Refusal> {
    if context.state.access.tokens.len() >= limits::TOKENS_MAX && context.state.rules().replaceable_workers {
        let departed = context.state.departed_worker_tokens(context.wall()).filter(|(_, token)| *token.user != *user);
        let oldest = departed.min_by_key(|(_, token)| token.revoked_at.or(token.expires_at)).map(|(id, _)| id.clone());
        if let Some(id) = oldest {
            context.state.remove_token(&id);
        }
    }
    check_count("tokens", context.state.access.tokens.len() + 1, limits::TOKENS_MAX)
}

fn is_worker(purpose: TokenPurpose) -> bool {
    matches!(purpose, TokenPurpose::Worker { .. })
}

fn reserve_node_id(context: &mut ApplyContext, issuer: &TokenId, node: u64) -> Result<(), Refusal> {
    let token = valid_token(context, issuer, |purpose| matches!(purpose, TokenPurpose::JoinNode { .. }))?;
    limits::check_range("id", node, context.state.access.last_reserved_node() + 1, NUMBER_LIMIT - 1)?;
    store(context, issuer, Token { purpose: TokenPurpose::JoinNode { last_node: node }, ..token });
    Ok(())
}

/// The predecessor stays valid, because the worker may never receive the response.
fn renew_worker(
    context: &mut ApplyContext,
    issuer: &TokenId,
    seed: &TokenSeed,
    ca_version: u64,
) -> Result<(), Refusal> {
    let predecessor = valid_token(context, issuer, is_worker)?;
    let predecessor_created_at = predecessor.created_at;
    let successor = Token {
        digest: seed.digest,
        created_at: context.wall(),
        expires_at: Some(expiry(context, seed)),
        purpose: TokenPurpose::Worker { ca_version },
        ..predecessor
    };
    insert(context, &seed.id, successor)?;

    // A worker has at most three tokens. The third is the newest rival of the successor, because two processes that
    // share a token file can renew at the same time.
    let created_at = |id: &TokenId| context.state.access.tokens[id].created_at;
    let mut obsolete = other_worker_tokens(context, issuer);
    obsolete.retain(|id| *id != seed.id);
    obsolete.sort_by_key(created_at);
    if obsolete.last().is_some_and(|newest| created_at(newest) > predecessor_created_at) {
        obsolete.pop();
    }

    for id in &obsolete {
        context.state.remove_token(id);
    }
    Ok(())
}

/// A token with another purpose is rejected as if it did not exist.
fn valid_token(context: &ApplyContext, id: &TokenId, accepts: impl Fn(TokenPurpose) -> bool) -> Result<Token, Refusal> {
    let token = context.state.access.tokens.get(id).filter(|token| accepts(token.purpose));
    let token = token.ok_or(Refusal::Denied(Denial::Unknown))?;
    match token.state_at(context.wall()) {
        TokenValidity::Valid => Ok(Token::clone(token)),
        TokenValidity::Expired => Err(Refusal::Denied(Denial::Expired { at: token.expires_at.unwrap_or_default() })),
        TokenValidity::Revoked => Err(Refusal::Denied(Denial::Revoked { at: token.revoked_at.unwrap_or_default() })),
    }
}

fn expiry(context: &ApplyContext, seed: &TokenSeed) -> WallMs {
    WallMs(context.wall().0.saturating_add(seed.lifetime_ms))
}

/// Returns a token without roles.
fn from_seed(context: &ApplyContext, seed: &TokenSeed, name: &str, user: &str, purpose: TokenPurpose) -> Token {
    Token {
        name: name.into(),
        user: user.into(),
        roles: Roles::default(),
        queues: Vec::new(),
        speaks_for_others: false,
        run_as: None,
        digest: seed.digest,
        expires_at: Some(expiry(context, seed)),
        revoked_at: None,
        created_at: context.wall(),
        created_by: Arc::clone(&context.principal),
        tenant: None,
        purpose,
        first: None,
        successor: None,
    }
}

/// Repeating the creation of a token with the same secret succeeds and changes nothing.
fn insert(context: &mut ApplyContext, id: &TokenId, token: Token) -> Result<(), Refusal> {
    check_id(id)?;
    check_name("name", &token.name)?;
    let tokens = &context.state.access.tokens;
    match tokens.get(id) {
        Some(existing) if existing.digest == token.digest => return Ok(()),
        Some(_) => return Err(StateCause::TokenExists { name: (&**id).into() }.into()),
        None => make_room(context, &token.user)?,
    }
    store(context, id, token);
    Ok(())
}
