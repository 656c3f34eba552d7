//! The newest commands and options respect the roles and the scope of tokens.

use std::sync::Arc;

use raftq_types::{
    access::Role,
    applied::CommandResponse,
    command::{
        Command, JobEdit, LeaseAction, LeaseActionModifier, LeaseItem, LimitChange, PolicyChange, TokenChange,
        TokenEdit,
    },
    ids::JobId,
    job::{OnConflict, Payload, Spec, Status},
    limits::DELAY_MS_MAX,
    refusal::Refusal,
};

use crate::harness::{
    clients::{Client, with_tokens},
    generate::StateView,
    jobs::{evict, in_group, in_limit_group, register},
    log::{claim, spec},
    replica::Replica,
};

#[test]
fn change_scheduler_settings_requires_role_and_scope() {
    let fair = Command::Fair { queue: "default".into(), fair: true };
    let change = LimitChange { delay_ms: Some(1_000), ..LimitChange::default() };
    let limit = Command::EditLimit { name: "smtp".into(), change };
    let pause = Command::PauseWorker { id: "w".into(), paused: true };
    let table = [
        (Role::Submit, "*", [false, false, false]),
        (Role::Work, "*", [false, false, false]),
        (Role::Operate, "other", [false, false, false]),
        (Role::Operate, "default", [true, false, false]),
        (Role::Operate, "*", [true, true, false]),
        (Role::Admin, "*", [true, true, true]),
    ];

    for (role, queue, expected) in table {
        let mut replica = with_tokens();
        replica.accept(register());
        let client = Client::new(&mut replica, "bob", role, queue);

        let is_allowed = |command: &Command| {
            !matches!(client.run(&mut replica, command.clone()), CommandResponse::Refused(Refusal::Denied(_)))
        };
        assert_eq!([&fair, &limit, &pause].map(is_allowed), expected, "{role:?} on {queue}");

        let state = &replica.state;
        let changed =
            [state.is_fair("default"), state.limit("smtp").blocked_until.is_some(), state.is_worker_paused("w")];
        assert_eq!(changed, expected, "{role:?} on {queue}");
    }
}

#[test]
fn token_with_tenant_overrides_the_tenant_of_submissions_edits_and_children() {
    let mut replica = with_tokens();
    let bob = Client::new(&mut replica, "bob", Role::Submit, "*");
    let edit = Box::new(TokenEdit { tenant: Some(Some("bobs".into())), ..TokenEdit::default() });
    replica.accept(Command::Token(TokenChange::Edit { id: bob.id.clone(), edit }));
    replica.reload();

    let as_ann = Spec { tenant: Some("anns".into()), ..spec() };
    bob.submit(&mut replica, as_ann.clone());
    let edit = Box::new(JobEdit { spec: Ok(Some(Arc::new(as_ann.clone()))), read_at: None });
    bob.run(&mut replica, Command::Edit { id: JobId(1), edit });

    replica.start(JobId(1));
    let jobs = vec![Ok(Arc::new(as_ann))];
    replica.call(JobId(1), LeaseAction::Success { result: None, jobs, atomic_children: true, report: Box::default() });

    assert_eq!([1, 2].map(|id| replica.job(JobId(id)).shape.tenant.as_deref()), [Some("bobs"); 2]);
}

#[test]
fn token_with_tenant_sets_it_while_tokens_are_not_required() {
    let mut replica = Replica::new();
    let bob = Client::new(&mut replica, "bob", Role::Submit, "*");
    let edit = Box::new(TokenEdit { tenant: Some(Some("bobs".into())), ..TokenEdit::default() });
    replica.accept(Command::Token(TokenChange::Edit { id: bob.id.clone(), edit }));

    bob.submit(&mut replica, spec());

    assert_eq!(replica.job(JobId(1)).shape.tenant.as_deref(), Some("bobs"));
}

#[test]
fn delay_limit_by_worker_is_capped_by_the_policy() {
    for (policy, expected_ms) in [(None, 86_400_000), (Some(60_000), 60_000)] {
        let mut replica = Replica::new();
        replica.accept(Command::Policy(PolicyChange { limit_delay_max_ms: policy, ..PolicyChange::default() }));
        replica.reload();
        let job = replica.submit(in_limit_group("smtp"));
        replica.start(job);

        let delay = LeaseActionModifier::DelayLimit { name: None, delay_ms: DELAY_MS_MAX };
        replica.call(job, LeaseAction::With(Box::new(crate::harness::jobs::failure()), delay));

        let until = replica.state.limit("smtp").blocked_until.expect("the group is delayed");
        assert_eq!(until.0 - replica.state.position().clocks.wall.0, expected_ms);
    }
}

#[test]
fn evict_paused_worker_ends_the_pause_only_for_an_administrator() {
    for (role, stays_paused) in [(Role::Work, true), (Role::Admin, false)] {
        let mut replica = with_tokens();
        let client = Client::new(&mut replica, "bob", role, "*");
        client.run(&mut replica, register());
        replica.accept(Command::PauseWorker { id: "w".into(), paused: true });
        client.run(&mut replica, evict(true));
        assert_eq!(replica.state.workers().len(), 0);
        assert_eq!(replica.state.is_worker_paused("w"), stays_paused);
    }
}

#[test]
fn evict_worker_of_another_user_requires_admin() {
    for is_registered in [true, false] {
        let mut replica = with_tokens();
        let [owner, stranger] = ["ann", "bob"].map(|user| Client::new(&mut replica, user, Role::Work, "*"));
        let job = replica.submit(spec());
        if is_registered {
            owner.run(&mut replica, register());
        }
        owner.run(&mut replica, Command::Claim(claim(true)));

        stranger.run(&mut replica, evict(true));
        assert_eq!(replica.status(job), Status::Running);
        assert_eq!(replica.state.workers().contains_key("w"), is_registered);

        Client::new(&mut replica, "eve", Role::Admin, "*").run(&mut replica, evict(true));
        assert_eq!(replica.status(job), Status::Queued);
    }
}

#[test]
fn resubmit_key_of_another_user_never_changes_that_job() {
    for (policy, has_failed) in
        [(OnConflict::Replace, false), (OnConflict::RetryFailed, true), (OnConflict::SkipSucceeded, true)]
    {
        let mut replica = with_tokens();
        let [owner, stranger] = ["ann", "bob"].map(|user| Client::new(&mut replica, user, Role::Submit, "*"));
        let original = Spec { unique: Some("key".into()), ..spec() };
        let mut new = Spec { on_conflict: Some(policy), ..original.clone() };
        new.ops[0].payload = Payload::Text("new".into());
        let id = JobId(1);
        owner.submit(&mut replica, original);
        if has_failed {
            replica.run_to_failure(id);
        }

        let before = replica.job(id).clone();
        for spec in [new.clone(), Spec { ops: spec().ops, ..new.clone() }] {
            stranger.run(&mut replica, Command::Submit { jobs: vec![Ok(spec.into())], atomic: false });
            assert_eq!(*replica.job(id), before, "{policy:?}");
        }

        owner.submit(&mut replica, new.clone());
        assert_eq!(replica.spec(id).expect("the job exists").ops, new.ops, "{policy:?}");
    }
}

#[test]
fn fail_job_with_max_fails_does_not_hold_members_without_that_option() {
    let mut replica = with_tokens();
    let [owner, stranger] = ["ann", "bob"].map(|user| Client::new(&mut replica, user, Role::Submit, "*"));
    owner.submit(&mut replica, in_group("batch"));

    let mut failing = in_group("batch");
    failing.policy.max_fails = Some(1);
    stranger.submit(&mut replica, failing);
    replica.run_to_failure(JobId(2));

    assert_eq!(replica.status(JobId(1)), Status::Queued);
}

#[test]
fn release_with_delay_limit_cannot_delay_unrelated_group() {
    let mut replica = with_tokens();
    let worker = Client::new(&mut replica, "bob", Role::Work, "default");
    let job = replica.submit(in_limit_group("smtp"));
    replica.submit(Spec { queue: "other".into(), ..in_limit_group("sms") });
    worker.run(&mut replica, Command::Claim(claim(true)));

    let lease = replica.job(job).lease().expect("the job is running").id;
    let delay = LeaseActionModifier::DelayLimit { name: Some("sms".into()), delay_ms: 30_000 };
    let action = LeaseAction::With(Box::new(LeaseAction::Release { delay_ms: 0, reason: None }), delay);
    worker.run(&mut replica, Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None });

    assert_eq!(replica.state.limit("sms").blocked_until, None);
}
