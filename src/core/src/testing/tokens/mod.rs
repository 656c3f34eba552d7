//! Tests for token authorization. The state is reloaded after each entry.

mod all_queues;
mod anonymous;
mod deferred_children;
mod deploys;
mod disclosure;
mod joins;
mod one_user;
mod schedules;
mod scope;
mod shared_names;

use std::sync::Arc;

use raftq_types::{
    access::{AuthMode, Role, Roles, denial::Denial, grant::Grant},
    applied::{CommandResponse, Effect},
    command::{
        Autoarchive, CancelHow, Claim, ClaimTarget, Command, Definition, EntryClocks, IdempotencyKey, JobEdit,
        LeaseAction, LeaseItem, NewToken, ScheduleChange, TokenChange, WorkerChange,
    },
    feature_level::FeatureLevel,
    ids::{ClusterMs, Index, JobId, LeaseId, WallMs},
    job::{Depends, FinalStatuses, JobRef, Json, LeaderTerm, OpSpec, Payload, Spec, Status},
    refusal::{Refusal, StateCause},
    schedule::{Missed, Overlap, Timing},
};

use crate::testing::TestReplica;

const END: WallMs = WallMs(2_000_000);

/// A cluster that requires tokens.
fn replica() -> TestReplica {
    let mut replica = TestReplica::default();
    assert_eq!(apply_command(&mut replica, Command::AuthMode(AuthMode::Require)), CommandResponse::Done);
    replica
}

fn apply_command(replica: &mut TestReplica, command: Command) -> CommandResponse {
    replica.apply("root", None, command).answers.remove(0)
}

/// Creates a token that uses `name` as its name, ID and user.
fn token(replica: &mut TestReplica, name: &str, roles: &[Role], queues: &[&str]) {
    let token = NewToken {
        name: name.into(),
        user: name.into(),
        roles: Roles::from_roles(roles.iter().copied()),
        queues: queues.iter().map(|queue| (*queue).into()).collect(),
        speaks_for_others: false,
        run_as: None,
        digest: [7; 32],
        expires_at: Some(END),
    };
    let create = TokenChange::Create { id: name.into(), token: Box::new(token) };
    assert_eq!(apply_command(replica, Command::Token(create)), CommandResponse::Done);
}

fn by(replica: &mut TestReplica, name: &str, command: Command) -> CommandResponse {
    let command = with_token(replica, name, command);
    replica.apply(name, None, command).answers.remove(0)
}

/// Attaches a token to a command as a node does.
fn with_token(replica: &TestReplica, id: &str, mut command: Command) -> Command {
    let id: Arc<str> = id.into();
    let token = replica.state.access().tokens.get(&id).filter(|_| replica.state.rules().jobs_store_grants);
    let grant = token.map(|token| Arc::new(Grant::of_token(&id, token)));
    let store = |spec: &mut Arc<Spec>| Arc::make_mut(spec).grant.clone_from(&grant);
    match &mut command {
        Command::Submit { jobs, .. } => jobs.iter_mut().flatten().for_each(store),
        Command::Schedule(ScheduleChange::Put { definition, .. }) => store(&mut definition.spec),
        _ => {}
    }
    Command::As(id, Box::new(command))
}

fn spec(queue: &str) -> Spec {
    let mut spec = Spec::of_ops(vec![OpSpec::new("x", Payload::Args(Json("{}".into())))]);
    spec.queue = queue.into();
    spec
}

/// A job with the unique key `nightly`.
fn keyed(queue: &str) -> Spec {
    Spec { unique: Some("nightly".into()), ..spec(queue) }
}

fn submission_of(spec: Spec) -> Command {
    Command::Submit { jobs: vec![Ok(spec.into())], atomic: false }
}

fn submission(queue: &str) -> Command {
    submission_of(spec(queue))
}

fn submitted(answer: CommandResponse) -> JobId {
    let CommandResponse::Submitted(mut results) = answer else { panic!("{answer:?}") };
    results.remove(0).unwrap().id
}

fn submit(replica: &mut TestReplica, name: &str, queue: &str) -> Result<JobId, Refusal> {
    match by(replica, name, submission(queue)) {
        CommandResponse::Submitted(mut results) => results.remove(0).map(|submitted| submitted.id),
        CommandResponse::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn cancel(replica: &mut TestReplica, name: &str, id: JobId) -> Result<(), Refusal> {
    match by(replica, name, Command::Cancel { ids: vec![id], how: CancelHow::Waiting, reason: None }) {
        CommandResponse::Jobs(mut results) => results.remove(0).map(drop),
        CommandResponse::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn claim(replica: &mut TestReplica, name: &str, queue: &str) -> Result<Option<(JobId, LeaseId)>, Refusal> {
    let wanted = ClaimTarget::Queues(vec![queue.into()]);
    match by(replica, name, Command::Claim(Claim { start: true, ..Claim::of(name, wanted) })) {
        CommandResponse::Claimed(claimed) => {
            Ok(claimed.into_iter().flatten().next().map(|grant| (grant.job, grant.lease)))
        }
        CommandResponse::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn touch(replica: &mut TestReplica, name: &str, (job, lease): (JobId, LeaseId)) -> Result<(), Refusal> {
    let action = LeaseAction::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: None };
    match by(replica, name, Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None }) {
        CommandResponse::Leases { mut results, .. } => results.remove(0).map(drop),
        CommandResponse::Refused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

fn role_missing(needs: Role, has: &[Role]) -> Refusal {
    Refusal::Denied(Denial::Role { needs, has: Roles::from_roles(has.iter().copied()) })
}

#[test]
fn submitter_accesses_own_jobs_in_own_queues() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &["build", "test-*"]);
    token(&mut replica, "bbbbbbbb", &[Role::Submit], &[]);
    token(&mut replica, "cccccccc", &[Role::Operate], &["build"]);

    let own = submit(&mut replica, "aaaaaaaa", "build").expect("the queue is in scope");
    submit(&mut replica, "aaaaaaaa", "test-7").expect("the queue is in scope");
    let far = submit(&mut replica, "aaaaaaaa", "prod").expect_err("the queue is out of scope");
    assert!(matches!(far, Refusal::Denied(Denial::Queue { .. })), "{far:?}");

    let other = submit(&mut replica, "bbbbbbbb", "build").unwrap();
    let elsewhere = submit(&mut replica, "bbbbbbbb", "prod").unwrap();

    assert_eq!(cancel(&mut replica, "aaaaaaaa", other), Err(Refusal::NotFound { id: other }));
    assert_eq!(cancel(&mut replica, "aaaaaaaa", elsewhere), Err(Refusal::NotFound { id: elsewhere }));
    assert_eq!(cancel(&mut replica, "aaaaaaaa", own), Ok(()));
    assert_eq!(cancel(&mut replica, "cccccccc", elsewhere), Err(Refusal::NotFound { id: elsewhere }));
    assert_eq!(cancel(&mut replica, "cccccccc", other), Ok(()));
}

#[test]
fn worker_reports_only_on_own_leases() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &[]);
    for worker in ["wwwwwwww", "vvvvvvvv"] {
        token(&mut replica, worker, &[Role::Work], &["build"]);
    }
    submit(&mut replica, "aaaaaaaa", "build").unwrap();

    assert_eq!(claim(&mut replica, "aaaaaaaa", "build"), Err(role_missing(Role::Work, &[Role::Submit])));
    assert!(matches!(claim(&mut replica, "wwwwwwww", "prod"), Err(Refusal::Denied(Denial::Queue { .. }))));

    let grant = claim(&mut replica, "wwwwwwww", "build").expect("the queue is in scope").unwrap();
    assert_eq!(touch(&mut replica, "vvvvvvvv", grant), Err(Refusal::Denied(Denial::OtherHolder)));
    assert_eq!(touch(&mut replica, "wwwwwwww", grant), Ok(()));
    assert_eq!(submit(&mut replica, "wwwwwwww", "build"), Err(role_missing(Role::Submit, &[Role::Work])));
}

#[test]
fn expired_token_finishes_work_but_starts_none() {
    let mut replica = replica();
    token(&mut replica, "wwwwwwww", &[Role::Work, Role::Submit], &[]);
    submit(&mut replica, "wwwwwwww", "q").unwrap();
    let grant = claim(&mut replica, "wwwwwwww", "q").expect("the queue is in scope").unwrap();

    replica.clocks.wall = END;
    assert_eq!(touch(&mut replica, "wwwwwwww", grant), Ok(()));
    let ended = Refusal::Denied(Denial::Expired { at: END });
    assert_eq!(claim(&mut replica, "wwwwwwww", "q"), Err(ended.clone()));
    assert_eq!(submit(&mut replica, "wwwwwwww", "q"), Err(ended));

    assert_eq!(
        apply_command(&mut replica, Command::Token(TokenChange::Revoke { id: "wwwwwwww".into() })),
        CommandResponse::Done
    );
    assert_eq!(touch(&mut replica, "wwwwwwww", grant), Err(Refusal::Denied(Denial::Revoked { at: END })));

    assert_eq!(
        apply_command(&mut replica, Command::Token(TokenChange::Forget { id: "wwwwwwww".into() })),
        CommandResponse::Done
    );
    assert_eq!(touch(&mut replica, "wwwwwwww", grant), Err(Refusal::Denied(Denial::Unknown)));
}

#[test]
fn unique_key_reveals_nothing_about_out_of_scope_jobs() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &["build"]);
    assert!(matches!(apply_command(&mut replica, submission_of(keyed("prod"))), CommandResponse::Submitted(_)));
    let CommandResponse::Submitted(results) = by(&mut replica, "aaaaaaaa", submission_of(keyed("build"))) else {
        panic!("it is judged")
    };
    assert!(matches!(results[0], Err(Refusal::State(_))), "{results:?}");
}

#[test]
fn only_admins_create_tokens_and_retry_is_idempotent() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Operate], &[]);

    let off = Command::AuthMode(AuthMode::Off);
    let denied = CommandResponse::Refused(role_missing(Role::Admin, &[Role::Operate]));
    assert_eq!(by(&mut replica, "aaaaaaaa", off.clone()), denied);

    let key = || Some(IdempotencyKey { name: "k".into(), number: 1, digest: 1 });
    let revoke = Command::Token(TokenChange::Revoke { id: "aaaaaaaa".into() });
    for _ in 0..2 {
        assert_eq!(replica.apply("root", key(), revoke.clone()).answers, [CommandResponse::Done]);
    }

    // No valid token is denied while tokens are not required.
    token(&mut replica, "bbbbbbbb", &[Role::Operate], &[]);
    assert_eq!(apply_command(&mut replica, Command::AuthMode(AuthMode::Observe)), CommandResponse::Done);
    assert_eq!(by(&mut replica, "bbbbbbbb", off), CommandResponse::Done);
}

#[test]
fn invalid_tokens_are_rejected_by_field() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Admin], &[]);
    let good = || NewToken {
        name: "n".into(),
        user: "u".into(),
        roles: Roles::from_roles([Role::Read]),
        queues: Vec::new(),
        speaks_for_others: false,
        run_as: None,
        digest: [0; 32],
        expires_at: None,
    };

    for (id, token, field) in [
        ("short", good(), "id"),
        ("UPPERCAS", good(), "id"),
        ("bbbbbbbb", NewToken { name: "".into(), ..good() }, "name"),
        ("bbbbbbbb", NewToken { user: "".into(), ..good() }, "user"),
        ("bbbbbbbb", NewToken { roles: Roles::default(), ..good() }, "roles"),
        ("bbbbbbbb", NewToken { queues: vec!["a b".into()], ..good() }, "queues"),
    ] {
        let answer =
            apply_command(&mut replica, Command::Token(TokenChange::Create { id: id.into(), token: Box::new(token) }));
        assert!(
            matches!(&answer, CommandResponse::Refused(Refusal::Field { field: of, .. }) if &**of == field),
            "{answer:?}"
        );
    }

    let taken = TokenChange::Create { id: "aaaaaaaa".into(), token: Box::new(good()) };
    assert!(matches!(apply_command(&mut replica, Command::Token(taken)), CommandResponse::Refused(Refusal::State(_))));
}

#[test]
fn key_of_out_of_scope_job_conflicts_for_every_command() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &["build"]);
    let taken = Refusal::State(StateCause::UniqueKeyTaken);

    // An edit.
    let far = submitted(apply_command(&mut replica, submission_of(keyed("prod"))));
    let own = submit(&mut replica, "aaaaaaaa", "build").expect("the queue is in scope");
    let edit = JobEdit { spec: Ok(Some(keyed("build").into())), read_at: None };
    assert_eq!(
        by(&mut replica, "aaaaaaaa", Command::Edit { id: own, edit: edit.into() }),
        CommandResponse::Jobs(vec![Err(taken.clone())])
    );

    // A job that finished while it held the key, and is now requeued.
    apply_command(&mut replica, Command::Cancel { ids: vec![far], how: CancelHow::Waiting, reason: None });
    let ended = submitted(by(&mut replica, "aaaaaaaa", submission_of(keyed("build"))));
    assert_eq!(cancel(&mut replica, "aaaaaaaa", ended), Ok(()));
    apply_command(&mut replica, submission_of(keyed("prod")));
    let requeue = Command::Requeue { ids: vec![ended] };
    assert_eq!(by(&mut replica, "aaaaaaaa", requeue), CommandResponse::Jobs(vec![Err(taken)]));
}

#[test]
fn resubmission_requeues_only_jobs_that_token_can_modify() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &[]);
    token(&mut replica, "cccccccc", &[Role::Operate], &[]);

    let job = submitted(apply_command(&mut replica, submission_of(keyed("build"))));
    apply_command(&mut replica, Command::Claim(Claim::of("w", ClaimTarget::Ids(vec![job]))));
    let lease = replica.state.job(job).and_then(|job| job.lease()).expect("it is claimed").id;
    let fails = LeaseItem { job, lease, action: LeaseAction::GiveUp { reason: None } };
    apply_command(&mut replica, Command::Leases { items: vec![fails], claim: None });

    for (name, status) in [("aaaaaaaa", Status::Suspended), ("cccccccc", Status::Queued)] {
        let again = Command::SubmitOnce { jobs: vec![Ok(keyed("build").into())], atomic: false };
        assert_eq!(submitted(by(&mut replica, name, again)), job);
        assert_eq!(replica.state.job(job).map(|job| job.status()), Some(status), "{name}");
    }
}

#[test]
fn resubmitted_list_changes_only_jobs_that_token_can_modify() {
    let list = |first: &str, name: &str| {
        let mut behind = Spec { unique: Some("behind".into()), ..spec("build") };
        behind.ops[0].depends = vec![Depends { on: JobRef::Back(1), accept: FinalStatuses::default() }];
        let first = Spec { unique: Some(first.into()), ..spec("build") };
        let alone = Spec { unique: Some("alone".into()), name: Some(name.into()), ..spec("build") };
        Command::SubmitAgain {
            jobs: [first, behind, alone].map(|spec| Ok(spec.into())).into(),
            atomic: true,
            earlier: JobId(0),
        }
    };

    for (role, mode, changes, is_noted) in [
        (Role::Submit, None, false, false),
        (Role::Operate, None, true, false),
        (Role::Submit, Some(AuthMode::Observe), true, true),
    ] {
        let mut replica = replica();
        token(&mut replica, "aaaaaaaa", &[role], &[]);
        apply_command(&mut replica, list("wrong", "old"));
        mode.map(|mode| apply_command(&mut replica, Command::AuthMode(mode)));

        let version = |replica: &TestReplica| replica.state.job(JobId(3)).map(|job| job.version);
        let before = version(&replica);
        let applied = replica.apply("aaaaaaaa", None, Command::As("aaaaaaaa".into(), Box::new(list("mended", "new"))));

        assert_eq!(replica.state.job(JobId(2)).is_none(), changes, "{role:?}");
        assert_eq!(version(&replica) != before, changes, "{role:?}");
        assert_eq!(applied.effects.iter().any(|effect| matches!(effect, Effect::Observed(_))), is_noted, "{role:?}");
    }
}

#[test]
fn queue_operator_cannot_access_other_schedules_or_history() {
    let mut replica = replica();
    token(&mut replica, "cccccccc", &[Role::Operate], &["build"]);
    let put = |name: &str, queue: &str| {
        let timing = Timing::Every { ms: 60_000 };
        let spec = spec(queue).into();
        let definition = Definition {
            timing,
            missed: Missed::default(),
            overlap: Overlap::default(),
            whole_run: false,
            paused: None,
            spec,
        };
        Command::Schedule(ScheduleChange::Put { name: name.into(), definition: definition.into(), if_absent: false })
    };

    assert_eq!(apply_command(&mut replica, put("nightly", "prod")), CommandResponse::Done);
    assert_eq!(by(&mut replica, "cccccccc", put("hourly", "build")), CommandResponse::Done);

    let replaced = by(&mut replica, "cccccccc", put("nightly", "build"));
    assert!(matches!(replaced, CommandResponse::Refused(Refusal::State(_))), "{replaced:?}");

    for change in [
        ScheduleChange::Run { name: "nightly".into() },
        ScheduleChange::Pause { name: "nightly".into(), paused: true },
        ScheduleChange::Remove { name: "nightly".into() },
    ] {
        let unknown = CommandResponse::Refused(Refusal::NoSchedule { name: "nightly".into() });
        assert_eq!(by(&mut replica, "cccccccc", Command::Schedule(change)), unknown);
    }

    let archive = Command::Autoarchive(Autoarchive { age_ms: None, limit: 10, after: None });
    let refused = by(&mut replica, "cccccccc", archive);
    assert!(matches!(refused, CommandResponse::Refused(Refusal::Denied(Denial::Queue { .. }))), "{refused:?}");
}

#[test]
fn worker_cannot_defer_child_to_out_of_scope_queue() {
    let mut replica = replica();
    token(&mut replica, "wwwwwwww", &[Role::Work, Role::Submit], &["build"]);
    submit(&mut replica, "wwwwwwww", "build").expect("the queue is in scope");
    let (job, lease) = claim(&mut replica, "wwwwwwww", "build").expect("the queue is in scope").unwrap();
    apply_command(&mut replica, Command::Drain { drained: true, reason: None });

    let jobs = vec![Ok(spec("prod").into())];
    let action = LeaseAction::SuccessKeepingJobs { result: None, jobs, report: Box::default() };
    let finish = Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None };
    let CommandResponse::Leases { mut results, .. } = by(&mut replica, "wwwwwwww", finish) else {
        panic!("it is judged")
    };
    let refused = results.remove(0);

    // The error must be permanent, so that the lease holder does not retry forever.
    assert!(matches!(&refused, Err(Refusal::Field { field, .. }) if &**field == "jobs[0].queue"), "{refused:?}");
}

/// Finishes the job, deferring any child that cannot be submitted now. Without a `worker`, the call comes from the
/// leader's pool.
fn finish_with(
    replica: &mut TestReplica,
    worker: Option<&str>,
    (job, lease): (JobId, LeaseId),
    queue: &str,
) -> CommandResponse {
    let jobs = vec![Ok(spec(queue).into())];
    let action = LeaseAction::SuccessKeepingJobs { result: None, jobs, report: Box::default() };
    let finish = Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None };
    match worker {
        Some(worker) => by(replica, worker, finish),
        None => replica.apply("raftq", None, finish).answers.remove(0),
    }
}

#[test]
fn child_jobs_are_authorized_as_parent_submitter() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &["build", "test-*"]);
    token(&mut replica, "wwwwwwww", &[Role::Work], &["build"]);
    for worker in [None, Some("wwwwwwww")] {
        submit(&mut replica, "aaaaaaaa", "build").expect("the queue is in scope");
        let lease = match worker {
            Some(worker) => claim(&mut replica, worker, "build").expect("the queue is in scope").unwrap(),
            None => {
                let claim = Claim { start: true, ..Claim::of("pool", ClaimTarget::Queues(vec!["build".into()])) };
                let CommandResponse::Claimed(claimed) = apply_command(&mut replica, Command::Claim(claim)) else {
                    panic!("it is a claim")
                };
                claimed.into_iter().flatten().next().map(|grant| (grant.job, grant.lease)).unwrap()
            }
        };

        let CommandResponse::Leases { results, .. } = finish_with(&mut replica, worker, lease, "prod") else {
            panic!("expected lease results")
        };
        assert!(matches!(results[..], [Err(Refusal::Field { .. })]), "{results:?}");

        let CommandResponse::Leases { results, .. } = finish_with(&mut replica, worker, lease, "test-7") else {
            panic!("expected lease results")
        };
        assert!(results[0].is_ok(), "{results:?}");
        let child = replica.state.counters().last_job;
        assert_eq!(cancel(&mut replica, "aaaaaaaa", child), Ok(()), "it is his own");
    }
}

#[test]
fn jobs_predating_tokens_submit_as_before() {
    let mut replica = replica();
    token(&mut replica, "wwwwwwww", &[Role::Work], &["build"]);
    apply_command(&mut replica, submission("build"));
    let grant = claim(&mut replica, "wwwwwwww", "build").expect("the queue is in scope").unwrap();
    let CommandResponse::Leases { results, .. } = finish_with(&mut replica, Some("wwwwwwww"), grant, "prod") else {
        panic!("expected lease results")
    };
    assert!(results[0].is_ok(), "{results:?}");
}

#[test]
fn other_users_cannot_inspect_leases_or_modify_workers() {
    let mut replica = replica();
    for worker in ["wwwwwwww", "vvvvvvvv"] {
        token(&mut replica, worker, &[Role::Work], &[]);
    }
    token(&mut replica, "aaaaaaaa", &[Role::Admin], &[]);
    apply_command(&mut replica, submission("build"));
    let (job, lease) = claim(&mut replica, "wwwwwwww", "build").expect("the queue is in scope").unwrap();
    let stale_grant = (job, LeaseId(lease.0 + 1));
    assert_eq!(touch(&mut replica, "vvvvvvvv", stale_grant), Err(Refusal::Denied(Denial::OtherHolder)));
    assert!(matches!(touch(&mut replica, "wwwwwwww", stale_grant), Err(Refusal::StaleLease { owner: Some(_), .. })));

    let put = || {
        let info = Json("{}".into());
        Command::Worker(WorkerChange::Put { id: "w1".into(), info, ttl_ms: 60_000, resources: None })
    };
    let remove = || Command::Worker(WorkerChange::Remove { id: "w1".into() });
    assert_eq!(by(&mut replica, "wwwwwwww", put()), CommandResponse::Done);
    for change in [put(), remove()] {
        let refused = by(&mut replica, "vvvvvvvv", change);
        assert!(matches!(refused, CommandResponse::Refused(Refusal::State(_))), "{refused:?}");
    }
    assert_eq!(by(&mut replica, "wwwwwwww", put()), CommandResponse::Done, "its own user goes on");
    assert_eq!(by(&mut replica, "aaaaaaaa", remove()), CommandResponse::Done);
    assert_eq!(by(&mut replica, "vvvvvvvv", put()), CommandResponse::Done, "the name is free");
}

/// Responses and stored rows must match an older member's until that member is upgraded.
#[test]
fn older_levels_authorize_as_before() {
    let clocks = EntryClocks { cluster: ClusterMs(0), wall: WallMs(1_000_000) };
    let mut replica = TestReplica::at_level(FeatureLevel(4), clocks, LeaderTerm { term: 1, node: 1, incarnation: 1 });
    assert_eq!(apply_command(&mut replica, Command::AuthMode(AuthMode::Require)), CommandResponse::Done);
    for worker in ["wwwwwwww", "vvvvvvvv"] {
        token(&mut replica, worker, &[Role::Work, Role::Submit], &["build"]);
    }

    submit(&mut replica, "vvvvvvvv", "build").expect("the queue is in scope");
    let grant = claim(&mut replica, "wwwwwwww", "build").expect("the queue is in scope").unwrap();
    let stale_grant = (grant.0, LeaseId(grant.1.0 + 1));
    assert!(matches!(touch(&mut replica, "vvvvvvvv", stale_grant), Err(Refusal::StaleLease { owner: Some(_), .. })));

    let CommandResponse::Leases { results, .. } = finish_with(&mut replica, Some("wwwwwwww"), grant, "prod") else {
        panic!("expected lease results")
    };
    assert!(matches!(results[..], [Err(Refusal::Denied(Denial::Queue { .. }))]), "{results:?}");

    let CommandResponse::Leases { results, .. } = finish_with(&mut replica, Some("wwwwwwww"), grant, "build") else {
        panic!("expected lease results")
    };
    assert!(results[0].is_ok(), "{results:?}");
    let child = replica.state.counters().last_job;
    let other = Err(Refusal::Denied(Denial::OtherSubmitter { id: child }));
    assert_eq!(cancel(&mut replica, "vvvvvvvv", child), other, "it belongs to the worker's user");
}

#[test]
fn observe_mode_allows_requests_and_records_denials() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &["build"]);
    let far = submitted(apply_command(&mut replica, submission("prod")));
    apply_command(&mut replica, Command::AuthMode(AuthMode::Observe));

    let cancel = |id| Command::Cancel { ids: vec![id], how: CancelHow::Waiting, reason: None };
    for (command, message) in [
        (submission("build"), None),
        (submission("prod"), Some(("submit", "queue"))),
        (cancel(far), Some(("cancel", "queue"))),
        (Command::Drain { drained: false, reason: None }, Some(("change settings", "role"))),
    ] {
        let applied = replica.apply("aaaaaaaa", None, Command::As("aaaaaaaa".into(), Box::new(command)));
        assert!(!matches!(applied.answers[0], CommandResponse::Refused(_)), "{:?}", applied.answers);
        let observed = applied.effects.iter().find_map(|effect| match effect {
            Effect::Observed(observed) => Some((observed.verb, observed.reason)),
            _ => None,
        });
        assert_eq!(observed, message);
    }
}

#[test]
fn selected_job_of_other_user_is_denied_not_changed() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit, Role::Read], &[]);
    let job = submitted(apply_command(&mut replica, submission("build")));

    let cancel = Command::Cancel { ids: vec![job], how: CancelHow::Waiting, reason: None };
    let versions = vec![replica.state.job(job).map_or(Index(0), |job| job.version)];
    let chunk = Command::Chunk { command: Box::new(cancel), ids: vec![job], versions, next: None };
    let CommandResponse::Chunk { results, .. } = by(&mut replica, "aaaaaaaa", chunk) else { panic!("it is a chunk") };

    assert_eq!(results, [Err(Refusal::Denied(Denial::OtherSubmitter { id: job }))]);
}
