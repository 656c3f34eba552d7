//! Authorizes a job's children and edits before feature level 17, by the tokens that its user has at that moment.

use raftq_types::{
    access::{AuthMode, Token, denial::ALL_QUEUES, grant::Grant, permissions::check_queue_scope},
    job::Spec,
    refusal::Refusal,
};

use crate::{
    context::{ApplyContext, permissions::RequestPermissions, view::RequestView},
    migrate::rows::user_tokens::{combined_token, credential_source, permissions_of_user, submitter_token},
    query::{grants::GrantUse, job_credentials::narrow_to_job},
};

pub fn with_rights_of<'a, T>(
    context: &mut ApplyContext<'a>,
    spec: &Spec,
    purpose: GrantUse,
    work: impl FnOnce(&mut ApplyContext<'a>) -> T,
) -> T {
    let rules = context.state.rules();
    let tokens = &context.state.access.tokens;
    let user = spec.submitted_by.as_deref();
    let id = spec.token.as_ref().filter(|_| rules.commands_have_credentials);

    if context.state.access.mode == AuthMode::Off && rules.commands_have_credentials {
        let tenant = id.and_then(|id| tokens.get(id)?.tenant.clone());
        return context.with_unchecked_tenant(tenant, work);
    }
    if context.state.access.mode == AuthMode::Off || !rules.children_belong_to_submitter {
        return work(context);
    }
    if purpose == GrantUse::Submitter || !rules.commands_have_credentials {
        let (token, rights) = user.and_then(|user| submitter_token(tokens, user, id)).unzip();
        return context.with_rights(token, rights.map(RequestPermissions::for_submitter), work);
    }

    let now = context.wall();
    let rights = user.map(|user| {
        let without_queues = || Token { queues: Grant::nothing().queues, ..permissions_of_user(tokens, user, now) };
        narrow_to_job(&credential_source(tokens, user, id, now).unwrap_or_else(without_queues), user)
    });
    let token = id.cloned().or_else(|| Some(combined_token(tokens, user?)?.0));
    context.with_rights(token, rights.map(RequestPermissions::for_job), work)
}

/// Checks whether the request can change what a job of `user` runs.
pub fn check_author(view: RequestView, user: Option<&str>) -> Result<(), Refusal> {
    match view.rights.filter(|_| !covers_scope_of(view, user)) {
        Some(rights) => rights.enforce(check_queue_scope(&rights.token, ALL_QUEUES).map_err(Refusal::Denied)),
        None => Ok(()),
    }
}

/// Returns whether the request comes from `user`, or its token covers every queue that the user's jobs can submit to.
pub fn covers_scope_of(view: RequestView, user: Option<&str>) -> bool {
    let Some(RequestPermissions { token, .. }) = view.rights else { return true };
    if !view.state.rules().authors_must_cover_scope || token.queues.is_empty() || user == Some(view.principal) {
        return true;
    }
    let Some((_, owner)) = user.and_then(|user| combined_token(&view.state.access.tokens, user)) else { return false };
    !owner.queues.is_empty() && owner.queues.iter().all(|queue| queue.is_empty() || token.reaches(queue))
}
