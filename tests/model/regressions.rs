//! One minimal test for each bug that the property test found, and for some bugs that it would rarely find.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{CancelHow, Claim, Command, CommandRequest, Free, IdempotencyKey, LeaseAction, PoolChange, WorkerChange},
    ids::JobId,
    job::{JobRef, Json, LeaderTerm, Needs, RunPolicy, Spec, Status},
    refusal::Refusal,
};

use crate::harness::log::{Log, after, cancel, claim, request, spec, success};

/// Regression: until its batch was stored, a deleted job was still visible and could be deleted, requeued or depended
/// on.
#[test]
fn delete_twice_in_one_entry_returns_not_found() {
    let mut log = Log::new();
    log.submit(vec![spec()]);
    log.run(cancel(1, CancelHow::Waiting));

    let delete = || request(Command::Delete { ids: vec![JobId(1)] });
    let requeue = request(Command::Requeue { ids: vec![JobId(1)] });
    let answers = log.entry(vec![delete(), delete(), requeue]);

    assert_eq!(answers[1], CommandResponse::Jobs(vec![Err(Refusal::NotFound { id: JobId(1) })]));
    assert_eq!(answers[2], CommandResponse::Jobs(vec![Err(Refusal::NotFound { id: JobId(1) })]));
}

#[test]
fn cancel_kill_third_time_changes_nothing() {
    let mut log = Log::new();
    log.submit(vec![spec()]);
    log.run(Command::Claim(claim(true)));
    for changed in [true, true, false] {
        let CommandResponse::Jobs(jobs) = log.run(cancel(1, CancelHow::Kill)) else { panic!("jobs are answered") };
        assert_eq!(jobs[0].as_ref().expect("it is canceled").changed, changed);
    }
}

/// Regression: only the first use of a key counted, so a request that a client retried for long enough was applied
/// twice (P7).
#[test]
fn retry_for_longer_than_key_window_returns_original_response() {
    let mut log = Log::new();
    let key = Some(IdempotencyKey { name: "client".into(), number: 0, digest: 1 });
    let submit = Command::Submit { jobs: vec![Ok(Arc::new(spec()))], atomic: false };
    let submit = CommandRequest { key, ..request(submit) };

    let first = log.entry(vec![submit.clone()]);

    for _ in 0..4 {
        log.cluster_ms += 10 * 60_000;
        log.run(Command::Tick { hold_wall: false });
        assert_eq!(log.entry(vec![submit.clone()]), first);
    }
}

/// Regression: a previous pool's lease gets a deadline beyond its duration, and a start moved that deadline earlier
/// (P10).
#[test]
fn start_under_a_new_leader_does_not_shorten_the_grace() {
    let mut log = Log::new();
    let policy = RunPolicy { lease_ms: 100, ..RunPolicy::for_ops(1) };
    log.submit(vec![Spec { policy, ..spec() }]);
    log.run(Command::Claim(Claim { pool: true, ..claim(false) }));

    log.leader_term = LeaderTerm { term: 2, node: 2, incarnation: 1 };
    log.call(1, 1, LeaseAction::Start { host: None, pid: None });
    log.cluster_ms += 1_000;
    log.run(Command::Tick { hold_wall: false });

    assert_eq!(log.status(1), Status::Running);
}

/// Regression: the claim subtracted the jobs' own resource requests instead of their group's learned values.
#[test]
fn claim_several_jobs_subtracts_learned_needs() {
    let mut log = Log::new();
    let grouped = || {
        let policy = RunPolicy { resource_group: Some("g".into()), ..RunPolicy::for_ops(1) };
        Spec { policy, needs: Some(Needs { ram_mb: 100, ..Needs::default() }), ..spec() }
    };
    log.submit(vec![grouped()]);
    log.run(Command::Claim(claim(true)));
    log.call(1, 1, success(Some(800)));
    log.submit(vec![grouped(), grouped()]);

    let free = Some(Free { ram_mb: Some(1_000), ..Free::default() });
    let CommandResponse::Claimed(claimed) = log.run(Command::Claim(Claim { free, ..claim(true) })) else {
        panic!("a claim")
    };

    assert_eq!(claimed.len(), 1);
}

#[test]
fn finish_with_atomic_children_while_queue_closed_is_rejected() {
    let mut log = Log::new();
    log.submit(vec![spec()]);
    log.run(Command::Claim(claim(true)));

    for is_closed in [true, false] {
        log.run(Command::Drain { drained: is_closed, reason: None });
        let jobs = vec![Ok(Arc::new(spec()))];
        let report = Box::default();
        let finish = LeaseAction::Success { result: None, jobs, atomic_children: true, report };
        let CommandResponse::Leases { results, .. } = log.call(1, 1, finish) else { panic!("it is judged") };
        assert_eq!(matches!(results[0], Err(Refusal::Drained { .. })), is_closed, "{results:?}");
    }

    assert_eq!(log.status(2), Status::Queued);
}

/// Regression: every replica panicked, because a job with the unique key of a rejected job was assumed to have an ID.
#[test]
fn submit_depending_on_duplicate_of_rejected_job_is_rejected() {
    let mut log = Log::new();
    let unique = |spec| Spec { unique: Some("u".into()), ..spec };
    let invalid_spec = Spec { queue: "-".into(), ..spec() };
    let batch = vec![invalid_spec, unique(after(JobRef::Back(1))), unique(spec()), after(JobRef::Back(1)), spec()];
    let CommandResponse::Submitted(results) = log.submit(batch) else { panic!("submissions are answered") };
    assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [false, false, false, false, true]);
}

/// Regression: the job ran although its dependency had never succeeded.
#[test]
fn requeue_after_dependency_deleted_is_rejected() {
    let mut log = Log::new();
    log.submit(vec![spec()]);
    log.run(cancel(1, CancelHow::Waiting));
    log.submit(vec![after(JobRef::Id(JobId(1)))]);
    log.run(Command::Delete { ids: vec![JobId(1)] });

    let CommandResponse::Jobs(requeued) = log.run(Command::Requeue { ids: vec![JobId(2)] }) else {
        panic!("jobs are answered")
    };

    assert_eq!(requeued[0].as_ref().map_err(Refusal::code), Err("conflict"));
    assert_eq!(log.status(2), Status::Canceled);
    log.pair.check_memory().unwrap_or_else(|error| panic!("{error}"));
}

/// Regression: the job waited for itself forever (P12).
#[test]
fn submit_depending_on_own_duplicate_is_rejected() {
    let mut log = Log::new();
    let unique = |spec| Spec { unique: Some("u".into()), ..spec };
    let first = unique(after(JobRef::Named("second".into())));
    let second = Spec { batch_name: Some("second".into()), ..unique(spec()) };
    let CommandResponse::Submitted(results) = log.submit(vec![first, second, spec()]) else {
        panic!("submissions are answered")
    };
    assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [false, false, true]);
}

/// Regression: only claims on the run's own queue were woken. Claims on other queues kept waiting although jobs now
/// fit.
#[test]
fn learn_group_needs_wakes_claims_on_every_queue() {
    let mut log = Log::new();
    let policy = RunPolicy { resource_group: Some("rg".into()), ..RunPolicy::for_ops(1) };
    let needs = Some(Needs { ram_mb: 5_000, ..Needs::default() });
    let spec_in_queue = |queue: &str| Spec { queue: queue.into(), policy: policy.clone(), needs, ..spec() };
    log.submit(vec![spec_in_queue("default"), spec_in_queue("slow")]);
    log.run(Command::Claim(claim(true)));
    log.call(1, 1, success(Some(10)));
}

/// Regression: the job was assumed to be live, and every replica panicked.
#[test]
fn submit_duplicate_of_immediately_finished_job_adds_groups() {
    let mut log = Log::new();
    log.submit(vec![spec()]);
    log.run(cancel(1, CancelHow::Waiting));
    let unique = |spec| Spec { unique: Some("u".into()), ..spec };
    let duplicate = Spec { groups: ["etl".into()].into(), ..unique(spec()) };
    log.submit(vec![unique(after(JobRef::Id(JobId(1)))), duplicate]);
    assert_eq!(log.status(2), Status::Canceled);
}

fn register(log: &mut Log, name: &str) {
    let info = Json("{}".into());
    let queues = vec!["default".into()];
    log.run(Command::Worker(WorkerChange::Serving {
        id: name.into(),
        info,
        ttl_ms: 1_000_000,
        resources: None,
        queues,
    }));
}

/// Submits a job that worker `w` then fails to start.
fn exclude_worker(log: &mut Log, spec: Spec) {
    register(log, "w");
    log.submit(vec![spec]);
    log.run(Command::Claim(claim(true)));
    let fail_reason = "cwd_missing".into();
    let report = Box::default();
    log.call(1, 1, LeaseAction::Failure { fail_reason, retryable: None, delay_ms: None, report });
}

fn is_excluded_after_tick(log: &mut Log) -> bool {
    log.run(Command::Tick { hold_wall: false });
    !log.pair.model.jobs[&JobId(1)].wait.placement.excluded.is_empty()
}

/// Regression: a worker was forgotten immediately if an identical worker remained, even an excluded one. Restarting the
/// only suitable worker therefore sent the job back to a worker on which it failed.
#[test]
fn restart_of_identical_worker_preserves_exclusion_for_five_minutes() {
    let mut log = Log::new();
    log.run(Command::Pool(PoolChange { size: Some(0), ..PoolChange::default() }));
    register(&mut log, "other");
    exclude_worker(&mut log, spec());

    log.run(Command::Worker(WorkerChange::Remove { id: "other".into() }));
    assert!(is_excluded_after_tick(&mut log));

    log.cluster_ms += 300_000;
    assert!(!is_excluded_after_tick(&mut log));
}

/// Regression: jobs were not rechecked for the new leader's pool, so this job waited for a pool that it does not fit.
#[test]
fn leader_change_to_smaller_pool_lifts_exclusion() {
    let mut log = Log::new();
    log.run(Command::Pool(PoolChange { size: Some(1), active: Some(true), queues: Some(vec!["default".into()]) }));
    let resources = Free { ram_mb: Some(0), ..Free::default() };
    log.run(Command::Worker(WorkerChange::Pool { id: "pool-2".into(), info: Json("{}".into()), resources }));
    exclude_worker(&mut log, Spec { needs: Some(Needs { ram_mb: 100, ..Needs::default() }), ..spec() });

    assert!(is_excluded_after_tick(&mut log));

    log.leader_term = LeaderTerm { term: 2, node: 2, incarnation: 1 };
    assert!(!is_excluded_after_tick(&mut log));
}
