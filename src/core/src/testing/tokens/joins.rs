//! Join tokens, and the tokens of joined workers.

use raftq_types::{
    access::{Token, TokenPurpose},
    command::{JoinChange, TokenEdit, TokenSeed},
    limits::{TOKENS_MAX, WORKER_SILENCE_MS},
};

use super::*;
use crate::rows::keys;

const LIFETIME_MS: u64 = 1_000;

fn seed(id: &str) -> TokenSeed {
    TokenSeed { id: id.into(), digest: [id.as_bytes()[7]; 32], lifetime_ms: LIFETIME_MS }
}

fn is_done(replica: &mut TestReplica, change: JoinChange) -> bool {
    replica.advance(1);
    apply_command(replica, Command::Token(TokenChange::Join(Box::new(change)))) == CommandResponse::Done
}

fn with_join_tokens() -> TestReplica {
    let mut replica = replica();
    for (id, purpose) in [("nodesaaa", TokenPurpose::JoinNode { last_node: 0 }), ("workersa", TokenPurpose::JoinWorker)]
    {
        assert!(is_done(&mut replica, JoinChange::CreateJoinToken { token: seed(id), purpose }));
    }
    replica
}

fn reserve(by: &str, node: u64) -> JoinChange {
    JoinChange::ReserveNodeId { by: by.into(), node }
}

fn add(by: &str, id: &str) -> JoinChange {
    JoinChange::AddWorker { by: by.into(), token: seed(id), host: "w1".into(), ca_version: 1 }
}

fn renew(by: &str, id: &str) -> JoinChange {
    JoinChange::RenewWorker { by: by.into(), token: seed(id), ca_version: 2 }
}

fn worker_tokens(replica: &TestReplica) -> Vec<(&str, &Token)> {
    let tokens = replica.state.access().tokens.iter().filter(|(id, _)| id.starts_with("machine"));
    tokens.map(|(id, token)| (&**id, &**token)).collect()
}

#[test]
fn join_token_serves_only_its_purpose_until_it_expires() {
    let mut replica = with_join_tokens();
    assert!(is_done(&mut replica, add("workersa", "machinea")));
    assert!(is_done(&mut replica, add("workersa", "machinea")), "a repetition succeeds");
    assert!(is_done(&mut replica, reserve("nodesaaa", 2)));
    for misuse in [
        reserve("nodesaaa", 2),
        reserve("workersa", 3),
        reserve("machinea", 3),
        add("nodesaaa", "machineb"),
        add("machinea", "machineb"),
        renew("workersa", "machineb"),
        renew("nodesaaa", "machineb"),
    ] {
        assert!(!is_done(&mut replica, misuse.clone()), "{misuse:?}");
    }
    replica.advance(LIFETIME_MS);
    for late in [reserve("nodesaaa", 3), add("workersa", "machineb"), renew("machinea", "machineb")] {
        assert!(!is_done(&mut replica, late.clone()), "{late:?}");
    }
}

#[test]
fn renew_worker_token_keeps_its_restrictions_and_cannot_escape_revocation() {
    let mut replica = with_join_tokens();
    assert!(is_done(&mut replica, add("workersa", "machinea")));
    for (by, id) in [("machinea", "machineb"), ("machineb", "machinec"), ("machinec", "machined")] {
        assert!(is_done(&mut replica, renew(by, id)));
    }
    assert_eq!(worker_tokens(&replica).iter().map(|(id, _)| *id).collect::<Vec<_>>(), ["machinec", "machined"]);
    assert!(!is_done(&mut replica, add("workersa", "machinea")), "the deleted ID still names the worker's user");
    let expire = TokenChange::Expire { id: "machined".into(), at: raftq_types::ids::WallMs(0) };
    assert!(matches!(apply_command(&mut replica, Command::Token(expire)), CommandResponse::Refused(_)));

    let edit = Box::new(TokenEdit { queues: Some(vec!["build".into()]), ..TokenEdit::default() });
    apply_command(&mut replica, Command::Token(TokenChange::Edit { id: "machined".into(), edit }));
    for id in ["machinee", "machinef", "machineg"] {
        assert!(is_done(&mut replica, renew("machinec", id)));
    }
    assert_eq!(worker_tokens(&replica).len(), 3);
    for (_, token) in worker_tokens(&replica) {
        assert_eq!(&*token.user, "worker-machinea");
        assert_eq!(token.roles, Roles::from_roles([Role::Work]));
        assert!(token.reaches("build"));
        assert!(!token.reaches("prod"));
    }

    apply_command(&mut replica, Command::Token(TokenChange::Revoke { id: "machinec".into() }));
    assert!(worker_tokens(&replica).iter().all(|(_, token)| token.revoked_at.is_some()));
    assert!(!is_done(&mut replica, renew("machineg", "machineh")));
}

/// Joins a machine whose token outlasts the test.
fn join_for_long(replica: &mut TestReplica, id: &str, host: &str) {
    let token = TokenSeed { lifetime_ms: 100 * WORKER_SILENCE_MS, ..seed(id) };
    assert!(is_done(replica, JoinChange::AddWorker { by: "workersa".into(), token, host: host.into(), ca_version: 1 }));
}

fn claim_for_long(replica: &mut TestReplica, token: &str) {
    submitted(apply_command(replica, submission("build")));
    let claim = Claim { lease_ms: Some(3_600_000), ..Claim::of(token, ClaimTarget::Queues(vec!["build".into()])) };
    by(replica, token, Command::Claim(claim));
}

fn registers(replica: &mut TestReplica, token: &str, name: &str) -> bool {
    let info = Json("{}".into());
    let put = WorkerChange::Put { id: name.into(), info, ttl_ms: 10 * WORKER_SILENCE_MS, resources: None };
    by(replica, token, Command::Worker(put)) == CommandResponse::Done
}

#[test]
fn register_after_rejoin_takes_only_the_name_of_a_stopped_worker_of_that_host() {
    let mut replica = with_join_tokens();
    for (id, host) in [("machinea", "w1"), ("machineb", "w1"), ("machinec", "w2")] {
        join_for_long(&mut replica, id, host);
    }
    assert!(registers(&mut replica, "machinea", "w1"));
    assert!(!registers(&mut replica, "machineb", "w1"));

    replica.advance(15_000);
    assert!(!registers(&mut replica, "machinec", "w1"));
    assert!(registers(&mut replica, "machineb", "w1"));
    assert!(registers(&mut replica, "machinea", "another-name"), "a join locks nobody out");
}

#[test]
fn new_token_at_the_limit_evicts_only_departed_workers() {
    let mut replica = with_join_tokens();
    for id in ["machinea", "machineb", "machinec", "machined", "machinee"] {
        join_for_long(&mut replica, id, "w1");
    }
    assert!(registers(&mut replica, "machinea", "w1"));
    claim_for_long(&mut replica, "machined");

    let filler = Token::clone(&replica.state.access.tokens["nodesaaa"]);
    for number in replica.state.access.tokens.len()..TOKENS_MAX {
        let id: std::sync::Arc<str> = format!("{number:08}").into();
        replica.state.changes.put(keys::Token(id.clone()), Box::new(filler.clone()));
        replica.state.access.tokens.insert(id, filler.clone().into());
    }
    replica.store();
    assert!(!is_done(&mut replica, renew("machinec", "machinef")), "the others may be starting");

    replica.advance(WORKER_SILENCE_MS);
    claim_for_long(&mut replica, "machineb");
    assert!(replica.state.is_silent_holder("machined"));
    assert!(!replica.state.is_silent_holder("machineb"));
    assert!(is_done(&mut replica, renew("machinec", "machinef")));
    token(&mut replica, "operator", &[Role::Read], &[]);
    assert!(!is_done(&mut replica, renew("machinea", "machineg")), "no departed worker is left");
    let remaining: Vec<&str> = worker_tokens(&replica).iter().map(|(id, _)| *id).collect();
    assert_eq!(remaining, ["machinea", "machineb", "machinec", "machinef"]);
}

#[test]
fn renew_of_a_join_token_is_rejected() {
    let mut replica = replica();
    let create = JoinChange::CreateJoinToken { token: seed("workersa"), purpose: TokenPurpose::JoinWorker };
    assert!(is_done(&mut replica, create));
    let renewal =
        raftq_types::command::Renewal { id: "bbbbbbbb".into(), digest: [1; 32], expires_at: None, overlap_ms: 0 };

    let renew = TokenChange::Renew { id: "workersa".into(), renewal: Box::new(renewal) };

    assert!(matches!(apply_command(&mut replica, Command::Token(renew)), CommandResponse::Refused(_)));
}
