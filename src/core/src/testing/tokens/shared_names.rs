//! Tests for names that all queues share, and for what a token with access to one queue can learn about other queues.

use std::sync::Arc;

use raftq_types::{
    fail_reason::CWD_MISSING,
    job::{Depends, FinalStatuses, JobRef, KIND_EXEC},
};

use super::*;
use crate::rows::{Row, RowKey, RowReader};

#[test]
fn submission_tightens_global_limit_unless_an_operator_has_set_it() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &["build", "prod"]);
    token(&mut replica, "wwwwwwww", &[Role::Work], &[]);
    apply_command(&mut replica, submission_of(Spec { limits: vec![("db".into(), Some(3))], ..spec("prod") }));
    apply_command(&mut replica, Command::Limit { name: "set".into(), max: Some(20) });

    for max in [1, 5] {
        let limits = vec![("db".into(), Some(max)), ("set".into(), Some(max))];
        submitted(by(&mut replica, "aaaaaaaa", submission_of(Spec { limits, ..spec("build") })));
        assert_eq!(["db", "set"].map(|name| replica.state.limit(name).max), [Some(1), Some(20)]);
    }

    assert!(claim(&mut replica, "wwwwwwww", "build").expect("the queue is in scope").is_some());
    assert_eq!(claim(&mut replica, "wwwwwwww", "prod"), Ok(None), "the limit is full");
}

#[test]
fn job_waits_for_group_with_out_of_scope_jobs() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &["build"]);
    let far =
        submitted(apply_command(&mut replica, submission_of(Spec { groups: ["night".into()].into(), ..spec("prod") })));
    let mut waiting = spec("build");
    waiting.ops[0].depends = vec![Depends { on: JobRef::Group("night".into()), accept: FinalStatuses::default() }];

    let waiting = submitted(by(&mut replica, "aaaaaaaa", submission_of(waiting)));
    let status = |replica: &TestReplica| replica.state.job(waiting).map(|job| job.status());
    assert_eq!(status(&replica), Some(Status::Blocked));

    apply_command(&mut replica, Command::Cancel { ids: vec![far], how: CancelHow::Waiting, reason: None });
    assert_eq!(status(&replica), Some(Status::Queued));
}

#[test]
fn key_of_other_users_job_returns_it_and_keeps_its_groups() {
    let mut replica = replica();
    token(&mut replica, "aaaaaaaa", &[Role::Submit], &["build"]);
    let job = submitted(apply_command(&mut replica, submission_of(keyed("build"))));

    let again = submission_of(Spec { groups: ["mine".into()].into(), ..keyed("build") });
    assert_eq!(submitted(by(&mut replica, "aaaaaaaa", again)), job);

    let (stored, _) = replica.rows.get(&RowKey::Spec(job)).and_then(Row::into_spec).expect("a live job has a spec");
    assert!(stored.groups.is_empty());
    assert_eq!(cancel(&mut replica, "aaaaaaaa", job), Err(Refusal::NotFound { id: job }), "it is not hers for that");
}

/// Claims a command as the worker `known`, and fails to start it.
fn fail_as_known(replica: &mut TestReplica, name: &str) {
    let wanted = ClaimTarget::Queues(vec!["build".into()]);
    let claimed = by(replica, name, Command::Claim(Claim { start: true, ..Claim::of("known", wanted) }));
    let CommandResponse::Claimed(claimed) = claimed else { panic!("{claimed:?}") };
    let grant = claimed[0].as_ref().unwrap();
    let fail_reason = CWD_MISSING.into();
    let report = Box::default();
    let action = LeaseAction::Failure { fail_reason, retryable: None, delay_ms: None, report };
    let items = vec![LeaseItem { job: grant.job, lease: grant.lease, action }];
    by(replica, name, Command::Leases { items, claim: None });
}

/// A worker that fails to start several jobs is throttled. Any user can claim under the worker's name, even with access
/// to only one queue.
#[test]
fn worker_is_not_suspected_for_impersonated_claims() {
    for (name, failed) in [("wwwwwwww", 3), ("vvvvvvvv", 0)] {
        let mut replica = replica();
        for worker in ["wwwwwwww", "vvvvvvvv"] {
            token(&mut replica, worker, &[Role::Work], &["build"]);
        }

        for worker in ["known", "other"] {
            let id = worker.into();
            let info = Json("{}".into());
            let queues = vec!["build".into()];
            let serving = WorkerChange::Serving { id, info, ttl_ms: 60_000, resources: None, queues };
            assert_eq!(by(&mut replica, "wwwwwwww", Command::Worker(serving)), CommandResponse::Done);
        }

        for _ in 0..3 {
            let mut command = spec("build");
            command.ops[0].kind = KIND_EXEC.into();
            apply_command(&mut replica, submission_of(command));
            fail_as_known(&mut replica, name);
        }

        let suspected =
            replica.state.jobs_after(JobId(0)).filter(|job| job.wait.placement().suspects.contains("known"));
        assert_eq!(suspected.count(), failed, "{name}");
    }
}

/// Otherwise jobs that are too large for all other workers would wait for this worker.
#[test]
fn worker_is_not_counted_for_out_of_scope_queue() {
    let mut replica = replica();
    token(&mut replica, "wwwwwwww", &[Role::Work], &["build"]);

    for (named, counts_for) in [(&["prod", "build"][..], "build"), (&["prod"], "")] {
        let queues = named.iter().map(|queue| Arc::from(*queue)).collect();
        let id = "w".into();
        let info = Json("{}".into());
        let serving = WorkerChange::Serving { id, info, ttl_ms: 60_000, resources: None, queues };
        assert_eq!(by(&mut replica, "wwwwwwww", Command::Worker(serving)), CommandResponse::Done);
        assert_eq!(replica.state.workers()["w"].more.queues, [Arc::<str>::from(counts_for)], "{named:?}");
    }
}
