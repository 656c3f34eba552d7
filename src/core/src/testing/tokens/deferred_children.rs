//! Tests for deferred child jobs, which are submitted later by a request that has no token.

use raftq_types::{
    command::{PolicyChange, TokenEdit},
    job::{Depends, FinalStatuses, JobRef},
};

use super::*;
use crate::rows::{Row, RowKey};

/// Submits and claims a job for a user whose token has access to `build`.
fn held(bench: &mut TestReplica) -> (JobId, LeaseId) {
    token(bench, "aaaaaaaa", &[Role::Submit], &["build"]);
    token(bench, "wwwwwwww", &[Role::Work], &["build"]);
    submit(bench, "aaaaaaaa", "build").expect("in reach");
    claim(bench, "wwwwwwww", "build").expect("in reach").expect("a job")
}

/// Finishes the job, calls `open` to make the queue accept submissions, and lets the deferred jobs be submitted.
fn submit_later(
    bench: &mut TestReplica,
    (job, lease): (JobId, LeaseId),
    jobs: Vec<Spec>,
    open: impl FnOnce(&mut TestReplica),
) {
    let before = bench.state.counters().last_job;
    let jobs = jobs.into_iter().map(|spec| Ok(spec.into())).collect();
    let action = LeaseAction::SuccessKeepingJobs { result: None, jobs, report: Box::default() };
    let finish = Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None };
    let CommandResponse::Leases { results, .. } = by(bench, "wwwwwwww", finish) else { panic!("it is a finish") };
    assert!(results[0].is_ok(), "{results:?}");
    assert_eq!(bench.state.counters().last_job, before, "they are kept");
    open(bench);
    apply_command(bench, Command::Tick { hold_wall: false });
}

/// Returns the children's outcomes from the parent's result, with the error code for each rejected child.
fn child_codes(bench: &TestReplica, parent: JobId) -> Vec<&str> {
    let Some(Row::Result(result)) = bench.rows.rows.get(&RowKey::Result(parent, 0)) else { panic!("it has a result") };
    result.jobs.iter().map(|job| job.code().unwrap_or("submitted")).collect()
}

/// Otherwise the user would learn the outcome of the hidden job.
#[test]
fn deferred_child_cannot_depend_on_out_of_scope_job() {
    let mut bench = bench();
    let hidden = submitted(apply_command(&mut bench, submission("prod")));
    let held = held(&mut bench);
    let set_capacity = |bench: &mut TestReplica, live_jobs_max| {
        let change = PolicyChange { live_jobs_max: Some(live_jobs_max), ..PolicyChange::default() };
        apply_command(bench, Command::Policy(change));
    };
    set_capacity(&mut bench, 2);
    let mut waiting = spec("build");
    waiting.ops[0].depends = vec![Depends { on: JobRef::Id(hidden), accept: FinalStatuses::default() }];
    submit_later(&mut bench, held, vec![spec("build"), waiting], |bench| set_capacity(bench, 100));
    assert_eq!(child_codes(&bench, held.0), ["submitted", "invalid"]);
}

#[test]
fn deferred_child_requires_current_queue_access() {
    let mut bench = bench();
    let held = held(&mut bench);
    apply_command(&mut bench, Command::Drain { drained: true, reason: None });
    submit_later(&mut bench, held, vec![spec("build")], |bench| {
        let edit = TokenEdit { queues: Some(vec!["test".into()]), ..TokenEdit::default() };
        apply_command(bench, Command::Token(TokenChange::Edit { id: "aaaaaaaa".into(), edit: Box::new(edit) }));
        apply_command(bench, Command::Drain { drained: false, reason: None });
    });
    assert_eq!(child_codes(&bench, held.0), ["forbidden"]);
}
