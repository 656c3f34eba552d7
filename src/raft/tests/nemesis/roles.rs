//! Tokens of the clients, one for each role. Mostly they show one that may do what they ask, and now and then another.

use std::sync::atomic::Ordering;

use super::{super::*, TICK, client::Shared};
use crate::queue::{
    access::{AuthMode, Role, Roles},
    command::{NewToken, TokenChange},
    refusal::Refusal,
};

/// The roles that allow a command of the clients, as docs/security.md says it.
pub fn allowing(command: &Command) -> &'static [Role] {
    match command {
        Command::Claim(_) | Command::Leases { .. } => &[Role::Work, Role::Admin],
        Command::Drain { .. } => &[Role::Admin],
        _ => &[Role::Submit, Role::Operate, Role::Admin],
    }
}

/// The command as it comes with the token of this role.
pub fn signed(role: Role, command: Command) -> Command {
    Command::As(id(role).into(), Box::new(command))
}

fn id(role: Role) -> String {
    format!("tokenaa{}", char::from(b'a' + role as u8))
}

/// Makes the tokens and lets them count, once all members know what tokens are.
pub async fn hand_out(shared: Shared) {
    for step in Role::ALL.map(create).into_iter().chain([Command::AuthMode(AuthMode::Require)]) {
        while !is_done(&shared, &step).await {
            if shared.is_over.load(Ordering::SeqCst) {
                return;
            }
            tokio::time::sleep(TICK).await;
        }
    }
    shared.has_tokens.store(true, Ordering::SeqCst);
}

async fn is_done(shared: &Shared, step: &Command) -> bool {
    // Versions before level 4 have no route for tokens. A node that only plays one would make them.
    let makes_tokens = |node: &Node| node.has_taken_over() && node.feature_level() >= FeatureLevel(4);
    let Some(leader) = shared.nodes().into_iter().find(makes_tokens) else { return false };
    let asked = leader.propose(request(step.clone()), Instant::now() + TICK * 10).await;
    // A conflict: an attempt before this one has made the token.
    asked.is_ok_and(|committed| matches!(committed.answer, Answer::Done | Answer::Refused(Refusal::Conflict { .. })))
}

fn create(role: Role) -> Command {
    let token = NewToken {
        name: role.name().into(),
        // All requests here are of this user, with a token or without one.
        user: "test".into(),
        roles: Roles::of([role]),
        queues: Vec::new(),
        speaks_for_others: false,
        run_as: None,
        digest: [0; 32],
        expires_at: None,
    };
    Command::Token(TokenChange::Create { id: id(role).into(), token: Box::new(token) })
}
