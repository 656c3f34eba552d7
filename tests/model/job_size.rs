//! Regression tests for a job's size limit. Each test is the minimal form of a bug that the property test found.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{CancelHow, Command, FinishReport, Free, JobEdit, LeaseAction, PolicyChange, PoolChange, WorkerChange},
    ids::JobId,
    job::{Json, Needs, Spec, Status},
};

use crate::harness::{
    log::{Log, cancel, claim, spec, success},
    reference::Job,
};

const OUTPUT: usize = 64 << 10;

fn text(bytes: usize) -> Box<str> {
    "x".repeat(bytes).into()
}

/// Returns a log with one job that has this many ops. The ops are retried after every failure.
fn with_job(ops: usize) -> Log {
    let mut log = Log::new();
    let mut spec = spec();
    spec.ops = vec![spec.ops[0].clone(); ops];
    spec.unique = Some("one".into());
    log.submit(vec![spec]);
    log
}

fn job(log: &Log) -> &Job {
    &log.pair.model.jobs[&JobId(1)]
}

/// Claims and starts the job, and applies this action.
fn run(log: &mut Log, action: LeaseAction) -> CommandResponse {
    log.run(Command::Claim(claim(true)));
    let lease = job(log).leased_op().expect("nothing keeps the job from running").1.id;
    log.call(1, lease.0, action)
}

fn success_with(result: usize, output: usize) -> LeaseAction {
    let LeaseAction::Success { jobs, atomic_children, mut report, .. } = success(None) else { panic!("it is one") };
    report.stdout = Some(text(output));
    LeaseAction::Success { result: Some(Json(text(result))), jobs, atomic_children, report }
}

fn interrupted(output: usize) -> LeaseAction {
    let report = Box::new(FinishReport { stdout: Some(text(output)), ..FinishReport::default() });
    LeaseAction::Failure { fail_reason: "interrupted".into(), retryable: None, delay_ms: None, report }
}

fn touch(lines: usize) -> LeaseAction {
    let log = vec![("note".into(), text(4_096)); lines];
    LeaseAction::Touch { log, log_seq: None, progress: None, checkpoint: None }
}

fn is_ok(answer: &CommandResponse) -> bool {
    matches!(answer, CommandResponse::Leases { results, .. } if results[0].is_ok())
}

/// Regression: outputs were counted first and used the space that the result needed, so the job became too large.
#[test]
fn finish_near_size_limit_stores_result_before_outputs() {
    let mut log = with_job(1);
    let free_bytes = job(&log).free_bytes();
    assert!(is_ok(&run(&mut log, success_with(free_bytes - 100, OUTPUT))));
    assert!(job(&log).has_omitted());
    assert_eq!(job(&log).free_bytes(), 100);
}

/// Regression: the finish was rejected for a result that would not have been stored, so the job could not finish.
#[test]
fn finish_canceled_job_with_oversized_result_is_accepted() {
    let mut log = with_job(1);
    let free_bytes = job(&log).free_bytes();
    log.run(Command::Claim(claim(true)));
    log.run(cancel(1, CancelHow::Kill));
    assert!(is_ok(&log.call(1, 1, success_with(free_bytes + 1, 0))));
    assert_eq!(log.status(1), Status::Canceled);
}

/// Log lines are evicted for new outputs, but not for outputs that are themselves evicted.
#[test]
fn evict_attempt_frees_space_before_log_lines() {
    let mut log = with_job(2);
    (0..10).for_each(|_| assert!(is_ok(&run(&mut log, interrupted(OUTPUT)))));
    log.run(Command::Claim(claim(true)));
    log.call(1, 11, touch(10));
    let lines = job(&log).log_bytes();
    let free_bytes = job(&log).free_bytes();

    assert!(is_ok(&log.call(1, 11, success_with(free_bytes - lines + 4_000, 0))));

    assert_eq!(job(&log).log_dropped, 0);
    assert_eq!(job(&log).free_bytes(), lines - 4_000 + OUTPUT);
}

/// Regression: evicting an attempt freed space for its omitted outputs, although they had used no space.
#[test]
fn evict_attempt_with_omitted_outputs_frees_no_space() {
    let mut log = with_job(2);
    let free_bytes = job(&log).free_bytes();
    run(&mut log, success_with(free_bytes - 10, 0));
    (0..30).for_each(|_| assert!(is_ok(&run(&mut log, interrupted(OUTPUT)))));
    assert_eq!(job(&log).free_bytes(), 10);
}

/// Regression: when a reason without an attempt replaced an attempt, the space of its outputs was never freed.
#[test]
fn record_reason_without_attempt_frees_evicted_attempt_space() {
    let mut log = with_job(1);
    (0..10).for_each(|_| assert!(is_ok(&run(&mut log, interrupted(OUTPUT)))));
    let full = job(&log).free_bytes();

    let needs = Some(Needs { ram_mb: 200, ..Needs::default() });
    let needy = Spec { needs, ..spec_of(&log) };
    edit(&mut log, needy);
    let grown = full - job(&log).free_bytes();

    let resources = Some(Free { ram_mb: Some(100), ..Free::default() });
    let worker = WorkerChange::Put { id: "w".into(), info: Json("{}".into()), ttl_ms: 10_000, resources };
    let policy = PolicyChange { hold_impossible: Some(true), ..PolicyChange::default() };
    let pool = PoolChange { size: Some(0), ..PoolChange::default() };
    for command in [Command::Pool(pool), Command::Policy(policy), Command::Worker(worker)] {
        log.run(command);
    }

    log.run(Command::Tick { hold_wall: false });
    assert_eq!(log.status(1), Status::Suspended);
    assert_eq!(job(&log).free_bytes() + grown, full + OUTPUT);
}

fn edit(log: &mut Log, spec: Spec) -> CommandResponse {
    log.run(Command::Edit { id: JobId(1), edit: Box::new(JobEdit { spec: Ok(Some(Arc::new(spec))), read_at: None }) })
}

/// Regression: the edit ignored the data that the job already stored.
#[test]
fn edit_exceeding_size_limit_with_stored_data_is_rejected() {
    let mut log = with_job(2);
    let free_bytes = job(&log).free_bytes();
    run(&mut log, success_with(free_bytes - 1_000, 0));
    let grown = |by: usize| Spec { comment: Some(text(by)), ..spec_of(&log) };
    let fits = grown(1_000);
    let oversized = grown(1_001);

    assert!(
        matches!(edit(&mut log, oversized), CommandResponse::Jobs(jobs) if jobs[0].as_ref().is_err_and(|why| why.code() == "too_large"))
    );

    assert!(matches!(edit(&mut log, fits), CommandResponse::Jobs(jobs) if jobs[0].is_ok()));
    assert_eq!(job(&log).free_bytes(), 0);
}

fn spec_of(log: &Log) -> Spec {
    Spec::clone(&job(log).spec)
}

/// Regression: the log lines were retained, so the job became too large.
#[test]
fn edit_with_larger_spec_evicts_log_lines() {
    let mut log = with_job(2);
    let free_bytes = job(&log).free_bytes();
    run(&mut log, success_with(free_bytes - 20_000, 0));
    run(&mut log, touch(4));
    log.call(1, 2, interrupted(0));

    let grown = Spec { comment: Some(text(4_000)), ..spec_of(&log) };
    assert!(matches!(edit(&mut log, grown), CommandResponse::Jobs(jobs) if jobs[0].is_ok()));

    assert_eq!(job(&log).log_dropped, 1);
}

/// Regression: groups that a second submission added did not count toward the size.
#[test]
fn submit_duplicate_counts_added_groups_toward_size_limit() {
    let mut log = with_job(2);
    let free_bytes = job(&log).free_bytes();
    let duplicate = |group: &str| Spec { unique: Some("one".into()), groups: [group.into()].into(), ..spec() };

    log.submit(vec![duplicate("etl")]);
    assert_eq!(job(&log).free_bytes(), free_bytes - 3);

    run(&mut log, success_with(free_bytes - 3 - 5, 0));
    log.submit(vec![duplicate("nightly")]);
    assert_eq!(job(&log).spec.groups.len(), 1, "there is no room for its name");

    log.submit(vec![duplicate("night")]);
    assert_eq!(job(&log).spec.groups.len(), 2);
    assert_eq!(job(&log).free_bytes(), 0);
}
