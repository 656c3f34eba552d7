//! Bugs that the property test found, in their smallest form, and some that it would rarely find. One test for each.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{CancelHow, Claim, Command, CommandRequest, Free, IdempotencyKey, LeaseAction},
    feature_level::FeatureLevel,
    ids::JobId,
    job::{FinalStatuses, JobRef, LeaderTerm, Needs, RunPolicy, Spec, Status},
    refusal::Refusal,
};

use crate::log::{Log, after, cancel, claim, request, spec, success};

/// The bug: until its batch was stored, the deleted job was found again, and could be deleted, kicked and waited for.
#[test]
fn delete_twice_in_one_entry_second_finds_nothing() {
    let mut log = Log::new();
    log.submit(vec![spec()]);
    log.run(cancel(1, CancelHow::Waiting));
    let delete = || request(Command::Delete { ids: vec![JobId(1)] });
    let kick = request(Command::Kick { ids: vec![JobId(1)] });
    let answers = log.entry(vec![delete(), delete(), kick]);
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

/// The bug: only the first use of a key counted, so a request that a client repeated for long enough took effect twice
/// (P7).
#[test]
fn key_repeated_for_longer_than_its_window_keeps_its_answer() {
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

/// The bug: an old pool's lease gets a deadline that is later than its length, and a start brought it forward (P10).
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

/// The bug: the claim subtracted the needs that the jobs asked for, not those that their group had learned.
#[test]
fn claim_of_several_takes_learned_needs_from_what_is_free() {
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
fn finish_whose_jobs_must_all_be_taken_is_refused_while_the_queue_is_closed() {
    let mut log = Log::new();
    log.submit(vec![spec()]);
    log.run(Command::Claim(claim(true)));
    for is_closed in [true, false] {
        log.run(Command::Drain { drained: is_closed, reason: None });
        let (jobs, report) = (vec![Ok(Arc::new(spec()))], Box::default());
        let finish = LeaseAction::Success { result: None, jobs, atomic_children: true, report };
        let CommandResponse::Leases { results, .. } = log.call(1, 1, finish) else { panic!("it is judged") };
        assert_eq!(matches!(results[0], Err(Refusal::Drained { .. })), is_closed, "{results:?}");
    }
    assert_eq!(log.status(2), Status::Queued);
}

/// The bug: every replica panicked, because a job with the unique key of a refused one was assumed to have an id.
#[test]
fn submit_waiting_for_the_twin_of_a_refused_member_is_refused() {
    let mut log = Log::new();
    let unique = |spec| Spec { unique: Some("u".into()), ..spec };
    let wrong = Spec { queue: "-".into(), ..spec() };
    let batch = vec![wrong, unique(after(JobRef::Back(1))), unique(spec()), after(JobRef::Back(1)), spec()];
    let CommandResponse::Submitted(results) = log.submit(batch) else { panic!("submissions are answered") };
    assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [false, false, false, false, true]);
}

/// The bug: the old dependencies were still in the job's row, and came back with a restart (P9).
#[test]
fn kick_after_what_it_waited_for_is_gone_forgets_it_for_good() {
    let mut log = Log::at(FeatureLevel(6));
    log.submit(vec![spec()]);
    log.run(cancel(1, CancelHow::Waiting));
    log.submit(vec![after(JobRef::Id(JobId(1)))]);
    log.run(Command::Delete { ids: vec![JobId(1)] });
    log.run(Command::Kick { ids: vec![JobId(2)] });
    assert_eq!(log.status(2), Status::Queued);
    log.pair.check_memory().unwrap_or_else(|what| panic!("{what}"));
}

/// The bug: the job ran, though what it waited for had never succeeded.
#[test]
fn kick_after_what_it_waited_for_is_gone_is_refused() {
    let mut log = Log::new();
    log.submit(vec![spec()]);
    log.run(cancel(1, CancelHow::Waiting));
    log.submit(vec![after(JobRef::Id(JobId(1)))]);
    log.run(Command::Delete { ids: vec![JobId(1)] });
    let CommandResponse::Jobs(kicked) = log.run(Command::Kick { ids: vec![JobId(2)] }) else {
        panic!("jobs are answered")
    };
    assert_eq!(kicked[0].as_ref().map_err(Refusal::code), Err("conflict"));
    assert_eq!(log.status(2), Status::Canceled);
    log.pair.check_memory().unwrap_or_else(|what| panic!("{what}"));
}

/// The bug: when a job ended for the second time, this replaced its first outcome, which another op had accepted.
#[test]
fn outcome_accepted_before_a_kick_stands_when_the_job_ends_again() {
    let mut log = Log::at(FeatureLevel(6));
    log.submit(vec![spec()]);
    let canceled = FinalStatuses { canceled: true, ..FinalStatuses::default() };
    let mut waiter = after(JobRef::Id(JobId(1)));
    waiter.ops.push(waiter.ops[0].clone());
    waiter.ops[1].depends[0].accept = canceled;
    log.submit(vec![waiter]);
    log.run(cancel(1, CancelHow::Waiting));
    assert_eq!(log.status(2), Status::Canceled);
    log.run(Command::Kick { ids: vec![JobId(1), JobId(2)] });
    for (job, lease) in [(1, 1), (2, 2), (2, 3)] {
        log.run(Command::Claim(claim(true)));
        log.call(job, lease, success(None));
    }
    assert_eq!(log.status(2), Status::Success);
}

/// The bug: the job waited for itself, for ever (P12).
#[test]
fn submit_waiting_for_its_own_twin_is_refused() {
    let mut log = Log::new();
    let unique = |spec| Spec { unique: Some("u".into()), ..spec };
    let first = unique(after(JobRef::Named("second".into())));
    let second = Spec { batch_name: Some("second".into()), ..unique(spec()) };
    let CommandResponse::Submitted(results) = log.submit(vec![first, second, spec()]) else {
        panic!("submissions are answered")
    };
    assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), [false, false, true]);
}

/// The bug: only claims of the run's own queue were woken. In other queues, claims waited though jobs now fitted.
#[test]
fn claims_of_every_queue_hear_what_a_group_has_learned() {
    let mut log = Log::new();
    let policy = RunPolicy { resource_group: Some("rg".into()), ..RunPolicy::for_ops(1) };
    let needs = Some(Needs { ram_mb: 5_000, ..Needs::default() });
    let of = |queue: &str| Spec { queue: queue.into(), policy: policy.clone(), needs, ..spec() };
    log.submit(vec![of("default"), of("slow")]);
    log.run(Command::Claim(claim(true)));
    log.call(1, 1, success(Some(10)));
}

/// The bug: the job was expected among the live ones, and every replica panicked.
#[test]
fn submit_of_a_twin_of_a_member_that_ends_as_it_comes_adds_its_groups() {
    let mut log = Log::new();
    log.submit(vec![spec()]);
    log.run(cancel(1, CancelHow::Waiting));
    let unique = |spec| Spec { unique: Some("u".into()), ..spec };
    let twin = Spec { groups: ["etl".into()].into(), ..unique(spec()) };
    log.submit(vec![unique(after(JobRef::Id(JobId(1)))), twin]);
    assert_eq!(log.status(2), Status::Canceled);
}
