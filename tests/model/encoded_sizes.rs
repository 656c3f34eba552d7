//! Sends the largest requests, whose rows and responses must still be small enough to be stored, sent and decoded.

use std::sync::Arc;

use raftq_types::{
    access::{AuthMode, Role, Roles},
    applied::CommandResponse,
    command::{
        Claim, ClaimTarget, Command, CommandRequest, IdempotencyKey, LeaseAction, LeaseItem, NewToken, PolicyChange,
        TokenChange,
    },
    ids::{JobId, LeaseId, WallMs},
    job::{JobRef, Json, Reason, Spec},
    limits,
};

use crate::harness::{
    log::{after, request, spec},
    replica::Replica,
};

/// Submits jobs with an idempotency key, so that the response is stored. Returns the number of rejected jobs.
#[track_caller]
fn submit(core: &mut Replica, jobs: Vec<Spec>) -> usize {
    let jobs = jobs.into_iter().map(|spec| Ok(Arc::new(spec))).collect();
    let key = Some(IdempotencyKey { name: "k".into(), number: 1, digest: 1 });
    refused(&core.send(CommandRequest { key, ..request(Command::Submit { jobs, atomic: false }) }))
}

fn refused(answer: &CommandResponse) -> usize {
    let CommandResponse::Submitted(results) = answer else { panic!("a submission has results") };
    results.iter().filter(|result| result.is_err()).count()
}

const JOBS_MAX: usize = limits::JOBS_PER_REQUEST_MAX;

fn long_name(at: usize) -> Box<str> {
    format!("{at:0>width$}", width = limits::NAME_BYTES_MAX).into()
}

/// Builds dependency cycles of `size` jobs with the longest allowed names.
fn cycles(size: usize) -> Vec<Spec> {
    let next = |at: usize| at / size * size + (at + 1) % size;
    let job = |at: usize| Spec { batch_name: Some(long_name(at)), ..after(JobRef::Named(long_name(next(at)))) };
    (0..JOBS_MAX).map(job).collect()
}

#[test]
fn submit_dependency_cycles_returns_bounded_response() {
    for size in [2, 10, JOBS_MAX] {
        assert_eq!(submit(&mut Replica::new(), cycles(size)), JOBS_MAX);
    }
}

const TOKEN: &str = "abcdefgh";

#[test]
fn submit_outside_token_scope_returns_bounded_response() {
    let mut core = Replica::new();
    let token = NewToken {
        name: "ci".into(),
        user: "ci".into(),
        roles: Roles::from_roles([Role::Submit]),
        queues: (0..limits::TOKEN_QUEUES_MAX).map(|at| (*long_name(at)).into()).collect(),
        speaks_for_others: false,
        run_as: None,
        digest: [7; 32],
        expires_at: None,
    };
    let create = TokenChange::Create { id: TOKEN.into(), token: Box::new(token) };
    assert_eq!(core.send(request(Command::Token(create))), CommandResponse::Done);
    assert_eq!(core.send(request(Command::AuthMode(AuthMode::Require))), CommandResponse::Done);

    let submit = Command::Submit { jobs: vec![Ok(Arc::new(spec())); JOBS_MAX], atomic: false };
    let key = Some(IdempotencyKey { name: "k".into(), number: 1, digest: 1 });
    let answer = core.send(CommandRequest { key, ..request(Command::As(TOKEN.into(), Box::new(submit))) });

    assert_eq!(refused(&answer), JOBS_MAX);
}

/// Creates a running job with the maximum number of reasons.
fn with_many_reasons() -> Replica {
    let mut core = Replica::new();
    let text = || "r".repeat(limits::TEXT_BYTES_MAX).into();
    let reason = |_| Reason { source: "submit".into(), text: text(), at: WallMs(0) };
    submit(&mut core, vec![Spec { reasons: (0..limits::REASONS_KEPT).map(reason).collect(), ..spec() }]);
    core.send(request(Command::Claim(Claim {
        start: true,
        ..Claim::of("w", ClaimTarget::Queues(vec!["default".into()]))
    })));
    core.send(request(Command::Drain { drained: true, reason: Some(text()) }));
    core
}

fn finish(core: &mut Replica, keeps: bool) {
    let jobs = vec![Ok(Arc::new(spec())); JOBS_MAX];
    let result = Some(Json("1".into()));
    let action = LeaseAction::Success { result, jobs, atomic_children: false, report: Box::default() };
    let action = if keeps { action.keeping_jobs() } else { action };
    let item = LeaseItem { job: JobId(1), lease: LeaseId(1), action };
    let answer = core.send(request(Command::Leases { items: vec![item], claim: None }));
    assert!(matches!(answer, CommandResponse::Leases { results, .. } if results[0].is_ok()));
}

#[test]
fn finish_with_many_rejected_children_stores_bounded_result() {
    finish(&mut with_many_reasons(), false);
}

#[test]
fn finish_with_maximum_reasons_defers_and_submits_children() {
    let mut core = with_many_reasons();
    finish(&mut core, true);
    core.send(request(Command::Drain { drained: false, reason: None }));
    // The child jobs are deferred while the queue accepts no jobs.
    for (max, submitted) in [(0, 0), (1_000_000, JOBS_MAX)] {
        core.send(request(Command::Policy(PolicyChange { live_jobs_max: Some(max), ..PolicyChange::default() })));
        core.send(request(Command::Tick { hold_wall: false }));
        assert_eq!(core.state.jobs_after(JobId(1)).count(), submitted);
    }
}
