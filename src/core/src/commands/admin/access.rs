//! Commands that create, edit and revoke tokens, and that set the authentication mode.

use std::sync::Arc;

use raftq_types::{
    access::{AuthMode, ID_BYTES, Roles, Token, TokenId, TokenPurpose, TokenValidity},
    applied::{CommandResponse, Effect},
    command::{NewToken, TokenChange, TokenEdit},
    limits::{self, check_count, check_name, check_text},
    refusal::{Constraint, Refusal, StateCause, Syntax},
    spec::validate::check_token_permissions,
};

use super::{join, succession};
use crate::{context::ApplyContext, rows::keys};

pub fn change_token(context: &mut ApplyContext, change: &TokenChange) -> CommandResponse {
    context.state.preserve_tokens_at_upgrade();
    let changed = match change {
        TokenChange::Create { id, token } => create(context, id, token),
        TokenChange::Revoke { id } if has_successor(context, id) => revoke(context, id),
        TokenChange::Revoke { id } => for_lineage(context, id, revoke),
        TokenChange::Expire { id, at } => join::check_expiry(context, id).and_then(|()| {
            edit(context, id, |token| {
                token.expires_at = Some(token.expires_at.map_or(*at, |end| end.min(*at)));
            })
        }),
        TokenChange::Forget { id } => forget(context, id),
        TokenChange::Edit { id, edit } => for_lineage(context, id, |context, id| edit_rights(context, id, edit)),
        TokenChange::Join(change) => join::change(context, change),
        TokenChange::Renew { id, renewal } => succession::renew(context, id, renewal),
        TokenChange::HandOver { id, to } => succession::hand_over(context, id, to),
    };
    match changed {
        Ok(()) => {
            context.emit(Effect::AccessChanged);
            CommandResponse::Done
        }
        Err(refusal) => CommandResponse::Refused(refusal),
    }
}

/// Revoking such a token ends only its own secret.
fn has_successor(context: &ApplyContext, id: &TokenId) -> bool {
    context.state.access.tokens.get(id).is_some_and(|token| token.successor.is_some())
}

/// Changes a token with all of its secrets. Those of a joined worker could otherwise undo the change by a renewal.
fn for_lineage(
    context: &mut ApplyContext,
    id: &TokenId,
    change: impl Fn(&mut ApplyContext, &TokenId) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    change(context, id)?;

    let mut others = succession::secrets_of(context, context.state.access.tokens[id].identity(id));
    others.retain(|other| other != id);
    others.extend(join::other_worker_tokens(context, id));
    others.iter().try_for_each(|other| change(context, other))
}

fn create(context: &mut ApplyContext, id: &TokenId, new: &NewToken) -> Result<(), Refusal> {
    check(id, new)?;
    check_new_id(context, id, &new.user)?;

    let NewToken { name, user, roles, queues, speaks_for_others, run_as, digest, expires_at } = new.clone();
    let created_at = context.wall();
    let created_by = Arc::clone(&context.principal);

    let token = Token {
        name,
        user,
        roles,
        queues,
        speaks_for_others,
        run_as,
        digest,
        expires_at,
        revoked_at: None,
        created_at,
        created_by,
        tenant: None,
        purpose: TokenPurpose::General,
        first: None,
        successor: None,
    };
    store(context, id, token);
    Ok(())
}

/// Checks that a new token of `user` can have this ID, and makes room for it.
pub(super) fn check_new_id(context: &mut ApplyContext, id: &TokenId, user: &str) -> Result<(), Refusal> {
    check_id(id)?;
    if context.state.access.tokens.contains_key(id) {
        return Err(StateCause::TokenExists { name: (&**id).into() }.into());
    }
    join::make_room(context, user)
}

pub(super) fn check_id(id: &str) -> Result<(), Refusal> {
    if id.len() != ID_BYTES || !id.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'2'..=b'7')) {
        return Err(Syntax::TokenId.at("id"));
    }
    Ok(())
}

fn check(id: &str, new: &NewToken) -> Result<(), Refusal> {
    check_id(id)?;
    check_name("name", &new.name)?;
    check_name("user", &new.user)?;
    check_text("run_as", new.run_as.as_deref(), limits::NAME_BYTES_MAX)?;
    check_fields(new.roles, &new.queues)
}

fn check_fields(roles: Roles, queues: &[Arc<str>]) -> Result<(), Refusal> {
    if roles.granted().next().is_none() {
        return Err(Constraint::NoRoles.at("roles"));
    }
    check_queues(queues)
}

pub(super) fn check_queues(queues: &[Arc<str>]) -> Result<(), Refusal> {
    check_count("queues", queues.len(), limits::TOKEN_QUEUES_MAX)?;
    queues.iter().try_for_each(|pattern| match pattern.strip_suffix('*') {
        Some("") => Ok(()),
        Some(prefix) => limits::check_queue("queues", prefix),
        None => limits::check_queue("queues", pattern),
    })
}

pub(super) fn revoke(context: &mut ApplyContext, id: &TokenId) -> Result<(), Refusal> {
    let now = context.wall();
    edit(context, id, |token| token.revoked_at = token.revoked_at.or(Some(now)))
}

fn edit(context: &mut ApplyContext, id: &TokenId, edit: impl FnOnce(&mut Token)) -> Result<(), Refusal> {
    let mut token = Token::clone(context.state.access.tokens.get(id).ok_or_else(|| unknown(id))?);
    edit(&mut token);
    store(context, id, token);
    Ok(())
}

/// Changes a token's permissions. The token's secret stays valid.
fn edit_rights(context: &mut ApplyContext, id: &TokenId, edit: &TokenEdit) -> Result<(), Refusal> {
    let mut token = Token::clone(context.state.access.tokens.get(id).ok_or_else(|| unknown(id))?);
    if token.revoked_at.is_some() {
        return Err(StateCause::TokenRevoked { name: (&**id).into() }.into());
    }

    let TokenEdit { name, roles, queues, run_as, tenant } = edit.clone();
    token.name = name.unwrap_or(token.name);
    token.roles = roles.unwrap_or(token.roles);
    token.queues = queues.unwrap_or(token.queues);
    token.run_as = run_as.unwrap_or(token.run_as);
    token.tenant = tenant.unwrap_or(token.tenant);

    token.tenant.as_deref().map_or(Ok(()), |tenant| check_name("tenant", tenant))?;
    check_name("name", &token.name)?;
    check_text("run_as", token.run_as.as_deref(), limits::NAME_BYTES_MAX)?;
    check_fields(token.roles, &token.queues)?;
    check_token_permissions(token.roles, &token.queues, token.run_as.as_deref())?;

    store(context, id, token);
    Ok(())
}

/// Removes an expired or revoked token. Removing a valid token is rejected, because the revocation would not be
/// recorded.
fn forget(context: &mut ApplyContext, id: &TokenId) -> Result<(), Refusal> {
    let token = context.state.access.tokens.get(id).ok_or_else(|| unknown(id))?;
    if token.state_at(context.wall()) == TokenValidity::Valid {
        return Err(StateCause::TokenStillValid { name: (&**id).into() }.into());
    }
    context.state.remove_token(id);
    Ok(())
}

pub(super) fn unknown(id: &TokenId) -> Refusal {
    Refusal::NoToken { id: (&**id).into() }
}

pub(super) fn store(context: &mut ApplyContext, id: &TokenId, token: Token) {
    context.state.changes.put(keys::Token(id.clone()), Box::new(token.clone()));
    context.state.access.tokens.insert(id.clone(), Arc::new(token));
}

pub fn set_auth_mode(context: &mut ApplyContext, mode: AuthMode) -> CommandResponse {
    // Write the row even if the mode is unchanged, to record that the mode was set explicitly.
    context.state.changes.put(keys::AuthMode, mode);

    let parts = mode.parts();
    let access = &mut context.state.access;
    if (access.mode, access.same_user) != parts {
        (access.mode, access.same_user) = parts;
        context.emit(Effect::AccessChanged);
    }
    CommandResponse::Done
}
