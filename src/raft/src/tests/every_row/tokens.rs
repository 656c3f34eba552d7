//! The rows of tokens, and of the leases that they hold.

use raftq_types::{
    access::{AuthMode, Role, Roles},
    command::{NewToken, Renewal, TokenChange, TokenEdit},
};

use super::*;

/// Creates a join token and two others. One is renewed and revoked, and the other has held a job and holds it again.
pub async fn tokens(leader: &Node) {
    let token = NewToken {
        name: "n".into(),
        user: "u".into(),
        roles: Roles::from_roles([Role::Admin]),
        queues: vec!["*".into()],
        speaks_for_others: true,
        run_as: Some("nobody".into()),
        digest: [1; 32],
        expires_at: Some(WallMs(u64::MAX >> 11)),
    };
    let make = |id: &str| Command::Token(TokenChange::Create { id: id.into(), token: Box::new(token.clone()) });
    let renew = |id: &str, new: &str| {
        let renewal = Renewal { id: new.into(), digest: [3; 32], expires_at: None, overlap_ms: 0 };
        Command::Token(TokenChange::Renew { id: id.into(), renewal: Box::new(renewal) })
    };

    let job =
        propose_ok(leader, Command::Submit { jobs: vec![Ok(spec(|spec| spec.policy.retries = 1))], atomic: false })
            .await;
    let CommandResponse::Submitted(submitted) = job else { panic!("{job:?}") };
    let job = submitted[0].as_ref().expect("the job is accepted").id;

    for command in [
        make("aaaaaaaa"),
        make("bbbbbbbb"),
        Command::Token(TokenChange::Edit {
            id: "aaaaaaaa".into(),
            edit: Box::new(TokenEdit { tenant: Some(Some("t".into())), run_as: Some(None), ..TokenEdit::default() }),
        }),
        renew("aaaaaaaa", "dddddddd"),
        renew("aaaaaaaa", "eeeeeeee"),
        Command::Token(TokenChange::Revoke { id: "eeeeeeee".into() }),
        Command::Token(TokenChange::Forget { id: "aaaaaaaa".into() }),
        Command::Token(TokenChange::Join(Box::new(raftq_types::command::JoinChange::CreateJoinToken {
            token: raftq_types::command::TokenSeed { id: "cccccccc".into(), digest: [2; 32], lifetime_ms: 60_000 },
            purpose: raftq_types::access::TokenPurpose::JoinNode { last_node: 4 },
        }))),
        Command::AuthMode(AuthMode::Require),
    ] {
        propose_ok(leader, command).await;
    }

    let with_token = |command| Command::As("bbbbbbbb".into(), Box::new(command));
    let claim = || Command::Claim(Claim { pid: 1, start: true, ..Claim::of("w", ClaimTarget::Ids(vec![job])) });
    let CommandResponse::Claimed(claimed) = propose_ok(leader, with_token(claim())).await else {
        panic!("expected grants")
    };
    let lease = claimed[0].as_ref().unwrap().lease;
    let fail_reason = "lost_contact".into();
    let retryable = Some(true);
    let delay_ms = Some(0);
    let action = LeaseAction::Failure { fail_reason, retryable, delay_ms, report: report() };
    propose_ok(leader, with_token(Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None }))
        .await;
    propose_ok(leader, with_token(claim())).await;
}
