//! Tests of the duties over the bare core, without Raft and disks. The only command is `sleep`.

#[cfg(test)]
pub mod harness;
mod notifications;
mod prefetch;
mod resources;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raftq_core::{
    State,
    query::wait_reasons::WaitReason,
    rows::{Row, RowKey, RowReader},
};
use raftq_types::{
    access::{AuthMode, Role, Roles},
    applied::{ClaimGrant, CommandResponse},
    command::{
        CancelHow, Claim, ClaimTarget, Command, FinishReport, Free, LeaseAction, LeaseItem, NewToken, PolicyChange,
        PoolChange, TokenChange, WorkerChange,
    },
    ids::JobId,
    job::{FailureRule, Json, KIND_EXEC, KIND_EXEC_AS, Needs, OpSpec, Payload, RunPolicy, Spec, Status},
    limits,
    refusal::Refusal,
    schedule::NextSlot,
};
use serde_json::json;

use super::{
    LeaderTasks,
    queue_handle::{ProposalOutcome, QueueHandle},
    tests::harness::{InjectedFault, LeaderHarness},
};

/// A bench that is the leader, with a pool of the given size.
struct PoolFixture {
    bench: LeaderHarness,
    duties: LeaderTasks,
    _scratch: tempfile::TempDir,
}

impl PoolFixture {
    fn new(size: u32) -> Self {
        let scratch = tempfile::tempdir().expect("a directory");
        let bench = LeaderHarness::new();
        let duties = bench.start_tasks(scratch.path(), size);
        bench.set_leader(true);
        Self { bench, duties, _scratch: scratch }
    }

    fn running(&self) -> usize {
        self.bench.with_state(|state, _| state.pool_leases().count())
    }

    async fn until_running(&self, wanted: usize) {
        poll(|| self.running() == wanted, "number of running jobs").await;
    }
}

async fn poll(mut reached: impl FnMut() -> bool, what: &str) {
    let deadline = Instant::now() + Duration::from_secs(10);
    while !reached() {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn pool(change: PoolChange) -> Command {
    Command::Pool(change)
}

#[tokio::test]
async fn pool_seeds_its_settings_once_and_runs_jobs() {
    let stage = PoolFixture::new(2);
    let jobs: Vec<JobId> = (0..5).map(|_| stage.bench.submit_sleep(0.01)).collect();
    for job in jobs {
        stage.bench.wait_for_status(job, Status::Success).await;
    }
    let archive_after_ms = || stage.bench.with_state(|state, _| state.settings().archive_after_ms);
    poll(|| archive_after_ms() == Some(7 * 86_400_000), "ended jobs are listed for a week").await;
    stage.bench.apply(pool(PoolChange { size: Some(1), ..PoolChange::default() }));
    stage.bench.apply(Command::Policy(PolicyChange { archive_after_ms: Some(None), ..PolicyChange::default() }));
    stage.bench.set_leader(false);
    stage.bench.set_leader(true);
    let job = stage.bench.submit_sleep(0.01);
    stage.bench.wait_for_status(job, Status::Success).await;
    assert_eq!(stage.bench.with_state(|state, _| state.pool().size), 1, "the file is not asked again");
    assert_eq!(archive_after_ms(), None, "nor are the first settings given again");
    stage.duties.stop().await;
}

#[tokio::test]
async fn pool_respects_size_and_resizing() {
    let stage = PoolFixture::new(2);
    let jobs: Vec<JobId> = (0..4).map(|_| stage.bench.submit_sleep(30.0)).collect();
    stage.until_running(2).await;
    stage.bench.apply(pool(PoolChange { size: Some(3), ..PoolChange::default() }));
    stage.until_running(3).await;
    stage.bench.apply(pool(PoolChange { size: Some(1), ..PoolChange::default() }));
    stage.bench.apply(Command::Cancel { ids: vec![jobs[0]], how: CancelHow::Kill, reason: None });
    stage.bench.wait_for_status(jobs[0], Status::Canceled).await;
    assert_eq!((stage.running(), stage.bench.status(jobs[3])), (2, Status::Queued), "shrinking lets running ones end");
    stage.duties.stop().await;
}

/// The jobs finish a millisecond apart. Without batching, each job would produce a separate entry.
#[tokio::test]
async fn busy_pool_batches_finish_reports() {
    let stage = PoolFixture::new(32);
    let jobs: Vec<JobId> = (0..32).map(|job| stage.bench.submit_sleep(0.3 + 0.001 * f64::from(job))).collect();
    stage.until_running(32).await;
    let index = || stage.bench.with_state(|state, _| state.position().index.0);
    let before = index();
    for job in jobs {
        stage.bench.wait_for_status(job, Status::Success).await;
    }
    let entries = index() - before;
    assert!(entries <= 24, "{entries} entries for 32 ends");
    stage.duties.stop().await;
}

/// The commands of the bench's pool could read the node's files.
#[tokio::test]
async fn pool_runs_no_commands_as_node_user_when_tokens_are_required() {
    let stage = PoolFixture::new(2);
    let args = Payload::Args(Json(r#"{"shell": "true"}"#.into()));
    let spec = Spec::of_ops(vec![OpSpec::new(KIND_EXEC, args)]);
    stage.bench.apply(Command::AuthMode(AuthMode::RequireApart));
    stage.bench.apply(Command::Submit { jobs: vec![Ok(spec.into())], atomic: false });
    let held = stage.bench.with_state(|state, _| state.counters().last_job);
    let sleeps = stage.bench.submit_sleep(0.01);
    stage.bench.wait_for_status(sleeps, Status::Success).await;
    assert_eq!(stage.bench.status(held), Status::Queued);
    stage.bench.apply(Command::AuthMode(AuthMode::RequireSameUser));
    stage.bench.wait_for_status(held, Status::Running).await;
    stage.duties.stop().await;
}

/// The bench's machine has two cores and 1000 MB.
#[tokio::test]
async fn pool_respects_machine_capacity() {
    let stage = PoolFixture::new(10);
    let cores = |cores_milli| Needs { cores_milli, ..Needs::default() };
    let large: Vec<JobId> = (0..3).map(|_| stage.bench.submit_sleep_with(30.0, cores(900), None)).collect();
    stage.until_running(2).await;
    let small = stage.bench.submit_sleep_with(30.0, cores(200), None);
    let too_large = stage.bench.submit_sleep_with(30.0, cores(2_001), None);
    stage.bench.wait_for_status(small, Status::Running).await;
    let unsaid: Vec<JobId> = (0..6).map(|_| stage.bench.submit_sleep(30.0)).collect();
    stage.until_running(9).await;
    assert!(
        unsaid.iter().all(|job| stage.bench.status(*job) == Status::Running),
        "what says nothing is packed by slots"
    );
    assert_eq!(stage.bench.status(large[2]), Status::Queued, "a slot is free, and no core");
    stage.bench.apply(Command::Cancel { ids: vec![large[0]], how: CancelHow::Kill, reason: None });
    stage.bench.wait_for_status(large[2], Status::Running).await;
    assert_eq!(stage.bench.status(too_large), Status::Queued);
    stage.duties.stop().await;
}

#[tokio::test]
async fn pool_packs_by_learned_resources() {
    let stage = PoolFixture::new(10);
    let memory = |ram_mb| Needs { ram_mb, ..Needs::default() };
    let teacher = stage.bench.submit_sleep_with(0.0, memory(600), Some("g"));
    stage.bench.wait_for_status(teacher, Status::Success).await;
    for _ in 0..5 {
        stage.bench.submit_sleep_with(30.0, memory(600), Some("g"));
    }
    stage.until_running(5).await;
    stage.duties.stop().await;
}

#[tokio::test]
async fn pool_counts_grants_with_lost_response() {
    let stage = PoolFixture::new(10);
    let needs = Needs { ram_mb: 600, ..Needs::default() };
    let first = stage.bench.submit_sleep_with(30.0, needs, None);
    stage.bench.wait_for_status(first, Status::Running).await;
    stage.bench.inject_fault(InjectedFault::ResponseLost);
    let second = stage.bench.submit_sleep_with(0.0, Needs { ram_mb: 400, ..needs }, None);
    stage.bench.wait_for_status(second, Status::Success).await;
    let third = stage.bench.submit_sleep_with(30.0, needs, None);
    let last = stage.bench.submit_sleep(0.0);
    stage.bench.wait_for_status(last, Status::Success).await;
    assert_eq!(stage.bench.status(third), Status::Queued);
    stage.duties.stop().await;
}

#[tokio::test]
async fn pool_registers_on_becoming_leader() {
    let stage = PoolFixture::new(2);
    let known = || stage.bench.with_state(|state, _| state.workers().get("pool-1").and_then(|worker| worker.resources));
    poll(|| known().is_some_and(|free| free.cores_milli == Some(2_000)), "the pool is in the registry").await;
    let too_large = stage.bench.submit_sleep_with(0.0, Needs { cores_milli: 2_001, ..Needs::default() }, None);
    let why = stage.bench.with_state(|state, _| state.wait_reasons(too_large));
    assert_eq!(why, [WaitReason::NoFittingWorker]);
    let first = stage.bench.submit_sleep(0.0);
    stage.bench.wait_for_status(first, Status::Success).await;
    stage.bench.apply(Command::Policy(PolicyChange { bury_impossible: Some(true), ..PolicyChange::default() }));
    stage.bench.wait_for_status(too_large, Status::Buried).await;
    assert!(stage.bench.with_state(|state, _| state.workers()["pool-1"].is_pool()), "and no heartbeat keeps it there");
    stage.duties.stop().await;
}

#[tokio::test]
async fn pool_of_removed_node_is_deregistered_after_failover() {
    let stage = PoolFixture::new(2);
    let known = |pool: &str| stage.bench.with_state(|state, _| state.workers().contains_key(pool));
    let machine = Free { cores_milli: Some(8_000), ..Free::default() };
    for id in ["pool-2", "pool-3"] {
        let info = Json(r#"{"kind": "pool"}"#.into());
        stage.bench.apply(Command::Worker(WorkerChange::Pool { id: id.into(), info, resources: machine }));
    }
    poll(|| known("pool-1"), "the pool is in the registry").await;
    stage.bench.apply(Command::Policy(PolicyChange { bury_impossible: Some(true), ..PolicyChange::default() }));
    let large = stage.bench.submit_sleep_with(0.0, Needs { cores_milli: 4_000, ..Needs::default() }, None);
    stage.bench.remove_member(3);
    poll(|| !known("pool-3"), "its pool goes, too").await;
    assert!(known("pool-1") && known("pool-2"), "members' pools stay");
    assert_eq!(stage.bench.status(large), Status::Queued, "node 2 could hold it");

    stage.bench.set_leader(false);
    stage.bench.remove_member(2);
    stage.bench.set_leader(true);
    stage.bench.wait_for_status(large, Status::Buried).await;
    assert!(known("pool-1") && !known("pool-2"));
    stage.duties.stop().await;
}

#[tokio::test]
async fn pool_inactive_runs_nothing_until_active() {
    let stage = PoolFixture::new(2);
    stage.bench.wait_for_status(stage.bench.submit_sleep(0.0), Status::Success).await;
    stage.bench.apply(pool(PoolChange { active: Some(false), ..PoolChange::default() }));
    let job = stage.bench.submit_sleep(0.0);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(stage.bench.status(job), Status::Queued);
    stage.bench.apply(pool(PoolChange { active: Some(true), ..PoolChange::default() }));
    stage.bench.wait_for_status(job, Status::Success).await;
    stage.duties.stop().await;
}

#[tokio::test]
async fn claim_with_lost_response_still_runs() {
    let stage = PoolFixture::new(1);
    stage.bench.wait_for_status(stage.bench.submit_sleep(0.0), Status::Success).await;
    stage.bench.inject_fault(InjectedFault::ResponseLost);
    let job = stage.bench.submit_sleep(0.05);
    stage.bench.wait_for_status(job, Status::Success).await;
    assert_eq!(stage.bench.job(job).ops[0].runs().attempts, 1);
    stage.duties.stop().await;
}

#[tokio::test]
async fn slot_with_lost_response_is_filled_once() {
    let stage = PoolFixture::new(1);
    stage.bench.wait_for_status(stage.bench.submit_sleep(0.0), Status::Success).await;
    stage.bench.inject_fault(InjectedFault::ResponseLost);
    let jobs = [0.3, 0.0].map(|seconds| stage.bench.submit_sleep(seconds));
    for job in jobs {
        stage.bench.wait_for_status(job, Status::Success).await;
    }
    let [first, second] = jobs.map(|job| stage.bench.job(job));
    assert!(second.ops[0].runs().reserved_at.time() >= first.ended_at.time(), "the second job had no slot until then");
    stage.duties.stop().await;
}

#[tokio::test]
async fn job_submitted_in_the_entry_of_an_empty_claim_is_run() {
    let stage = PoolFixture::new(1);
    let first = stage.bench.submit_sleep(0.05);
    stage.bench.wait_for_status(first, Status::Running).await;
    stage.bench.append_to_next_entry(LeaderHarness::submission(0.0));
    stage.bench.wait_for_status(first, Status::Success).await;
    stage.bench.wait_for_status(JobId(first.0 + 1), Status::Success).await;
    stage.duties.stop().await;
}

#[tokio::test]
async fn finish_with_lost_response_is_retried() {
    let stage = PoolFixture::new(1);
    for mishap in [InjectedFault::NotProposed, InjectedFault::RequestLost, InjectedFault::ResponseLost] {
        let job = stage.bench.submit_sleep(0.05);
        stage.bench.wait_for_status(job, Status::Running).await;
        stage.bench.inject_fault(mishap);
        stage.bench.wait_for_status(job, Status::Success).await;
        assert_eq!(stage.bench.job(job).ops[0].runs().attempts, 1, "{mishap:?}");
    }
    stage.duties.stop().await;
}

#[tokio::test]
async fn lost_leadership_stops_commands_and_releases_jobs() {
    let stage = PoolFixture::new(1);
    let job = stage.bench.submit_sleep(30.0);
    stage.bench.wait_for_status(job, Status::Running).await;
    stage.bench.elect_other_node();
    stage.bench.wait_for_status(job, Status::Queued).await;
    let stored = stage.bench.job(job);
    assert_eq!((stored.ops[0].runs().attempts, stored.ops[0].runs().lost), (0, 0), "neither an attempt nor a loss");
    stage.duties.stop().await;
}

#[tokio::test]
async fn at_most_once_job_is_not_rerun_by_same_leader() {
    for another_led in [false, true] {
        let stage = PoolFixture::new(1);
        let job = stage.bench.submit_sleep_once(30.0);
        stage.bench.wait_for_status(job, Status::Running).await;
        stage.bench.lose_quorum();
        poll(|| stage.bench.was_proposed_without_leader(), "the command is dead, and the pool tries to report it")
            .await;
        if another_led {
            stage.bench.elect_other_node();
            stage.bench.lose_quorum();
        }
        stage.bench.set_leader(true);
        stage.bench.wait_for_status(job, Status::Buried).await;
        let runs = stage.bench.job(job).ops[0].runs().clone();
        assert_eq!((runs.attempts, runs.lost), (1, 1), "another led: {another_led}");
        stage.duties.stop().await;
    }
}

#[tokio::test]
async fn claim_with_late_response_is_run_by_same_leader() {
    let stage = PoolFixture::new(1);
    let first = stage.bench.submit_sleep(0.1);
    stage.bench.wait_for_status(first, Status::Running).await;
    let job = stage.bench.submit_sleep_once(0.1);
    stage.bench.inject_fault(InjectedFault::QuorumLost);
    poll(|| stage.bench.status(job) == Status::Running, "it is granted").await;
    stage.bench.set_leader(true);
    stage.bench.wait_for_status(job, Status::Success).await;
    assert_eq!(stage.bench.job(job).ops[0].runs().attempts, 1);
    stage.duties.stop().await;
}

#[tokio::test]
async fn claim_granted_after_step_down_is_released_as_never_run() {
    let stage = PoolFixture::new(1);
    let first = stage.bench.submit_sleep(0.1);
    stage.bench.wait_for_status(first, Status::Running).await;
    // The pool claims this job in the entry that reports the end of the first one.
    let job = stage.bench.submit_sleep_once(30.0);
    stage.bench.inject_fault(InjectedFault::TermLost);
    poll(|| stage.bench.job(job).ops[0].runs().last.is_some(), "its lease has ended").await;
    let stored = stage.bench.job(job);
    let runs = stored.ops[0].runs();
    assert_eq!(
        (stored.status(), runs.attempts, runs.lost),
        (Status::Queued, 0, 0),
        "what must not run twice never ran"
    );
    stage.duties.stop().await;
}

#[tokio::test]
async fn finish_jobs_waits_for_running_jobs() {
    let stage = PoolFixture::new(1);
    let (first, second) = (stage.bench.submit_sleep(0.3), stage.bench.submit_sleep(0.0));
    stage.bench.wait_for_status(first, Status::Running).await;
    let handed = stage.duties.drain_handle().drain(Duration::from_secs(5)).await;
    assert_eq!(handed.interrupted, []);
    assert_eq!((stage.bench.status(first), stage.bench.status(second)), (Status::Success, Status::Queued));
    stage.duties.drain_handle().resume();
    stage.bench.wait_for_status(second, Status::Success).await;
    stage.duties.stop().await;
}

#[tokio::test]
async fn finish_jobs_interrupts_and_reports_unfinished_jobs() {
    let stage = PoolFixture::new(1);
    let job = stage.bench.submit_sleep(30.0);
    stage.bench.wait_for_status(job, Status::Running).await;
    let handed = stage.duties.drain_handle().drain(Duration::from_millis(50)).await;
    assert_eq!((handed.interrupted, stage.bench.status(job)), (vec![job], Status::Queued));
    stage.duties.stop().await;
}

#[tokio::test]
async fn tick_processes_due_deadlines() {
    let stage = PoolFixture::new(0);
    let wanted = ClaimTarget::Queues(vec!["default".into()]);
    let claim = Claim { lease_ms: Some(100), ..Claim::of("remote", wanted) };
    let job = stage.bench.submit_sleep(0.0);
    stage.bench.apply(Command::Claim(claim));
    assert_eq!(stage.bench.status(job), Status::Reserved);
    stage.bench.wait_for_status(job, Status::Queued).await;
    stage.duties.stop().await;
}

#[tokio::test]
async fn each_occurrence_creates_one_job_across_failover() {
    let stage = PoolFixture::new(1);
    stage.bench.schedule("s", 1_000);
    let taken = || stage.bench.with_state(|state, _| state.schedules().all()["s"].submitted);
    poll(|| taken() == 1, "a slot is taken").await;
    stage.bench.set_leader(false);
    stage.bench.set_leader(true);
    poll(|| taken() == 2, "another one is taken").await;
    let read = |state: &raftq_core::State, _: &dyn raftq_core::rows::RowReader| {
        let schedule = &state.schedules().all()["s"];
        (schedule.skipped, schedule.last.as_ref().map(|last| last.slot.0 - schedule.defined_at.0))
    };
    assert_eq!(stage.bench.with_state(read), (0, Some(2_000)), "one slot after the other");
    stage.bench.wait_for_status(JobId(2), Status::Success).await;
    stage.duties.stop().await;
}

/// Fails these jobs permanently.
fn fail(bench: &LeaderHarness, ids: Vec<JobId>, error: Option<Box<str>>) {
    let claim = Claim { start: true, ..Claim::of("remote", ClaimTarget::Ids(ids)) };
    let ProposalOutcome::Applied { answer: CommandResponse::Claimed(claimed), .. } = bench.apply(Command::Claim(claim))
    else {
        panic!("a claim is answered with jobs")
    };
    let item = |claimed: Result<ClaimGrant, Refusal>| {
        let ClaimGrant { job, lease, .. } = claimed.expect("it is ready");
        let report = Box::new(FinishReport { error: error.clone(), ..FinishReport::default() });
        let fail_reason = "odd".into();
        let action = LeaseAction::Failure { fail_reason, retryable: Some(false), delay_ms: None, report };
        LeaseItem { job, lease, action }
    };
    bench.apply(Command::Leases { items: claimed.into_iter().map(item).collect(), claim: None });
}

#[tokio::test]
async fn failure_creates_one_notification_job() {
    let stage = PoolFixture::new(0);
    stage.bench.apply(Command::PolicyAndFailureCommand(PolicyChange::default(), Some("mail ann".into())));
    let failed = stage.bench.submit_sleep(0.0);
    fail(&stage.bench, vec![failed], None);
    stage.bench.inject_fault(InjectedFault::ResponseLost);
    poll(|| stage.bench.with_state(|state, _| state.notices().is_empty()), "the failure is told").await;
    let jobs = || stage.bench.with_state(|state, _| state.jobs_after(JobId(0)).map(|job| job.id).collect::<Vec<_>>());
    assert_eq!(jobs(), [failed, JobId(2)]);
    fail(&stage.bench, vec![JobId(2)], None);
    assert!(stage.bench.with_state(|state, _| state.notices().is_empty()), "its own failure is not told");
    stage.duties.stop().await;
}

/// Every failure produces a notification that fits in the log, regardless of the job's size.
#[tokio::test]
async fn failure_notification_truncates_large_jobs() {
    let stage = PoolFixture::new(0);
    stage.bench.apply(Command::PolicyAndFailureCommand(PolicyChange::default(), Some("mail ann".into())));
    let args = json!({ "argv": ["cat", "f".repeat(900_000)], "cwd": "/" });
    let long = OpSpec::new(KIND_EXEC, Payload::Args(Json(args.to_string().into())));
    let jobs = vec![Ok(Arc::new(Spec { name: Some("n".repeat(200).into()), ..Spec::of_ops(vec![long]) })); 12];
    stage.bench.apply(Command::Submit { jobs, atomic: false });
    fail(&stage.bench, (1..=12).map(JobId).collect(), Some("r".repeat(limits::TEXT_BYTES_MAX).into()));
    poll(|| stage.bench.with_state(|state, _| state.notices().is_empty()), "the failures are told").await;
    let read_notifications = |state: &State, rows: &dyn RowReader| {
        let specs = state.jobs_after(JobId(12)).filter_map(|job| rows.get(&RowKey::Spec(job.id))?.into_spec());
        specs.map(|(spec, _)| spec.bytes()).collect::<Vec<_>>()
    };
    let notifications = stage.bench.with_state(read_notifications);
    assert!(notifications.len() == 12 && notifications.iter().all(|bytes| *bytes < 64 << 10), "{notifications:?}");
    stage.duties.stop().await;
}

#[tokio::test]
async fn failure_with_longest_error_is_notified() {
    let stage = PoolFixture::new(0);
    stage.bench.apply(Command::PolicyAndFailureCommand(PolicyChange::default(), Some("mail ann".into())));
    let job = stage.bench.submit_sleep(0.0);
    let claim = Claim { start: true, ..Claim::of("remote", ClaimTarget::Queues(vec!["default".into()])) };
    let ProposalOutcome::Applied { answer: CommandResponse::Claimed(claimed), .. } =
        stage.bench.apply(Command::Claim(claim))
    else {
        panic!("a claim is answered with jobs")
    };
    let error = Some("e".repeat(limits::TEXT_BYTES_MAX).into());
    let action = LeaseAction::Failure {
        fail_reason: "odd".into(),
        retryable: Some(false),
        delay_ms: None,
        report: Box::new(FinishReport { error, ..FinishReport::default() }),
    };
    let lease = claimed[0].as_ref().expect("granted").lease;
    let items = vec![LeaseItem { job, lease, action }];
    stage.bench.apply(Command::Leases { items, claim: None });
    poll(|| stage.bench.with_state(|state, _| state.notices().is_empty()), "the notice is taken").await;
    assert_eq!(stage.bench.status(JobId(2)), Status::Queued, "by a job that tells of it");
    stage.duties.stop().await;
}

/// The notification for a job that is not a command runs in the `default` queue.
#[tokio::test]
async fn failure_is_notified_when_submitter_cannot_run_commands() {
    let stage = PoolFixture::new(0);
    let token = NewToken {
        name: "ci".into(),
        user: "ci".into(),
        roles: Roles::from_roles([Role::Submit]),
        queues: vec!["build".into()],
        speaks_for_others: false,
        run_as: None,
        digest: [7; 32],
        expires_at: None,
    };
    let create = TokenChange::Create { id: "aaaaaaaa".into(), token: Box::new(token) };
    stage.bench.apply(Command::Token(create));
    stage.bench.apply(Command::AuthMode(AuthMode::Require));
    stage.bench.apply(Command::PolicyAndFailureCommand(PolicyChange::default(), Some("mail ops".into())));
    let failing = |kind: &str| {
        let op = OpSpec::new(kind, Payload::Args(Json(r#"{"shell":"true","run_as":"etl"}"#.into())));
        let policy = RunPolicy { on_failure: FailureRule::BuryAndRun("mail ci".into()), ..RunPolicy::for_ops(1) };
        let spec = Spec { queue: "build".into(), submitted_by: Some("ci".into()), policy, ..Spec::of_ops(vec![op]) };
        Ok(Arc::new(spec))
    };
    stage.bench.apply(Command::Submit { jobs: vec![failing("render"), failing(KIND_EXEC_AS)], atomic: false });
    fail(&stage.bench, vec![JobId(1), JobId(2)], None);
    poll(|| stage.bench.with_state(|state, _| state.notices().is_empty()), "the failures are told").await;
    let notification_of = |id: u64| {
        let row = stage.bench.with_state(|_, rows| rows.get(&RowKey::Spec(JobId(id))));
        let (spec, _) = row.and_then(Row::into_spec).expect("a job tells of it");
        let command = format!("{:?}", spec.ops[0].payload);
        (spec.queue.to_string(), command.contains("mail ci"), command.contains("etl"))
    };
    let (default, own) = ("default".to_owned(), "build".to_owned());
    assert_eq!(
        [notification_of(3), notification_of(4)],
        [(default, false, false), (own, true, true)],
        "and as the user of the failed command"
    );
    stage.duties.stop().await;
}

#[tokio::test]
async fn occurrence_is_held_while_wall_clock_is_untrusted() {
    let stage = PoolFixture::new(0);
    stage.bench.set_clock_skewed(true);
    stage.bench.schedule("s", 1_000);
    let next = || stage.bench.with_state(|state, _| state.schedules().all()["s"].next);
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(next(), NextSlot::Unplanned);
    stage.bench.set_clock_skewed(false);
    poll(|| next() != NextSlot::Unplanned, "it is planned").await;
    stage.duties.stop().await;
}
