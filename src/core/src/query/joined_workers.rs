//! Tells the joined workers that are running from those that have departed.

use std::collections::BTreeSet;

use raftq_types::{
    access::{Token, TokenId, TokenPurpose},
    ids::WallMs,
    limits::WORKER_SILENCE_MS,
};

use super::holders::presumed_alive_until;
use crate::state::State;

impl State {
    /// Returns the tokens of the joined workers that are not registered, and have not just received a token or
    /// renewed a lease.
    pub fn departed_worker_tokens(&self, now: WallMs) -> impl Iterator<Item = (&TokenId, &Token)> {
        let tokens = self.access.tokens.iter().map(|(id, token)| (id, &**token));
        let tokens = tokens.filter(|(_, token)| matches!(token.purpose, TokenPurpose::Worker { .. }));

        let recent = tokens.clone().filter(|(_, token)| now.0.saturating_sub(token.created_at.0) < WORKER_SILENCE_MS);
        let mut live_users: BTreeSet<&str> = recent.map(|(_, token)| &*token.user).collect();
        live_users.extend(self.workers.all().keys().filter_map(|name| self.workers.owner(name)));

        let cluster_now = self.position().clocks.cluster;
        for (id, user) in &self.access.holders {
            if self.live.get(id).and_then(|job| presumed_alive_until(job)) > Some(cluster_now) {
                live_users.insert(user);
            }
        }

        tokens.filter(move |(_, token)| !live_users.contains(&*token.user))
    }
}
