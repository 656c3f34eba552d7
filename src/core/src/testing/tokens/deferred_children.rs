//! Tests for deferred child jobs, which are submitted later by a request that has no token.

use raftq_types::{
    command::{PolicyChange, TokenEdit},
    job::{Depends, FinalStatuses, JobRef},
};

use super::*;
use crate::rows::{Row, RowKey};

/// Submits and claims a job for a user whose token has access to `build`.
fn claim_parent(replica: &mut TestReplica) -> (JobId, LeaseId) {
    token(replica, "aaaaaaaa", &[Role::Submit], &["build"]);
    token(replica, "wwwwwwww", &[Role::Work], &["build"]);
    submit(replica, "aaaaaaaa", "build").expect("the queue is in scope");
    claim(replica, "wwwwwwww", "build").expect("the queue is in scope").unwrap()
}

/// Finishes the job, calls `open` to make the queue accept submissions, and lets the deferred jobs be submitted.
fn submit_later(
    replica: &mut TestReplica,
    (job, lease): (JobId, LeaseId),
    jobs: Vec<Spec>,
    open: impl FnOnce(&mut TestReplica),
) {
    let before = replica.state.counters().last_job;
    let jobs = jobs.into_iter().map(|spec| Ok(spec.into())).collect();
    let action = LeaseAction::SuccessKeepingJobs { result: None, jobs, report: Box::default() };
    let finish = Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None };
    let CommandResponse::Leases { results, .. } = by(replica, "wwwwwwww", finish) else { panic!("it is a finish") };
    assert!(results[0].is_ok(), "{results:?}");
    assert_eq!(replica.state.counters().last_job, before, "they are kept");
    open(replica);
    apply_command(replica, Command::Tick { hold_wall: false });
}

/// Returns the children's outcomes from the parent's result, with the error code for each rejected child.
fn child_codes(replica: &TestReplica, parent: JobId) -> Vec<&str> {
    let Some(Row::Result(result)) = replica.rows.rows.get(&RowKey::Result(parent, 0)) else {
        panic!("it has a result")
    };
    result.jobs.iter().map(|job| job.code().unwrap_or("submitted")).collect()
}

/// Otherwise the user would learn the outcome of the hidden job.
#[test]
fn deferred_child_cannot_depend_on_out_of_scope_job() {
    let mut replica = replica();
    let hidden = submitted(apply_command(&mut replica, submission("prod")));
    let parent = claim_parent(&mut replica);
    let set_capacity = |replica: &mut TestReplica, live_jobs_max| {
        let change = PolicyChange { live_jobs_max: Some(live_jobs_max), ..PolicyChange::default() };
        apply_command(replica, Command::Policy(change));
    };
    set_capacity(&mut replica, 2);

    let mut waiting = spec("build");
    waiting.ops[0].depends = vec![Depends { on: JobRef::Id(hidden), accept: FinalStatuses::default() }];
    submit_later(&mut replica, parent, vec![spec("build"), waiting], |replica| set_capacity(replica, 100));

    assert_eq!(child_codes(&replica, parent.0), ["submitted", "invalid"]);
}

#[test]
fn deferred_child_requires_current_queue_access() {
    let mut replica = replica();
    let parent = claim_parent(&mut replica);
    apply_command(&mut replica, Command::Drain { drained: true, reason: None });

    submit_later(&mut replica, parent, vec![spec("build")], |replica| {
        let edit = TokenEdit { queues: Some(vec!["test".into()]), ..TokenEdit::default() };
        apply_command(replica, Command::Token(TokenChange::Edit { id: "aaaaaaaa".into(), edit: Box::new(edit) }));
        apply_command(replica, Command::Drain { drained: false, reason: None });
    });

    assert_eq!(child_codes(&replica, parent.0), ["forbidden"]);
}
