//! Computes a job's effective permissions by intersecting the stored grant with the submitting token's current
//! permissions (docs/reference/security-model.md, Grants).

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    access::{Token, TokenId, grant::Grant},
    ids::JobId,
    job::Spec,
};

use crate::{
    migrate::rows::user_tokens,
    rows::{RowReader, keys},
    state::State,
};

/// The number of generations within which a job counts as a command's descendant.
const GENERATIONS_MAX: usize = 32;

/// The operation being authorized. The stored grant depends on this only for jobs from before feature level 17.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantUse {
    /// A request with a command's credential, or the child jobs that a finishing job submits.
    Credential,
    /// A workflow's steps and continuations, and a failure notification.
    Submitter,
}

impl State {
    /// Returns the job's grant. Before feature level 17, jobs stored none, so theirs is derived from the user's tokens.
    pub fn stored_grant(&self, spec: &Spec, purpose: GrantUse) -> Arc<Grant> {
        spec.grant.clone().unwrap_or_else(|| {
            let tokens = self.access.tokens_at_upgrade.as_deref().unwrap_or(&self.access.tokens);
            Arc::new(user_tokens::grant_at_upgrade(tokens, spec, purpose))
        })
    }

    pub fn current_grant(&self, rows: &dyn RowReader, spec: &Spec, purpose: GrantUse) -> Grant {
        let grant = self.stored_grant(spec, purpose);
        let Some(id) = &grant.token else { return Arc::unwrap_or_clone(grant) };
        narrow(&grant, self.current_token(rows, id).map(|(_, token)| token).as_deref())
    }

    /// Follows renewals and handovers to the token that now owns the jobs and schedules of token `id`.
    pub fn current_token(&self, rows: &dyn RowReader, id: &TokenId) -> Option<(TokenId, Arc<Token>)> {
        let mut id = id.clone();
        // An administrator can create a token with the ID of a deleted one, which could close a cycle.
        let mut visited = BTreeSet::new();
        loop {
            let token = self.listed_or_former_token(rows, &id)?;
            let Some(successor) = token.successor.clone() else { return Some((id, token)) };
            if !visited.insert(std::mem::replace(&mut id, successor)) {
                return None;
            }
        }
    }

    pub(crate) fn listed_or_former_token(&self, rows: &dyn RowReader, id: &TokenId) -> Option<Arc<Token>> {
        let former = || self.changes.read(rows, keys::FormerToken(id.clone())).map(Arc::from);
        self.access.tokens.get(id).cloned().or_else(former)
    }

    /// Returns the identity of the token that now owns the job.
    pub fn responsible_token(&self, rows: &dyn RowReader, spec: &Spec) -> Option<TokenId> {
        let (id, token) = self.current_token(rows, self.stored_grant(spec, GrantUse::Submitter).token.as_ref()?)?;
        Some(token.identity(&id).clone())
    }

    /// Returns whether the command `ancestor` has submitted the job, directly or through other jobs.
    pub(crate) fn descends_from(&self, rows: &dyn RowReader, spec: &Spec, ancestor: JobId) -> bool {
        let mut senders = [sender_of(spec), spec.parent];
        for _ in 0..GENERATIONS_MAX {
            if senders.contains(&Some(ancestor)) {
                return true;
            }

            // Following the sender skips generations. A job with a lower ID than `ancestor` cannot be a descendant.
            let next = senders.into_iter().flatten().find(|id| *id > ancestor);
            let Some(stored) = next.and_then(|id| self.changes.read(rows, keys::Spec(id))) else { return false };
            senders = [sender_of(&stored.spec), stored.spec.parent];
        }
        false
    }
}

/// Intersects a grant with the token's permissions. Expiry is ignored. A revoked or missing token permits nothing.
pub(super) fn narrow(grant: &Grant, token: Option<&Token>) -> Grant {
    token.filter(|token| token.revoked_at.is_none()).map_or_else(Grant::nothing, |token| grant.narrowed_by(token))
}

fn sender_of(spec: &Spec) -> Option<JobId> {
    spec.grant.as_ref()?.sender
}
