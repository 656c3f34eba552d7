//! The state of the joined workers, as their tokens show it.

use std::collections::{BTreeMap, BTreeSet};

use raftq_common::tls::{Keyring, Rotation};
use raftq_core::{AccessState, State};
use raftq_types::{
    access::{Token, TokenId, TokenPurpose, TokenValidity},
    ids::WallMs,
    limits::WORKER_SILENCE_MS,
};

/// The workers that could still connect but lack a CA, each as its token's ID and its host.
#[derive(Default)]
pub struct OutdatedWorkers {
    pub running: Vec<String>,
    pub departed: Vec<String>,
}

/// Whether this is a joined worker's token that should be replaced now. A renewal also records that the worker has
/// stored the CA that a rotation has prepared.
pub fn is_due(token: &Token, keyring: &Keyring, now: WallMs) -> bool {
    let TokenPurpose::Worker { ca_version } = token.purpose else { return false };
    let lacks_ca = matches!(keyring.rotation, Rotation::Prepared { .. }) && ca_version < keyring.version;
    let lifetime_ms = token.expires_at.map_or(u64::MAX, |end| end.0.saturating_sub(token.created_at.0));
    // The token may date from a time when lifetimes were shorter.
    let renew_after_ms = (keyring.renew_after_s() * 1_000).min(lifetime_ms / 3);
    lacks_ca || now.0 >= token.created_at.0.saturating_add(renew_after_ms)
}

/// Finds the workers that have not stored this version of the CA certificates.
pub fn without_ca(
    state: &State,
    version: u64,
    now: WallMs,
    last_used: impl Fn(&str) -> Option<WallMs>,
) -> OutdatedWorkers {
    let departed = departed_tokens(state, now);
    let is_behind =
        |token: &Token| matches!(token.purpose, TokenPurpose::Worker { ca_version } if ca_version < version);

    let mut outdated = OutdatedWorkers::default();
    for (id, token) in newest_tokens(state.access(), now).filter(|(_, token)| is_behind(token)) {
        // A worker that is restarting has no registration.
        let was_just_seen = last_used(id).is_some_and(|at| now.0.saturating_sub(at.0) < WORKER_SILENCE_MS);
        let list = if departed.contains(id) && !was_just_seen { &mut outdated.departed } else { &mut outdated.running };
        list.push(format!("{id} ({})", token.name));
    }
    outdated
}

pub fn departed_tokens(state: &State, now: WallMs) -> BTreeSet<&TokenId> {
    state.departed_worker_tokens(now).map(|(id, _)| id).collect()
}

/// Returns the newest valid token of each joined worker.
pub fn newest_tokens(access: &AccessState, now: WallMs) -> impl Iterator<Item = (&TokenId, &Token)> {
    let mut newest: BTreeMap<&str, (&TokenId, &Token)> = BTreeMap::new();
    for (id, token) in &access.tokens {
        if matches!(token.purpose, TokenPurpose::Worker { .. })
            && token.state_at(now) == TokenValidity::Valid
            && newest.get(&*token.user).is_none_or(|(_, known)| known.created_at < token.created_at)
        {
            newest.insert(&token.user, (id, token));
        }
    }
    newest.into_values()
}

#[cfg(test)]
mod tests {
    use raftq_types::command::{Command, JoinChange, TokenChange, TokenSeed};

    use super::*;
    use crate::views::testing::TestQueue;

    #[test]
    fn rotation_waits_only_for_workers_that_were_just_seen() {
        let mut queue = TestQueue::default();
        let seed = |id: &str| TokenSeed { id: id.into(), digest: [7; 32], lifetime_ms: 86_400_000 };
        for change in [
            JoinChange::CreateJoinToken { token: seed("workersa"), purpose: TokenPurpose::JoinWorker },
            JoinChange::AddWorker { by: "workersa".into(), token: seed("machinea"), host: "w1".into(), ca_version: 1 },
        ] {
            queue.apply(Command::Token(TokenChange::Join(Box::new(change))));
        }

        let joined = queue.state().position().clocks.wall;
        let later = WallMs(joined.0 + WORKER_SILENCE_MS);
        for (now, last_used, expected) in
            [(joined, None, (1, 0)), (later, Some(later), (1, 0)), (later, Some(joined), (0, 1))]
        {
            let outdated = without_ca(queue.state(), 2, now, |_| last_used);
            assert_eq!((outdated.running.len(), outdated.departed.len()), expected);
        }
    }
}
