//! Tests for a user with several tokens, and for tokens whose permissions change while in use.

use raftq_types::{
    access::matches_queue_pattern,
    command::{Notification, TokenEdit},
    job::{FailureRule, RunPolicy},
    limits::ATTEMPTS_KEPT,
    workflow::{NewStep, NewSteps, StepAction},
};

use super::*;
use crate::{
    rows::{Row, RowKey},
    state::State,
};

/// Creates a token for the user `ann`.
fn token_of_ann(replica: &mut TestReplica, id: &str, roles: &[Role], queues: &[&str]) {
    token_of(replica, "ann", id, roles, queues);
}

/// Creates a token for `user`. The gateway's token can act on behalf of other users.
fn token_of(replica: &mut TestReplica, user: &str, id: &str, roles: &[Role], queues: &[&str]) {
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
    assert_eq!(apply_command(replica, Command::Token(create)), CommandResponse::Done);
}

/// Sends a command as `ann` with the given token, and returns the response.
fn by_ann(replica: &mut TestReplica, id: &str, key: Option<IdempotencyKey>, command: Command) -> CommandResponse {
    let command = with_token(replica, id, command);
    replica.apply("ann", key, command).answers.remove(0)
}

fn revoke(replica: &mut TestReplica, id: &str) {
    assert_eq!(apply_command(replica, Command::Token(TokenChange::Revoke { id: id.into() })), CommandResponse::Done);
}

#[test]
fn tokens_of_one_user_share_jobs_leases_and_keys() {
    let mut replica = replica();
    token_of_ann(&mut replica, "aaaaaaaa", &[Role::Submit, Role::Work], &[]);
    token_of_ann(&mut replica, "bbbbbbbb", &[Role::Submit, Role::Work], &["build"]);
    let key = || Some(IdempotencyKey { name: "k".into(), number: 1, digest: 1 });
    let first = by_ann(&mut replica, "aaaaaaaa", key(), submission("build"));
    assert_eq!(by_ann(&mut replica, "bbbbbbbb", key(), submission("build")), first);
    let job = submitted(first);
    let grant = claim(&mut replica, "aaaaaaaa", "build").expect("the queue is in scope").unwrap();
    assert_eq!(grant.0, job);
    assert_eq!(touch(&mut replica, "bbbbbbbb", grant), Ok(()));

    let next = submitted(by_ann(&mut replica, "aaaaaaaa", None, submission("build")));
    let far = submitted(by_ann(&mut replica, "aaaaaaaa", None, submission("prod")));
    assert_eq!(cancel(&mut replica, "bbbbbbbb", next), Ok(()));
    assert_eq!(
        cancel(&mut replica, "bbbbbbbb", far),
        Err(Refusal::NotFound { id: far }),
        "her own, but out of its reach"
    );
}

#[test]
fn worker_loses_jobs_when_queue_leaves_token_scope() {
    let mut replica = replica();
    token(&mut replica, "wwwwwwww", &[Role::Work], &["build"]);
    apply_command(&mut replica, submission("build"));
    let grant = claim(&mut replica, "wwwwwwww", "build").expect("the queue is in scope").unwrap();

    for (queue, answer) in [("test", Err(Refusal::NotFound { id: grant.0 })), ("build", Ok(()))] {
        let edit = TokenEdit { queues: Some(vec![queue.into()]), ..TokenEdit::default() };
        let edit = TokenChange::Edit { id: "wwwwwwww".into(), edit: Box::new(edit) };
        assert_eq!(apply_command(&mut replica, Command::Token(edit)), CommandResponse::Done);
        assert_eq!(touch(&mut replica, "wwwwwwww", grant), answer, "{queue}");
    }
}

/// Finishes a job that `ann` submitted with a child in `queue`, and returns the outcome.
fn child(replica: &mut TestReplica, queue: &str) -> Result<(), Refusal> {
    let grant = claim(replica, "wwwwwwww", "build").expect("the queue is in scope").unwrap();
    let CommandResponse::Leases { mut results, .. } = finish_with(replica, Some("wwwwwwww"), grant, queue) else {
        panic!("it is judged")
    };
    results.remove(0).map(drop)
}

#[test]
fn child_jobs_of_a_gateways_user_have_its_scope() {
    let mut replica = replica();
    token(&mut replica, "wwwwwwww", &[Role::Work], &[]);
    token_of(&mut replica, "gateway", "gggggggg", &[Role::Submit], &["build", "test"]);
    for _ in 0..2 {
        submitted(by_ann(&mut replica, "gggggggg", None, submission("build")));
    }
    assert!(matches!(child(&mut replica, "prod"), Err(Refusal::Field { .. })));
    assert_eq!(child(&mut replica, "test"), Ok(()));
}

/// Makes a job fail permanently.
fn fail(replica: &mut TestReplica, job: JobId) {
    let claim = Claim { start: true, ..Claim::of("w", ClaimTarget::Ids(vec![job])) };
    let CommandResponse::Claimed(claimed) = apply_command(replica, Command::Claim(claim)) else {
        panic!("it is claimed")
    };
    let lease = claimed[0].as_ref().expect("nobody holds it").lease;
    let fail_reason = "odd".into();
    let report = Box::default();
    let action = LeaseAction::Failure { fail_reason, retryable: Some(false), delay_ms: None, report };
    apply_command(replica, Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None });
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
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Read], &["*"]);
    for queue in ["b*d", "**", "*-build"] {
        let edit = TokenEdit { queues: Some(vec![queue.into()]), ..TokenEdit::default() };
        let edit = TokenChange::Edit { id: "aaaaaaaa".into(), edit: Box::new(edit) };
        let refused = apply_command(&mut replica, Command::Token(edit));
        assert!(
            matches!(&refused, CommandResponse::Refused(Refusal::Field { field, .. }) if &**field == "queues"),
            "{queue}"
        );
    }
}

/// Claims and releases a job `count` times. Returns the rows that record which user held each lease.
fn release_often(replica: &mut TestReplica, job: JobId, count: usize) -> Vec<(RowKey, Row)> {
    let mut leases = Vec::new();
    for worker in ["wwwwwwww", "vvvvvvvv"].into_iter().cycle().take(count) {
        let (_, lease) = claim(replica, worker, "build").expect("the queue is in scope").unwrap();
        let action = LeaseAction::Release { delay_ms: 0, reason: None };
        by(replica, worker, Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None });
        leases.push((RowKey::WasHeldBy(job, lease.0), Row::User(worker.into())));
    }
    leases
}

fn stored_holders(replica: &TestReplica) -> Vec<(RowKey, Row)> {
    let rows = replica.rows.rows.iter().filter(|(key, _)| matches!(key, RowKey::WasHeldBy(..)));
    rows.map(|(key, row)| (key.clone(), row.clone())).collect()
}

/// Output can arrive after the lease has terminated, but only from the user who held the lease.
#[test]
fn finished_lease_retains_user_as_long_as_its_attempt() {
    const FORGOTTEN: usize = 3;
    let clocks = EntryClocks { cluster: ClusterMs(0), wall: WallMs(1_000_000) };
    for level in [FeatureLevel(7), FeatureLevel(8)] {
        let mut replica = TestReplica::at_level(level, clocks, LeaderTerm { term: 1, node: 1, incarnation: 1 });
        assert_eq!(apply_command(&mut replica, Command::AuthMode(AuthMode::Require)), CommandResponse::Done);
        for worker in ["wwwwwwww", "vvvvvvvv"] {
            token(&mut replica, worker, &[Role::Work], &[]);
        }

        let job = submitted(apply_command(&mut replica, submission("build")));
        let mut holders = release_often(&mut replica, job, ATTEMPTS_KEPT as usize + FORGOTTEN);
        holders.drain(..FORGOTTEN);
        assert!(holders.iter().all(|(key, _)| !State::loads(key)), "there are as many as attempts");
        assert_eq!(stored_holders(&replica), if level < FeatureLevel(8) { Vec::new() } else { holders });

        apply_command(&mut replica, Command::Cancel { ids: vec![job], how: CancelHow::Waiting, reason: None });
        apply_command(&mut replica, Command::Delete { ids: vec![job] });
        assert!(replica.state.job(job).is_none());
        assert!(stored_holders(&replica).is_empty());
    }
}

/// Submits a parent with ann's token `aaaaaaaa`.
fn submit_parent(replica: &mut TestReplica) {
    submitted(by_ann(replica, "aaaaaaaa", None, submission("build")));
}

/// Claims a parent and finishes it with this child. Returns whether the finish is accepted.
fn accepts_child(replica: &mut TestReplica, child: Spec) -> bool {
    let (job, lease) = claim(replica, "wwwwwwww", "build").expect("the queue is in scope").unwrap();
    let action = LeaseAction::SuccessKeepingJobs { result: None, jobs: vec![Ok(child.into())], report: Box::default() };
    let finish = Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None };
    let CommandResponse::Leases { results, .. } = by(replica, "wwwwwwww", finish) else { panic!("it is a finish") };
    results[0].is_ok()
}

#[test]
fn child_jobs_have_the_permissions_of_the_parents_credential() {
    let mut replica = replica();
    token(&mut replica, "wwwwwwww", &[Role::Work], &[]);
    token_of_ann(&mut replica, "aaaaaaaa", &[Role::Operate], &["build", "test"]);
    token_of_ann(&mut replica, "bbbbbbbb", &[Role::Operate], &[]);
    let foreign = submitted(apply_command(&mut replica, submission("test")));
    let mut dependent = spec("test");
    dependent.ops[0].depends = vec![Depends { on: JobRef::Id(foreign), accept: FinalStatuses::default() }];
    for _ in 0..4 {
        submit_parent(&mut replica);
    }

    assert!(accepts_child(&mut replica, spec("test")));
    assert!(!accepts_child(&mut replica, spec("prod")), "only her other token has this queue");
    assert!(!accepts_child(&mut replica, dependent), "a job has only the role submit");

    revoke(&mut replica, "aaaaaaaa");
    assert!(!accepts_child(&mut replica, spec("test")), "her other token does not take over");
}

#[test]
fn child_job_has_the_tenant_of_the_parents_token_in_every_mode() {
    for mode in [AuthMode::Require, AuthMode::Off] {
        let mut replica = replica();
        token(&mut replica, "wwwwwwww", &[Role::Work], &[]);
        token_of_ann(&mut replica, "aaaaaaaa", &[Role::Submit], &[]);
        token_of_ann(&mut replica, "bbbbbbbb", &[Role::Submit], &[]);
        let edit = Box::new(TokenEdit { tenant: Some(Some("shop".into())), ..TokenEdit::default() });
        apply_command(&mut replica, Command::Token(TokenChange::Edit { id: "aaaaaaaa".into(), edit }));
        apply_command(&mut replica, Command::AuthMode(mode));
        submit_parent(&mut replica);

        assert!(accepts_child(&mut replica, Spec { tenant: Some("other".into()), ..spec("test") }));

        let child = replica.state.job(JobId(2)).expect("the child is live");
        assert_eq!(child.shape.tenant.as_deref(), Some("shop"), "{mode:?}");
    }
}

/// Claims a workflow and suspends it with a child in this queue. Returns whether the step is accepted.
fn accepts_step(replica: &mut TestReplica, queue: &str) -> bool {
    let claim = Claim { start: true, steps: true, ..Claim::of("w", ClaimTarget::Queues(vec!["build".into()])) };
    let CommandResponse::Claimed(claimed) = by(replica, "wwwwwwww", Command::Claim(claim)) else {
        panic!("it is a claim")
    };
    let grant = claimed[0].as_ref().expect("nobody holds it");

    let step = NewStep { name: "all".into(), action: StepAction::Children { count: 1 } };
    let action = LeaseAction::Suspend(NewSteps { steps: vec![step], jobs: vec![Ok(spec(queue).into())] });
    let suspend =
        Command::Leases { items: vec![LeaseItem { job: grant.job, lease: grant.lease, action }], claim: None };
    let CommandResponse::Leases { results, .. } = by(replica, "wwwwwwww", suspend) else {
        panic!("it is a lease call")
    };
    results[0].is_ok()
}

#[test]
fn workflow_children_have_only_the_rights_of_the_submitting_token() {
    let mut replica = replica();
    token(&mut replica, "wwwwwwww", &[Role::Work], &[]);
    token_of_ann(&mut replica, "aaaaaaaa", &[Role::Submit], &["build", "test-*"]);
    token_of_ann(&mut replica, "bbbbbbbb", &[Role::Submit], &[]);
    for _ in 0..4 {
        submit_parent(&mut replica);
    }

    assert!(accepts_step(&mut replica, "test-2"));
    assert!(!accepts_step(&mut replica, "prod"), "only her other token has this queue");

    revoke(&mut replica, "aaaaaaaa");
    assert!(!accepts_step(&mut replica, "test-2"));

    apply_command(&mut replica, Command::Token(TokenChange::Forget { id: "aaaaaaaa".into() }));
    assert!(!accepts_step(&mut replica, "test-2"));
}

#[test]
fn workflow_from_before_grants_keeps_the_rights_that_it_had_at_the_upgrade() {
    let mut replica = replica();
    replica.state.set_level(FeatureLevel(16));
    token(&mut replica, "wwwwwwww", &[Role::Work], &[]);
    token_of_ann(&mut replica, "aaaaaaaa", &[Role::Submit], &["build", "test"]);
    for _ in 0..4 {
        submit_parent(&mut replica);
    }
    replica.state.set_level(FeatureLevel::NEWEST);

    token_of_ann(&mut replica, "bbbbbbbb", &[Role::Submit], &[]);
    assert!(accepts_step(&mut replica, "test"));
    assert!(!accepts_step(&mut replica, "prod"), "a later token adds nothing");

    revoke(&mut replica, "aaaaaaaa");
    assert!(!accepts_step(&mut replica, "test"), "her only token at the upgrade owns the job");
}

#[test]
fn job_whose_token_was_revoked_before_grants_keeps_only_its_steps() {
    let mut replica = replica();
    replica.state.set_level(FeatureLevel(16));
    token(&mut replica, "wwwwwwww", &[Role::Work], &[]);
    for id in ["aaaaaaaa", "bbbbbbbb", "cccccccc"] {
        token_of_ann(&mut replica, id, &[Role::Submit], &[]);
    }
    let parent = Spec { token: Some("aaaaaaaa".into()), ..spec("build") };
    for _ in 0..2 {
        submitted(by_ann(&mut replica, "aaaaaaaa", None, submission_of(parent.clone())));
    }
    revoke(&mut replica, "aaaaaaaa");
    replica.state.set_level(FeatureLevel::NEWEST);

    revoke(&mut replica, "bbbbbbbb");

    assert!(!accepts_child(&mut replica, spec("test")));
    assert!(accepts_step(&mut replica, "test"), "neither of her other tokens owns it alone");
}

#[test]
fn drop_tokens_of_backup_from_before_grants_keeps_the_rights_of_jobs() {
    let mut replica = replica();
    replica.state.set_level(FeatureLevel(16));
    token_of_ann(&mut replica, "aaaaaaaa", &[Role::Submit], &["build", "test"]);
    let parent = Spec { token: Some("aaaaaaaa".into()), ..spec("build") };
    submitted(by_ann(&mut replica, "aaaaaaaa", None, submission_of(parent)));

    replica.state.drop_tokens(FeatureLevel::NEWEST);

    replica.state.set_level(FeatureLevel::NEWEST);
    token(&mut replica, "wwwwwwww", &[Role::Work], &[]);
    assert!(accepts_child(&mut replica, spec("test")));
}

#[test]
fn job_may_change_batch_of_other_user_only_with_its_own_role_operate() {
    let mut replica = replica();
    token_of_ann(&mut replica, "aaaaaaaa", &[Role::Submit], &[]);
    token_of_ann(&mut replica, "bbbbbbbb", &[Role::Operate], &[]);
    apply_command(&mut replica, submission_of(Spec { groups: ["g".into()].into(), ..spec("build") }));
    let batch = replica.state.current_batches(&replica.rows, &"g".into()).remove(0);

    for (id, is_allowed) in [("aaaaaaaa", false), ("bbbbbbbb", true)] {
        let job = submitted(by_ann(&mut replica, id, None, submission("build")));
        assert_eq!(replica.state.may_change_batch(&replica.rows, "ann", Some(job), &batch), is_allowed, "{id}");
    }
}

#[test]
fn workflow_whose_token_was_deleted_before_grants_keeps_only_its_queue() {
    let mut replica = replica();
    replica.state.set_level(FeatureLevel(16));
    token(&mut replica, "wwwwwwww", &[Role::Work], &[]);
    let parent = Spec { token: Some("aaaaaaaa".into()), ..spec("build") };
    for _ in 0..2 {
        replica.apply("ann", None, submission_of(parent.clone()));
    }
    replica.state.set_level(FeatureLevel::NEWEST);

    assert!(!accepts_step(&mut replica, "prod"));
    assert!(accepts_step(&mut replica, "build"));
}

#[test]
fn failure_hook_is_limited_to_the_submitting_token() {
    let mut replica = replica();
    token_of_ann(&mut replica, "aaaaaaaa", &[Role::Submit], &["build"]);
    token_of_ann(&mut replica, "bbbbbbbb", &[Role::Submit], &[]);

    for (id, is_run) in [("aaaaaaaa", false), ("bbbbbbbb", true)] {
        let policy = RunPolicy { on_failure: FailureRule::KeepAndRun("x".into()), ..RunPolicy::for_ops(1) };
        let failed = submitted(by_ann(&mut replica, id, None, submission_of(Spec { policy, ..spec("build") })));
        fail(&mut replica, failed);
        let notice = *replica.state.notices().keys().next().expect("it is to be told");
        let grant = Some(Arc::new(Grant::of_token(&id.into(), &replica.state.access().tokens[id])));
        let job = Spec { submitted_by: Some("ann".into()), grant, ..spec("default") };

        apply_command(&mut replica, Command::Tell(vec![Notification { notice, job: Some(job.into()) }]));
        assert_eq!(replica.state.counters().last_job > failed, is_run, "{id}");
    }
}
