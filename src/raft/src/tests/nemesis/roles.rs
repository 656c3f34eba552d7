//! Client tokens, one per role. Clients usually present a token that allows their request, and occasionally one that
//! does not.

use std::sync::atomic::Ordering;

use raftq_types::{
    access::{AuthMode, Role, Roles},
    command::{NewToken, TokenChange},
    refusal::Refusal,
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

async fn is_done(shared: &SharedState, step: &Command) -> bool {
    // Versions before level 4 have no route for tokens, but a node that only simulates an old version would create
    // them.
    let makes_tokens = |node: &Node| node.has_taken_over() && node.feature_level() >= FeatureLevel(4);
    let Some(leader) = shared.nodes().into_iter().find(makes_tokens) else { return false };
    let asked = leader.propose(request(step.clone()), Instant::now() + TICK * 10).await;
    // A conflict means that an earlier attempt created the token.
    asked.is_ok_and(|committed| {
        matches!(committed.answer, CommandResponse::Done | CommandResponse::Refused(Refusal::Conflict { .. }))
    })
}

fn create(role: Role) -> Command {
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
    Command::Token(TokenChange::Create { id: id(role).into(), token: Box::new(token) })
}
