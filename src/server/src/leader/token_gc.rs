//! Removes expired and revoked tokens once there are many. Otherwise, creating a token for each build would eventually
//! reach the limit, and no token could be created or renewed.

use std::time::Duration;

use raftq_core::State;
use raftq_types::{
    access::{TokenId, TokenValidity},
    command::{Command, TokenChange},
    limits::TOKENS_MAX,
};
use tokio::sync::watch;

use super::{queue_handle::QueueHandle, term::run_in_each_term};

const GC_INTERVAL: Duration = Duration::from_secs(5);
/// Above this number of tokens, invalid tokens are removed, starting with the earliest expiry or revocation.
const GC_THRESHOLD: usize = TOKENS_MAX / 2;

/// Removes old tokens in every leader term of this node. Returns when the duties stop.
pub async fn run<Q: QueueHandle>(queue: Q, leader_term: watch::Receiver<Option<raftq_types::job::LeaderTerm>>) {
    run_in_each_term(&leader_term, || run_token_gc(&queue)).await;
}

async fn run_token_gc<Q: QueueHandle>(queue: &Q) {
    loop {
        tokio::time::sleep(GC_INTERVAL).await;
        remove_stale_tokens(queue).await;
    }
}

async fn remove_stale_tokens<Q: QueueHandle>(queue: &Q) {
    // A wrong clock could make tokens that are still needed appear expired.
    if queue.is_wall_clock_untrusted() {
        return;
    }
    let ended = queue.with_state(|state, _| removable_tokens(state));
    if !ended.is_empty() {
        tracing::info!(count = ended.len(), "tokens that have ended are removed");
    }
    for id in ended {
        // If the proposal fails, the next pass retries it.
        queue.propose(Command::Token(TokenChange::Forget { id })).await;
    }
}

/// Returns the expired or revoked tokens to remove, oldest first.
fn removable_tokens(state: &State) -> Vec<TokenId> {
    let tokens = &state.access().tokens;
    // At older levels, a removal changes the rights of the user's jobs.
    if tokens.len() <= GC_THRESHOLD || !state.rules().jobs_store_grants {
        return Vec::new();
    }

    let now = state.position().clocks.wall;
    let invalid = tokens.iter().filter(|(_, token)| token.state_at(now) != TokenValidity::Valid);
    let mut removable: Vec<_> = invalid.map(|(id, token)| (token.revoked_at.or(token.expires_at), id)).collect();
    removable.sort_unstable();
    removable.into_iter().take(tokens.len() - GC_THRESHOLD).map(|(_, id)| id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        access::{Role, Roles},
        command::NewToken,
        ids::WallMs,
    };

    use super::*;
    use crate::leader::tests::harness::LeaderHarness;

    fn id(number: usize) -> TokenId {
        let digit = |place: u32| char::from(b'a' + u8::try_from(number / 20_usize.pow(place) % 20).expect("below 20"));
        (0..8).map(digit).collect::<String>().into()
    }

    fn make(queue: &LeaderHarness, number: usize, user: &str, expires_at: Option<u64>) {
        let token = NewToken {
            name: user.into(),
            user: user.into(),
            roles: Roles::from_roles([Role::Submit]),
            queues: Vec::new(),
            speaks_for_others: false,
            run_as: None,
            digest: [7; 32],
            expires_at: expires_at.map(WallMs),
        };
        queue.apply(Command::Token(TokenChange::Create { id: id(number), token: Box::new(token) }));
    }

    #[tokio::test]
    async fn remove_beyond_threshold_takes_the_tokens_that_ended_first() {
        let queue = LeaderHarness::new();
        queue.set_leader(true);
        make(&queue, 0, "ci", Some(2));
        make(&queue, 1, "ci", Some(1));
        (2..=GC_THRESHOLD).for_each(|number| make(&queue, number, "ci", None));
        let listed =
            || [0, 1, 2, 3].map(|number| queue.with_state(|state, _| state.access().tokens.contains_key(&id(number))));

        remove_stale_tokens(&queue).await;
        assert_eq!(listed(), [true, false, true, true]);

        (GC_THRESHOLD + 1..GC_THRESHOLD + 4).for_each(|number| make(&queue, number, "ci", None));
        queue.apply(Command::Token(TokenChange::Revoke { id: id(2) }));
        remove_stale_tokens(&queue).await;
        assert_eq!(listed(), [false, false, false, true]);
    }
}
