//! Tests for whether a live job is stored as a row, a bit or a grant, and for which rows remain after a job finishes.

use std::sync::Arc;

use raftq_types::{
    applied::{ClaimGrant, CommandResponse},
    command::{Claim, ClaimTarget, Command, LeaseAction, LeaseItem},
    ids::{JobId, Priority},
    job::{Depends, FailureRule, FinalStatuses, JobRef, Json, OpSpec, Payload, Spec, Status},
};

use crate::{
    rows::{Row, RowKey, RowReader, live, submitted_only::SPEC_BYTES_MAX},
    testing::TestReplica,
};

fn spec(edit: impl FnOnce(&mut Spec)) -> Arc<Spec> {
    let mut spec = Spec::of_ops(vec![OpSpec::new("x", Payload::Args(Json("1".into())))]);
    edit(&mut spec);
    Arc::new(spec)
}

fn submit(replica: &mut TestReplica, specs: impl IntoIterator<Item = Arc<Spec>>) {
    let jobs = specs.into_iter().map(Ok).collect();
    replica.apply("", None, Command::Submit { jobs, atomic: false });
}

fn has_row(replica: &TestReplica, id: u64) -> bool {
    replica.rows.get(&RowKey::Live(JobId(id))).is_some()
}

/// The bits of the jobs that were only submitted, by span.
fn fresh_rows(replica: &TestReplica) -> Vec<(u64, u64)> {
    let mut spans = Vec::new();
    replica.rows.scan(&RowKey::Fresh(0), None, &mut |key, row| {
        let (RowKey::Fresh(span), Row::Count(bits)) = (key, row) else { panic!("bits") };
        spans.push((span, bits));
        true
    });
    spans
}

#[test]
fn submitted_jobs_use_one_row_each_until_modified() {
    let mut replica = TestReplica::default();
    submit(&mut replica, [spec(|_| ())]);
    let rows_before = replica.rows.rows.len();

    submit(&mut replica, (0..128).map(|_| spec(|_| ())));
    assert_eq!(replica.rows.rows.len() - rows_before, 128 + 2, "128 specs, and the bits of two more spans");
    assert_eq!(fresh_rows(&replica), [(0, u64::MAX - 1), (1, u64::MAX), (2, 0b11)]);

    replica.apply("", None, Command::Priority { ids: vec![JobId(128)], priority: Priority(3) });
    assert!(has_row(&replica, 128));
    assert!(!has_row(&replica, 129));
    assert_eq!(fresh_rows(&replica)[2], (2, 0b10));

    let live = |id| live::read_job(&replica.rows, JobId(id)).map(|job| job.ops[0].priority);
    assert_eq!(live(128), Some(Priority(3)));
    assert_eq!(live(129), Some(Priority(0)));
    assert_eq!(live(130), None);
}

#[test]
fn removed_jobs_leave_no_bits() {
    let mut replica = TestReplica::default();
    submit(&mut replica, (0..3).map(|_| spec(|_| ())));
    replica.apply("", None, Command::Delete { ids: vec![JobId(1), JobId(2), JobId(3)] });
    assert_eq!(fresh_rows(&replica), []);
    assert_eq!(live::read_job(&replica.rows, JobId(2)), None);
}

#[test]
fn jobs_with_state_beyond_spec_get_row_immediately() {
    let mut replica = TestReplica::default();
    let on = Depends { on: JobRef::Back(1), accept: FinalStatuses::default() };
    let large = "x".repeat(SPEC_BYTES_MAX as usize);

    submit(
        &mut replica,
        [
            spec(|spec| spec.unique = Some("u".into())),
            spec(|spec| spec.ops[0].depends = vec![on]),
            spec(|spec| spec.comment = Some(large.into())),
        ],
    );
    assert_eq!([1, 2, 3].map(|id| has_row(&replica, id)), [false, true, true]);

    // A second submission with the same unique key adds its groups, and changes nothing else.
    submit(&mut replica, [spec(|spec| (spec.unique, spec.groups) = (Some("u".into()), ["g".into()].into()))]);
    assert!(has_row(&replica, 1));
    assert_eq!(fresh_rows(&replica), []);
}

/// A span with few jobs is loaded with point lookups, and a span with many jobs is loaded with one scan.
#[test]
fn load_succeeds_for_sparse_and_dense_spans() {
    for retained in [1, 2, 20, 47, 48, 63] {
        let mut replica = TestReplica::default();
        submit(&mut replica, (0..200).map(|_| spec(|_| ())));
        let removed = (64..128).filter(|id| id % 64 >= retained).map(JobId).collect();
        // After each entry, the harness reloads the state from its rows and compares the two states.
        replica.apply("", None, Command::Delete { ids: removed });
        assert_eq!(fresh_rows(&replica)[1].1.count_ones(), retained as u32);
    }
}

fn claim(replica: &mut TestReplica, ids: impl IntoIterator<Item = u64>, start: bool) -> Vec<ClaimGrant> {
    let wanted = ClaimTarget::Ids(ids.into_iter().map(JobId).collect());
    let applied = replica.apply("", None, Command::Claim(Claim { start, ..Claim::of("w", wanted) }));
    let CommandResponse::Claimed(claimed) = applied.answers.into_iter().next().expect("one answer") else {
        panic!("claimed")
    };
    claimed.into_iter().map(|grant| grant.unwrap()).collect()
}

fn call(replica: &mut TestReplica, claimed: &[ClaimGrant], action: &LeaseAction) {
    let item = |grant: &ClaimGrant| LeaseItem { job: grant.job, lease: grant.lease, action: action.clone() };
    replica.apply("", None, Command::Leases { items: claimed.iter().map(item).collect(), claim: None });
}

fn success() -> LeaseAction {
    LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report: Box::default() }
}

fn kinds(replica: &TestReplica, of: fn(&RowKey) -> bool) -> usize {
    replica.rows.rows.keys().filter(|key| of(key)).count()
}

/// How many jobs are stored as grants, by span.
fn granted_rows(replica: &TestReplica) -> Vec<(u64, u32)> {
    let mut spans = Vec::new();
    replica.rows.scan(&RowKey::Granted(0), None, &mut |key, row| {
        let (RowKey::Granted(span), Row::Grants(grants)) = (key, row) else { panic!("grants") };
        spans.push((span, grants.bits().count_ones()));
        true
    });
    spans
}

#[test]
fn claimed_jobs_share_rows_until_modified() {
    let mut replica = TestReplica::default();
    submit(&mut replica, (0..200).map(|_| spec(|_| ())));
    let started = claim(&mut replica, 1..=100, true);
    replica.advance(5);
    let reserved = claim(&mut replica, 101..=130, false);

    assert_eq!(granted_rows(&replica), [(0, 63), (1, 64), (2, 3)]);
    assert_eq!(kinds(&replica, |key| matches!(key, RowKey::Live(_))), 0);
    let status = |replica: &TestReplica, id| live::read_job(&replica.rows, JobId(id)).map(|job| job.status());
    let statuses = [1, 100, 101, 131].map(|id| status(&replica, id));
    assert_eq!(statuses, [Status::Running, Status::Running, Status::Reserved, Status::Queued].map(Some));

    // A touch or a start after a claim requires a separate row for the job. Finishing the job removes the grant.
    let touch = LeaseAction::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: None };
    call(&mut replica, &started[..1], &touch);
    call(&mut replica, &reserved[..1], &LeaseAction::Start { host: None, pid: None });
    call(&mut replica, &started[1..63], &success());

    assert!(has_row(&replica, 1));
    assert!(has_row(&replica, 101));
    assert!(!has_row(&replica, 64));
    assert_eq!(granted_rows(&replica), [(1, 63), (2, 3)]);
    assert_eq!(status(&replica, 2), None);
    assert_eq!(status(&replica, 64), Some(Status::Running));
}

#[test]
fn modified_jobs_get_own_row_when_claimed() {
    let mut replica = TestReplica::default();
    submit(&mut replica, (0..2).map(|_| spec(|_| ())));
    replica.apply("", None, Command::Priority { ids: vec![JobId(1)], priority: Priority(-1) });

    let claimed = claim(&mut replica, [1, 2], true);
    assert!(has_row(&replica, 1));
    assert!(!has_row(&replica, 2));

    // A released job is requeued, but is no longer in the state in which it was submitted.
    call(&mut replica, &claimed[1..], &LeaseAction::Release { reason: None, delay_ms: 0 });
    claim(&mut replica, [2], true);
    assert!(has_row(&replica, 2));
    assert_eq!(granted_rows(&replica), []);
}

#[test]
fn sole_attempt_is_stored_inline_with_finished_job() {
    let mut replica = TestReplica::default();
    submit(&mut replica, (0..64).map(|_| spec(|_| ())));
    let claimed = claim(&mut replica, 1..=64, true);

    call(&mut replica, &claimed, &success());

    let own = |replica: &TestReplica| kinds(replica, |key| matches!(key, RowKey::Attempt(..)));
    let ends = |replica: &TestReplica| kinds(replica, |key| matches!(key, RowKey::EndedAt(..)));
    assert_eq!(own(&replica), 0, "64 jobs ended at once, in two spans");
    assert_eq!(ends(&replica), 2, "64 jobs ended at once, in two spans");

    replica.apply("", None, Command::Archive { ids: vec![JobId(7)] });
    let Some(Row::Done(job, attempt)) = replica.rows.get(&RowKey::Archived(JobId(7))) else { panic!("archived") };
    assert!(job.archived);
    assert_eq!(attempt.lease, claimed[6].lease);
}

#[test]
fn attempt_gets_own_row_when_job_is_retried() {
    let mut replica = TestReplica::default();
    submit(&mut replica, [spec(|spec| spec.policy.on_failure = FailureRule::Error)]);
    let failure = || LeaseAction::Failure {
        fail_reason: "error".into(),
        retryable: Some(false),
        delay_ms: None,
        report: Box::default(),
    };

    let first = claim(&mut replica, [1], true);
    call(&mut replica, &first, &failure());
    assert!(matches!(replica.rows.get(&RowKey::Ended(JobId(1))), Some(Row::Done(..))));

    replica.apply("", None, Command::Requeue { ids: vec![JobId(1)] });
    let retained = |replica: &TestReplica, slot| match replica.rows.get(&RowKey::Attempt(JobId(1), 0, slot)) {
        Some(Row::Attempt(attempt)) => Some(attempt.lease),
        _ => None,
    };
    assert_eq!(retained(&replica, 0), Some(first[0].lease));
    assert_eq!(retained(&replica, 1), None);

    let second = claim(&mut replica, [1], true);
    call(&mut replica, &second, &failure());
    assert!(matches!(replica.rows.get(&RowKey::Ended(JobId(1))), Some(Row::Job(_))));
    assert_eq!(retained(&replica, 0), Some(first[0].lease));
    assert_eq!(retained(&replica, 1), Some(second[0].lease));
}
