//! Tests for a user with several tokens, and for tokens whose permissions change while in use.

use raftq_types::{
    access::matches_queue_pattern,
    command::{Notification, TokenEdit},
    job::{FailureRule, RunPolicy},
    limits::ATTEMPTS_KEPT,
};

use super::*;
use crate::{
    rows::{Row, RowKey},
    state::State,
};

/// Creates a token for the user `ann`.
fn token_of_ann(bench: &mut TestReplica, id: &str, roles: &[Role], queues: &[&str]) {
    token_of(bench, "ann", id, roles, queues);
}

/// Creates a token for `user`. The gateway's token can act on behalf of other users.
fn token_of(bench: &mut TestReplica, user: &str, id: &str, roles: &[Role], queues: &[&str]) {
    let token = NewToken {
        name: id.into(),
        user: user.into(),
        roles: Roles::from_roles(roles.iter().copied()),
        queues: queues.iter().map(|queue| (*queue).into()).collect(),
        speaks_for_others: user == "gateway",
        run_as: None,
        digest: [7; 32],
        expires_at: None,
    };
    let create = TokenChange::Create { id: id.into(), token: Box::new(token) };
    assert_eq!(apply_command(bench, Command::Token(create)), CommandResponse::Done);
}

/// Sends a command as `ann` with the given token, and returns the response.
fn by_ann(bench: &mut TestReplica, id: &str, key: Option<IdempotencyKey>, command: Command) -> CommandResponse {
    bench.apply("ann", key, Command::As(id.into(), Box::new(command))).answers.remove(0)
}

fn revoke(bench: &mut TestReplica, id: &str) {
    assert_eq!(apply_command(bench, Command::Token(TokenChange::Revoke { id: id.into() })), CommandResponse::Done);
}

#[test]
fn tokens_of_one_user_share_jobs_leases_and_keys() {
    let mut bench = bench();
    token_of_ann(&mut bench, "aaaaaaaa", &[Role::Submit, Role::Work], &[]);
    token_of_ann(&mut bench, "bbbbbbbb", &[Role::Submit, Role::Work], &["build"]);
    let key = || Some(IdempotencyKey { name: "k".into(), number: 1, digest: 1 });
    let first = by_ann(&mut bench, "aaaaaaaa", key(), submission("build"));
    assert_eq!(by_ann(&mut bench, "bbbbbbbb", key(), submission("build")), first);
    let job = submitted(first);
    let held = claim(&mut bench, "aaaaaaaa", "build").expect("in reach").expect("a job");
    assert_eq!(held.0, job);
    assert_eq!(touch(&mut bench, "bbbbbbbb", held), Ok(()));

    let next = submitted(by_ann(&mut bench, "aaaaaaaa", None, submission("build")));
    let far = submitted(by_ann(&mut bench, "aaaaaaaa", None, submission("prod")));
    assert_eq!(cancel(&mut bench, "bbbbbbbb", next), Ok(()));
    assert_eq!(
        cancel(&mut bench, "bbbbbbbb", far),
        Err(Refusal::NotFound { id: far }),
        "her own, but out of its reach"
    );
}

#[test]
fn worker_loses_jobs_when_queue_leaves_token_scope() {
    let mut bench = bench();
    token(&mut bench, "wwwwwwww", &[Role::Work], &["build"]);
    apply_command(&mut bench, submission("build"));
    let held = claim(&mut bench, "wwwwwwww", "build").expect("in reach").expect("a job");
    for (queue, answer) in [("test", Err(Refusal::NotFound { id: held.0 })), ("build", Ok(()))] {
        let edit = TokenEdit { queues: Some(vec![queue.into()]), ..TokenEdit::default() };
        let edit = TokenChange::Edit { id: "wwwwwwww".into(), edit: Box::new(edit) };
        assert_eq!(apply_command(&mut bench, Command::Token(edit)), CommandResponse::Done);
        assert_eq!(touch(&mut bench, "wwwwwwww", held), answer, "{queue}");
    }
}

/// Finishes a job that `ann` submitted with a child in `queue`, and returns the outcome.
fn child(bench: &mut TestReplica, queue: &str) -> Result<(), Refusal> {
    let held = claim(bench, "wwwwwwww", "build").expect("in reach").expect("a job");
    let CommandResponse::Leases { mut results, .. } = finish_with(bench, Some("wwwwwwww"), held, queue) else {
        panic!("it is judged")
    };
    results.remove(0).map(drop)
}

#[test]
fn child_jobs_use_scope_of_valid_user_token() {
    let mut bench = bench();
    token(&mut bench, "wwwwwwww", &[Role::Work], &[]);
    token_of_ann(&mut bench, "aaaaaaaa", &[Role::Submit], &[]);
    token_of_ann(&mut bench, "bbbbbbbb", &[Role::Submit], &["test"]);
    for _ in 0..5 {
        submitted(by_ann(&mut bench, "aaaaaaaa", None, submission("build")));
    }
    assert_eq!(child(&mut bench, "prod"), Ok(()));
    revoke(&mut bench, "aaaaaaaa");
    assert!(matches!(child(&mut bench, "prod"), Err(Refusal::Field { .. })));
    assert_eq!(child(&mut bench, "test"), Ok(()));
    revoke(&mut bench, "bbbbbbbb");
    assert!(matches!(child(&mut bench, "test"), Err(Refusal::Field { .. })), "none of her tokens is valid");
    for id in ["aaaaaaaa", "bbbbbbbb"] {
        assert_eq!(
            apply_command(&mut bench, Command::Token(TokenChange::Forget { id: id.into() })),
            CommandResponse::Done
        );
    }
    assert_eq!(child(&mut bench, "prod"), Ok(()), "nothing is known of her any more");
}

#[test]
fn child_jobs_of_tokenless_users_use_gateway_scope() {
    let mut bench = bench();
    token(&mut bench, "wwwwwwww", &[Role::Work], &[]);
    token_of(&mut bench, "gateway", "gggggggg", &[Role::Submit], &["build", "test"]);
    for _ in 0..2 {
        submitted(by_ann(&mut bench, "gggggggg", None, submission("build")));
    }
    assert!(matches!(child(&mut bench, "prod"), Err(Refusal::Field { .. })));
    assert_eq!(child(&mut bench, "test"), Ok(()));
}

/// Makes a job fail permanently.
fn fail(bench: &mut TestReplica, job: JobId) {
    let claim = Claim { start: true, ..Claim::of("w", ClaimTarget::Ids(vec![job])) };
    let CommandResponse::Claimed(claimed) = apply_command(bench, Command::Claim(claim)) else {
        panic!("it is claimed")
    };
    let lease = claimed[0].as_ref().expect("nobody holds it").lease;
    let fail_reason = "odd".into();
    let report = Box::default();
    let action = LeaseAction::Failure { fail_reason, retryable: Some(false), delay_ms: None, report };
    apply_command(bench, Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None });
}

#[test]
fn failure_hook_is_limited_to_submitter_scope() {
    let mut bench = bench();
    token(&mut bench, "aaaaaaaa", &[Role::Submit], &["build"]);
    for (queue, is_run) in [("default", false), ("build", true)] {
        let policy = RunPolicy { on_failure: FailureRule::BuryAndRun("x".into()), ..RunPolicy::for_ops(1) };
        let failed = submitted(by(&mut bench, "aaaaaaaa", submission_of(Spec { policy, ..spec("build") })));
        fail(&mut bench, failed);
        let notice = *bench.state.notices().keys().next().expect("it is to be told");
        let job = Spec { submitted_by: Some("aaaaaaaa".into()), ..spec(queue) };
        apply_command(&mut bench, Command::Tell(vec![Notification { notice, job: Some(job.into()) }]));
        assert!(bench.state.notices().is_empty());
        assert_eq!(bench.state.counters().last_job > failed, is_run, "{queue}");
    }
}

#[test]
fn pattern_matches_prefix_and_name_matches_exactly() {
    for (reach, queue, is_covered) in [
        ("build", "build", true),
        ("build", "build-2", false),
        ("build", "Build", false),
        ("build-*", "build-2", true),
        ("build-*", "build", false),
        ("build-*", "rebuild-2", false),
        ("*", "anything", true),
    ] {
        assert_eq!(matches_queue_pattern(reach, queue), is_covered, "{reach} {queue}");
    }
    // A `*` is a wildcard only as the last character, and queue names cannot contain it.
    let mut bench = bench();
    token(&mut bench, "aaaaaaaa", &[Role::Read], &["*"]);
    for queue in ["b*d", "**", "*-build"] {
        let edit = TokenEdit { queues: Some(vec![queue.into()]), ..TokenEdit::default() };
        let edit = TokenChange::Edit { id: "aaaaaaaa".into(), edit: Box::new(edit) };
        let refused = apply_command(&mut bench, Command::Token(edit));
        assert!(
            matches!(&refused, CommandResponse::Refused(Refusal::Field { field, .. }) if &**field == "queues"),
            "{queue}"
        );
    }
}

/// Claims and releases a job `count` times. Returns the rows that record which user held each lease.
fn release_often(bench: &mut TestReplica, job: JobId, count: usize) -> Vec<(RowKey, Row)> {
    let mut held = Vec::new();
    for worker in ["wwwwwwww", "vvvvvvvv"].into_iter().cycle().take(count) {
        let (_, lease) = claim(bench, worker, "build").expect("in reach").expect("a job");
        let action = LeaseAction::Release { delay_ms: 0, reason: None };
        by(bench, worker, Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None });
        held.push((RowKey::WasHeldBy(job, lease.0), Row::User(worker.into())));
    }
    held
}

fn stored_holders(bench: &TestReplica) -> Vec<(RowKey, Row)> {
    let rows = bench.rows.rows.iter().filter(|(key, _)| matches!(key, RowKey::WasHeldBy(..)));
    rows.map(|(key, row)| (key.clone(), row.clone())).collect()
}

/// Output can arrive after the lease has terminated, but only from the user who held the lease.
#[test]
fn finished_lease_retains_user_as_long_as_its_attempt() {
    const FORGOTTEN: usize = 3;
    let clocks = EntryClocks { cluster: ClusterMs(0), wall: WallMs(1_000_000) };
    for level in [FeatureLevel(7), FeatureLevel(8)] {
        let mut bench = TestReplica::at_level(level, clocks, LeaderTerm { term: 1, node: 1, incarnation: 1 });
        assert_eq!(apply_command(&mut bench, Command::AuthMode(AuthMode::Require)), CommandResponse::Done);
        for worker in ["wwwwwwww", "vvvvvvvv"] {
            token(&mut bench, worker, &[Role::Work], &[]);
        }
        let job = submitted(apply_command(&mut bench, submission("build")));
        let mut held = release_often(&mut bench, job, ATTEMPTS_KEPT as usize + FORGOTTEN);
        held.drain(..FORGOTTEN);
        assert!(held.iter().all(|(key, _)| !State::loads(key)), "there are as many as attempts");
        assert_eq!(stored_holders(&bench), if level < FeatureLevel(8) { Vec::new() } else { held });
        apply_command(&mut bench, Command::Cancel { ids: vec![job], how: CancelHow::Waiting, reason: None });
        apply_command(&mut bench, Command::Delete { ids: vec![job] });
        assert!(bench.state.job(job).is_none() && stored_holders(&bench).is_empty());
    }
}
