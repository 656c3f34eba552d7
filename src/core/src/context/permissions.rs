//! The permissions that a token grants to one request.

use std::{cell::Cell, sync::Arc};

use raftq_types::{
    access::{Token, TokenId},
    ids::JobId,
    refusal::Refusal,
};

/// The permissions of the current request's token.
#[derive(Clone, Debug)]
pub struct RequestPermissions {
    pub(crate) token: Arc<Token>,
    /// The ID of `token`, if that is a listed token.
    pub(super) token_id: Option<TokenId>,
    /// The job whose credential has sent the request.
    pub(super) sender: Option<JobId>,
    /// Whether the request changes the jobs that it specifies, other than by a signal or through their keys.
    pub(super) changes_jobs: bool,
    /// Whether access is restricted to jobs that the token's user submitted.
    pub(super) only_own: bool,
    /// Set in observe mode, where nothing is denied. The cell holds the reason why the request would have been denied.
    pub(super) observed: Option<Cell<Option<&'static str>>>,
}

impl RequestPermissions {
    /// Returns the permissions for submitting jobs as the token's user.
    pub(crate) fn for_submitter(token: Token) -> Self {
        let token = Arc::new(token);
        Self { token, token_id: None, sender: None, changes_jobs: false, only_own: false, observed: None }
    }

    /// Returns the permissions of a submission with a job's credential.
    pub(crate) fn for_job(token: Token) -> Self {
        Self { only_own: true, ..Self::for_submitter(token) }
    }

    /// Switches to observe mode, which records denials instead of enforcing them.
    pub(super) fn observe_only(self) -> Self {
        Self { observed: Some(Cell::default()), ..self }
    }

    /// Returns the reason why the request would have been denied.
    pub(super) fn observed_denial(&self) -> Option<&'static str> {
        self.observed.as_ref().and_then(Cell::get)
    }

    /// Enforces the result of a permission check, or only records a denial in observe mode. Every token check must pass
    /// through this method.
    pub(crate) fn enforce(&self, verdict: Result<(), Refusal>) -> Result<(), Refusal> {
        let (Some(observed_denial), Err(refusal)) = (&self.observed, &verdict) else { return verdict };
        let reason = match refusal {
            Refusal::Denied(denial) => denial.reason(),
            // Anything outside the token's scope is reported as not found rather than denied.
            _ => "queue",
        };
        observed_denial.set(observed_denial.get().or(Some(reason)));
        Ok(())
    }
}
