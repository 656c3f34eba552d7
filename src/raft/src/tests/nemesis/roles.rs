//! Client tokens, one per role. Clients usually present a token that allows their request, and occasionally one that
//! does not.

use std::sync::atomic::Ordering;

use raftq_types::{
    access::{AuthMode, Role, Roles},
    command::{NewToken, TokenChange},
    refusal::{Refusal, StateCause},
};

use super::{super::*, TICK, client::SharedState};

/// The roles that allow a client command, according to docs/operations/tokens.md.
pub fn allowed_roles(command: &Command) -> &'static [Role] {
    match command {
        Command::Claim(_) | Command::Leases { .. } => &[Role::Work, Role::Admin],
        Command::Drain { .. } => &[Role::Admin],
        _ => &[Role::Submit, Role::Operate, Role::Admin],
    }
}

/// Wraps the command as if it were sent with this role's token.
pub fn with_role_token(role: Role, command: Command) -> Command {
    Command::As(id(role).into(), Box::new(command))
}

fn id(role: Role) -> String {
    format!("tokenaa{}", char::from(b'a' + role as u8))
}

/// Creates the tokens and enables authentication, once all members support tokens.
pub async fn create_tokens(shared: SharedState) {
    for step in Role::ALL.map(|role| create(&id(role), role)).into_iter().chain([Command::AuthMode(AuthMode::Require)])
    {
        while applied_at(&shared, &step).await.is_none() {
            if shared.is_over.load(Ordering::SeqCst) {
                return;
            }
            tokio::time::sleep(TICK).await;
        }
    }
    shared.has_tokens.store(true, Ordering::SeqCst);
}

/// Creates a token that no client uses, and revokes it. Returns the index of the revocation.
pub async fn revoke_new_token(shared: &SharedState) -> Option<u64> {
    let id: String = (0..8).map(|_| rand::random_range('a'..='z')).collect();
    applied_at(shared, &create(&id, Role::Read)).await?;
    applied_at(shared, &Command::Token(TokenChange::Revoke { id: id.into() })).await
}

/// Proposes a command once, and returns its index if it took effect.
async fn applied_at(shared: &SharedState, step: &Command) -> Option<u64> {
    let leader = shared.nodes().into_iter().find(Node::has_taken_over)?;
    let committed = leader.propose(request(step.clone()), Instant::now() + TICK * 10).await.ok()?;
    // A conflict means that an earlier attempt created the token.
    let is_done = matches!(
        committed.answer,
        CommandResponse::Done
            | CommandResponse::Refused(Refusal::Conflict { .. } | Refusal::State(StateCause::TokenExists { .. }))
    );
    is_done.then_some(committed.index)
}

fn create(id: &str, role: Role) -> Command {
    let token = NewToken {
        name: role.name().into(),
        // All requests in this test belong to this user, with or without a token.
        user: "test".into(),
        roles: Roles::from_roles([role]),
        queues: Vec::new(),
        speaks_for_others: false,
        run_as: None,
        digest: [0; 32],
        expires_at: None,
    };
    Command::Token(TokenChange::Create { id: id.into(), token: Box::new(token) })
}
