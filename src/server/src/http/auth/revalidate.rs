//! Checks whether a request still has the permissions with which it was admitted. Streams and long polls check this
//! while they run.

use std::time::Duration;

use raftq_types::{
    access::{AuthMode, TokenValidity},
    ids::WallMs,
};

use super::{Authenticator, Principal, VerifiedToken};

/// A token's expiry is rechecked at this interval, in case the clock was adjusted.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

impl Authenticator {
    /// Completes once the request would be authorized differently: the token requirement was enabled or disabled, or
    /// the token has expired, was revoked or has different permissions. The client then retries and is authorized
    /// again.
    pub async fn until_invalidated(&self, who: &Principal) {
        let mut changes = self.subscribe();
        while self.is_still_authorized(who) {
            let end = async {
                match who.verified_token().filter(|known| known.is_required).and_then(|known| self.time_left(known)) {
                    Some(left) => tokio::time::sleep(left.min(RECHECK_INTERVAL)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = end => {}
            }
        }
    }

    /// Returns whether the request would be admitted again with the same permissions.
    pub fn is_still_authorized(&self, who: &Principal) -> bool {
        let access = self.access();
        let is_required = access.mode == AuthMode::Require;
        match who {
            Principal::AdminSocket => true,
            Principal::Anonymous => !is_required,
            Principal::Token(known) if !is_required => !known.is_required,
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
