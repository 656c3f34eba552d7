//! Derives permissions for jobs that store no grant, from all tokens of the job's user. Below feature level 17, the
//! current tokens are used. From that level on, a copy of the tokens at the upgrade is used.

use std::sync::Arc;

use raftq_types::{
    access::{
        Role, Roles, Token, TokenId, TokenValidity,
        grant::{Grant, shared_scope},
    },
    ids::WallMs,
    job::Spec,
};

use crate::{query::grants::GrantUse, state::access::Tokens};

pub fn grant_at_upgrade(tokens: &Tokens, spec: &Spec, purpose: GrantUse) -> Grant {
    if spec.is_cluster_notification() {
        return Grant::nothing();
    }
    let Some(user) = spec.submitted_by.as_deref() else { return Grant::unrestricted() };
    let own = spec.token.as_ref().filter(|id| can_act_as(tokens, id, Some(user))).map(|id| (id, &tokens[id]));
    let is_deleted = spec.token.as_ref().is_some_and(|id| !tokens.contains_key(id));
    let is_revoked = own.is_some_and(|(_, token)| token.revoked_at.is_some());
    let own_grant = || own.map_or_else(Grant::nothing, |(id, token)| Grant::of_token(id, token));
    if (own.is_some() && !is_revoked) || (purpose == GrantUse::Credential && (is_deleted || is_revoked)) {
        return own_grant();
    }

    match submitter_token(tokens, user, spec.token.as_ref()) {
        Some((id, combined)) if combined.roles.allows(Role::Submit) => {
            // If several tokens contribute, no single token owns the job.
            let mut sources = tokens_for(tokens, user).into_iter().filter(|(_, token)| can_submit(token));
            let only_source = sources.next().filter(|_| sources.next().is_none());
            Grant { token: only_source.map(|(id, _)| id.clone()), ..Grant::of_token(&id, &combined) }
        }
        Some(_) => own_grant(),
        None if is_deleted => {
            Grant { roles: Roles::from_roles([Role::Submit]), queues: vec![spec.queue.clone()], ..Grant::default() }
        }
        None => Grant::unrestricted(),
    }
}

/// Returns the permissions that a job's submitting token shares with the user's unrevoked tokens.
pub fn submitter_token(tokens: &Tokens, user: &str, id: Option<&TokenId>) -> Option<(TokenId, Token)> {
    let (first_id, combined) = combined_token(tokens, user)?;
    let Some(id) = id.filter(|id| can_act_as(tokens, id, Some(user))) else { return Some((first_id, combined)) };

    let own = &tokens[id];
    let is_shared = |role: &Role| own.roles.allows(*role) && combined.roles.allows(*role);
    let roles = Roles::from_roles(Role::ALL.into_iter().filter(is_shared));
    let queues = shared_scope(&own.queues, &combined.queues);
    let tenant = own.tenant.clone().or_else(|| combined.tenant.clone());
    Some((id.clone(), Token { roles, queues, tenant, ..combined }))
}

/// Returns the permissions from which a command's credential derives, unless its submitter can no longer submit.
pub fn credential_source(tokens: &Tokens, user: &str, id: Option<&TokenId>, now: WallMs) -> Option<Token> {
    let is_valid = |token: &Token| token.state_at(now) == TokenValidity::Valid;
    let source = match id {
        Some(id) if can_act_as(tokens, id, Some(user)) => {
            let token = &*tokens[id];
            let is_renewed = || tokens.values().any(|other| is_valid(other) && renews(other, token));
            (token.revoked_at.is_none() && (is_valid(token) || is_renewed())).then(|| token.clone())?
        }
        Some(id) if !tokens.contains_key(id) => return None,
        _ => permissions_of_user(tokens, user, now),
    };
    source.roles.allows(Role::Submit).then_some(source)
}

pub fn permissions_of_user(tokens: &Tokens, user: &str, now: WallMs) -> Token {
    match combine_tokens(tokens, user, |token| token.state_at(now) == TokenValidity::Valid) {
        Some((_, token)) => Token { run_as: None, revoked_at: None, ..token },
        None => Grant::unrestricted().to_token(user),
    }
}

/// Returns whether the token belongs to the user or to a gateway.
pub fn can_act_as(tokens: &Tokens, token: &str, user: Option<&str>) -> bool {
    tokens.get(token).is_some_and(|token| token.speaks_for_others || Some(&*token.user) == user)
}

/// Returns the combined permissions of the user's unrevoked tokens, or `None` if neither the user nor a gateway has any
/// token.
pub fn combined_token(tokens: &Tokens, user: &str) -> Option<(TokenId, Token)> {
    combine_tokens(tokens, user, can_submit)
}

fn combine_tokens(tokens: &Tokens, user: &str, is_usable: impl Fn(&Token) -> bool) -> Option<(TokenId, Token)> {
    let user_tokens = tokens_for(tokens, user);
    let (id, first) = *user_tokens.first()?;

    let submitting: Vec<&Token> =
        user_tokens.iter().map(|(_, token)| *token).filter(|token| is_usable(token) && can_submit(token)).collect();
    let queues = combined_scope(&submitting);
    let roles = Roles(submitting.iter().fold(0, |roles, token| roles | token.roles.0));

    // The user's tenant is fixed only if none of the user's tokens can choose it.
    let is_fixed = submitting.iter().all(|token| token.tenant.is_some());
    let tenant = submitting.first().and_then(|token| token.tenant.clone()).filter(|_| is_fixed);
    Some((id.clone(), Token { user: user.into(), roles, queues, speaks_for_others: false, tenant, ..first.clone() }))
}

/// Returns the user's tokens, or else the gateways'.
fn tokens_for<'a>(tokens: &'a Tokens, user: &str) -> Vec<(&'a TokenId, &'a Token)> {
    let all = tokens.iter().map(|(id, token)| (id, &**token));
    let own: Vec<_> = all.clone().filter(|(_, token)| *token.user == *user).collect();
    if own.is_empty() { all.filter(|(_, token)| token.speaks_for_others).collect() } else { own }
}

fn can_submit(token: &Token) -> bool {
    token.revoked_at.is_none() && token.roles.allows(Role::Submit)
}

/// Returns the union of the tokens' queues.
fn combined_scope(tokens: &[&Token]) -> Vec<Arc<str>> {
    if tokens.is_empty() {
        return Grant::nothing().queues;
    }
    if tokens.iter().any(|token| token.queues.is_empty()) {
        return Vec::new();
    }
    tokens.iter().flat_map(|token| token.queues.iter().cloned()).collect()
}

/// Any token of the same user with at least the same roles and queues counts as a renewal.
fn renews(new: &Token, old: &Token) -> bool {
    let has_roles = old.roles.granted().all(|role| new.roles.allows(role));
    let has_queues =
        new.queues.is_empty() || (!old.queues.is_empty() && old.queues.iter().all(|queue| new.reaches(queue)));
    has_roles
        && has_queues
        && (&new.user, new.speaks_for_others) == (&old.user, old.speaks_for_others)
        && (&new.tenant, &new.run_as) == (&old.tenant, &old.run_as)
}
