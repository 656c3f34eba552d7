//! Checks whether a request still has the permissions with which it was admitted. Reads check this once the node has
//! caught up, and streams and long polls while they run.

use std::time::Duration;

use raftq_core::{AccessState, State};
use raftq_types::{
    access::{AuthMode, TokenValidity},
    error_code::ErrorCode,
    ids::WallMs,
};

use super::{Authenticator, Credentials, Principal, RequestSummary, VerifiedToken};
use crate::http::{HttpState, error::ApiError};

/// A token's expiry is rechecked at this interval, in case the clock was adjusted.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

impl HttpState {
    /// Returns whether the applied state would admit the request again with the same permissions. A stream checks this
    /// between reading a chunk and sending it, because the client can lose access during the read.
    pub(in crate::http) fn is_still_authorized(&self, principal: &Principal) -> bool {
        self.node.with_state(|reading| match principal.verified_token().zip(principal.verified_job()) {
            Some((known, job)) => self.authenticator.recheck_job(reading.state(), known, job).is_ok(),
            None => self.authenticator.is_authorized_in(reading.state().access(), principal),
        })
    }
}

impl Authenticator {
    /// Completes once the request would be authorized differently: the token requirement was enabled or disabled, or
    /// the token has expired, was revoked or has different permissions. The client then retries and is authorized
    /// again.
    pub async fn until_invalidated(&self, principal: &Principal) {
        let mut changes = self.subscribe();
        while self.is_authorized_in(&self.access(), principal) {
            let recheck = async {
                let required_token = principal.verified_token().filter(|token| token.is_required);
                match required_token.and_then(|token| self.time_left(token)) {
                    Some(left) => tokio::time::sleep(left.min(RECHECK_INTERVAL)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = recheck => {}
            }
        }
    }

    /// Checks a read against the state that it is about to see. A node admits a request with the tokens that it knows
    /// on arrival, and may apply changes to them while the request waits for the leader's commit index. The
    /// authenticator's own copy of the tokens can lag behind the state, so it plays no part in this decision.
    pub fn authorize_read(
        &self,
        state: &State,
        (principal, credentials): (&Principal, &Credentials),
        request: RequestSummary<'_>,
    ) -> Result<(), ApiError> {
        if let Some((known, job)) = principal.verified_token().zip(principal.verified_job()) {
            return self.recheck_job(state, known, job);
        }
        if self.is_authorized_in(state.access(), principal) {
            return Ok(());
        }

        if self.admit_as_known(state.access(), credentials, request)?.allows_as_much_as(principal) {
            Ok(())
        } else {
            Err(ApiError::new(ErrorCode::Busy, "the token's permissions changed during the request; retry"))
        }
    }

    pub(in crate::http) fn is_authorized_in(&self, access: &AccessState, principal: &Principal) -> bool {
        if let Some((known, job)) = principal.verified_token().zip(principal.verified_job()) {
            return self.is_job_unchanged(access, known, job) == Ok(true);
        }

        let is_required = access.mode == AuthMode::Require;
        match principal {
            Principal::AdminSocket => true,
            Principal::Anonymous => !is_required,
            Principal::Token(known) if !is_required => {
                !known.is_required && access.tokens.get(&known.id).is_none_or(|token| token.revoked_at.is_none())
            }
            Principal::Token(known) => access.tokens.get(&known.id).is_some_and(|token| {
                let is_same = (token.roles, &token.queues) == (known.token.roles, &known.token.queues);
                known.is_required && is_same && token.state_at(self.now()) == TokenValidity::Valid
            }),
        }
    }

    fn time_left(&self, known: &VerifiedToken) -> Option<Duration> {
        let WallMs(end) = self.access().tokens.get(&known.id)?.expires_at?;
        Some(Duration::from_millis(end.saturating_sub(self.now().0)))
    }
}

impl Principal {
    /// Whether a handler that acts for `earlier` reveals nothing that this identity may not read.
    fn allows_as_much_as(&self, earlier: &Self) -> bool {
        let Some(now) = self.verified_token().filter(|now| now.is_required) else { return true };
        let is_unchanged = earlier.verified_token().is_some_and(|earlier| {
            earlier.is_required && (earlier.token.roles, &earlier.token.queues) == (now.token.roles, &now.token.queues)
        });
        is_unchanged || self.is_administrator()
    }
}
