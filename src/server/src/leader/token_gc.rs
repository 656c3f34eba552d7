//! Removes expired and revoked tokens once there are many. Otherwise, creating a token for each build would eventually
//! reach the limit, and no token could be created or renewed.
//!
//! A user's jobs are authorized against that user's tokens, even if the tokens are no longer valid
//! ([`raftq_types::access`]). A user's last tokens are therefore retained while the user has live jobs or schedules. A
//! gateway's last tokens are always retained, because they apply to users without tokens. So is the token that
//! defined a schedule, because the credentials of its runs derive from that token.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use raftq_core::{
    State,
    query::jobs::LiveJobFilter,
    rows::{RowKey, RowReader, TypedRows, keys},
};
use raftq_types::{
    access::{Token, TokenId, TokenValidity},
    command::{Command, TokenChange},
    ids::{JobId, WallMs},
    limits::TOKENS_MAX,
};
use tokio::sync::watch;

use super::{queue_handle::QueueHandle, term::run_in_each_term};

const GC_INTERVAL: Duration = Duration::from_secs(5);
/// Above this number of tokens, invalid tokens are removed, starting with the earliest expiry or revocation.
const GC_THRESHOLD: usize = TOKENS_MAX / 2;
/// The number of jobs to read per batch. No entry is applied while a batch is being read.
const CHUNK: usize = 200;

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
    if queue.is_wall_clock_skewed() || queue.with_state(|state, _| state.access().tokens.len()) <= GC_THRESHOLD {
        return;
    }
    let busy = active_users(queue).await;
    let ended = queue.with_state(|state, rows| removable_tokens(state, rows, &busy));
    if !ended.is_empty() {
        tracing::info!(count = ended.len(), "tokens that have ended are removed");
    }
    for id in ended {
        // If the proposal fails, the next pass retries it.
        queue.propose(Command::Token(TokenChange::Forget { id })).await;
    }
}

/// Returns the users who have live jobs or schedules.
async fn active_users<Q: QueueHandle>(queue: &Q) -> BTreeSet<Box<str>> {
    let mut users: BTreeSet<Box<str>> = queue
        .with_state(|state, _| state.schedules().all().values().map(|schedule| schedule.created_by.clone()).collect());
    let mut after = JobId(0);
    loop {
        let last = queue.with_state(|state, rows| {
            let ids = state.ids(LiveJobFilter { queue: None, status: None }, after, CHUNK);
            users.extend(ids.iter().filter_map(|id| submitter(rows, *id)));
            ids.last().copied()
        });
        let Some(last) = last else { return users };
        after = last;
        tokio::task::yield_now().await;
    }
}

fn submitter(rows: &dyn RowReader, id: JobId) -> Option<Box<str>> {
    let (spec, _) = rows.get(&RowKey::Spec(id))?.into_spec()?;
    spec.submitted_by.clone()
}

/// Returns the expired or revoked tokens to remove, oldest first.
fn removable_tokens(state: &State, rows: &dyn RowReader, busy: &BTreeSet<Box<str>>) -> Vec<TokenId> {
    let tokens = &state.access().tokens;
    let now = state.position().clocks.wall;
    let end = |token: &Token| token.revoked_at.or(token.expires_at).unwrap_or(WallMs(u64::MAX));

    // Find the token that expires last for each user and scope. Revoked tokens have no scope.
    let mut last = BTreeMap::new();
    for (id, token) in tokens {
        let scope = token.revoked_at.is_none().then_some((token.roles.0, &token.queues, &token.run_as));
        let end = (end(token), id);
        last.entry((&token.user, token.speaks_for_others, scope))
            .and_modify(|last| *last = end.max(*last))
            .or_insert(end);
    }
    let last: BTreeSet<&TokenId> = last.into_values().map(|(_, id)| id).collect();

    let schedules = state.schedules().all().keys().filter_map(|name| rows.read(keys::ScheduleSpec(name.clone())));
    let of_schedules: BTreeSet<TokenId> = schedules.filter_map(|spec| spec.token.clone()).collect();

    let invalid =
        tokens.iter().filter(|(id, token)| token.state_at(now) != TokenValidity::Valid && !of_schedules.contains(*id));
    let is_needed = |token: &Token| token.speaks_for_others || busy.contains(&*token.user);
    let removable = invalid.filter(|(id, token)| !last.contains(id) || !is_needed(token));
    let mut removable: Vec<_> = removable.map(|(id, token)| (end(token), Arc::clone(id))).collect();
    removable.sort_unstable();
    removable.into_iter().take(tokens.len().saturating_sub(GC_THRESHOLD)).map(|(_, id)| id).collect()
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        access::{Role, Roles},
        command::NewToken,
        job::{Json, OpSpec, Payload, Spec},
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
            speaks_for_others: user == "gateway",
            run_as: None,
            digest: [7; 32],
            expires_at: expires_at.map(WallMs),
        };
        queue.apply(Command::Token(TokenChange::Create { id: id(number), token: Box::new(token) }));
    }

    #[tokio::test]
    async fn expired_tokens_are_removed_unless_user_is_active() {
        let queue = LeaderHarness::new();
        queue.set_leader(true);
        make(&queue, 0, "idle", Some(1));
        make(&queue, 1, "busy", Some(2));
        make(&queue, 2, "busy", Some(3));
        make(&queue, 3, "gateway", Some(1));

        let op = OpSpec::new("sleep", Payload::Args(Json("{\"seconds\":1}".into())));
        let spec = Spec { submitted_by: Some("busy".into()), ..Spec::of_ops(vec![op]) };
        queue.apply(Command::Submit { jobs: vec![Ok(Arc::new(spec))], atomic: false });
        let exists = |number| queue.with_state(|state, _| state.access().tokens.contains_key(&id(number)));

        (4..=GC_THRESHOLD).for_each(|number| make(&queue, number, "valid", None));
        remove_stale_tokens(&queue).await;
        assert!(!exists(0), "there is one too many, and it ended first");
        assert!(exists(1));
        assert!(exists(2));

        (GC_THRESHOLD + 1..GC_THRESHOLD + 4).for_each(|number| make(&queue, number, "valid", None));
        remove_stale_tokens(&queue).await;
        assert!(!exists(1));
        assert!(exists(2), "the last one says what the jobs of its user may do");
        assert!(exists(3), "it says the same for people without tokens");
        assert!(exists(4), "valid tokens stay");
        assert!(exists(GC_THRESHOLD + 3), "valid tokens stay");

        for number in [2, 4] {
            queue.apply(Command::Token(TokenChange::Revoke { id: id(number) }));
        }
        remove_stale_tokens(&queue).await;
        assert!(!exists(4), "a token that is revoked after each build makes room too");
        assert!(exists(2), "without any token nothing would limit the jobs of its user");
    }
}
