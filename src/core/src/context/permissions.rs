//! The permissions that a token grants to one request.

use std::{cell::Cell, sync::Arc};

use raftq_types::{access::Token, refusal::Refusal};

/// The permissions of the current request's token.
#[derive(Clone, Debug)]
pub struct RequestPermissions {
    pub(super) token: Arc<Token>,
    /// Whether access is restricted to jobs that the token's user submitted.
    pub(super) only_own: bool,
    /// Set in observe mode, where nothing is denied. The cell holds the reason why the request would have been denied.
    pub(super) observed: Option<Cell<Option<&'static str>>>,
}

impl RequestPermissions {
    /// Returns the permissions for submitting jobs as the token's user.
    pub(super) fn for_submitter(token: Token) -> Self {
        Self { token: Arc::new(token), only_own: false, observed: None }
    }

    /// Returns the permissions of a submission with a job's credential.
    pub(super) fn for_job(token: Token) -> Self {
        Self { token: Arc::new(token), only_own: true, observed: None }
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
    pub(super) fn enforce(&self, verdict: Result<(), Refusal>) -> Result<(), Refusal> {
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
