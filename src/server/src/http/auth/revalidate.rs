//! Checks whether a request still has the permissions with which it was admitted. Streams and long polls check this
//! while they run.

use std::time::Duration;

use raftq_types::{
    access::{AuthMode, Validity},
    ids::WallMs,
};

use super::{Door, Known, Who};

/// A token's expiry is rechecked at this interval, in case the clock was adjusted.
const LOOK_AGAIN: Duration = Duration::from_secs(60);

impl Door {
    /// Completes once the request would be authorized differently: the token requirement was enabled or disabled, or
    /// the token has expired, was revoked or has different permissions. The client then retries and is authorized
    /// again.
    pub async fn until_over(&self, who: &Who) {
        let mut changes = self.changes();
        while self.stands(who) {
            let end = async {
                match who.known().filter(|known| known.is_required).and_then(|known| self.time_left(known)) {
                    Some(left) => tokio::time::sleep(left.min(LOOK_AGAIN)).await,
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
    pub fn stands(&self, who: &Who) -> bool {
        let access = self.access();
        let is_required = access.mode == AuthMode::Require;
        match who {
            Who::Administrator => true,
            Who::Anybody => !is_required,
            Who::Token(known) if !is_required => !known.is_required,
            Who::Token(known) => access.tokens.get(&known.id).is_some_and(|token| {
                let is_same = (token.roles, &token.queues) == (known.token.roles, &known.token.queues);
                known.is_required && is_same && token.state_at(self.now()) == Validity::Valid
            }),
        }
    }

    fn time_left(&self, known: &Known) -> Option<Duration> {
        let WallMs(end) = self.access().tokens.get(&known.id)?.expires_at?;
        Some(Duration::from_millis(end.saturating_sub(self.now().0)))
    }
}
