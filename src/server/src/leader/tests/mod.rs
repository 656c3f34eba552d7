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
};
use serde_json::json;

use super::{
    LeaderTasks,
    queue_handle::{ProposalOutcome, QueueHandle},
    tests::harness::{InjectedFault, LeaderHarness},
};

/// A bench that is the leader, with a pool of the given size.
struct PoolFixture {
    queue: LeaderHarness,
    duties: LeaderTasks,
    _scratch: tempfile::TempDir,
}

impl PoolFixture {
    fn new(size: u32) -> Self {
        let scratch = tempfile::tempdir().unwrap();
        let queue = LeaderHarness::new();
        let duties = queue.start_tasks(scratch.path(), size);
        queue.set_leader(true);
        Self { queue, duties, _scratch: scratch }
    }

    fn running(&self) -> usize {
        self.queue.with_state(|state, _| state.pool_leases().count())
    }

    async fn until_running(&self, wanted: usize) {
        poll(|| self.running() == wanted, "number of running jobs").await;
    }
}

async fn poll(mut reached: impl FnMut() -> bool, condition: &str) {
    let deadline = Instant::now() + Duration::from_secs(10);
    while !reached() {
        assert!(Instant::now() < deadline, "{condition}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn pool(change: PoolChange) -> Command {
    Command::Pool(change)
}

#[tokio::test]
async fn pool_seeds_its_settings_once_and_runs_jobs() {
    let fixture = PoolFixture::new(2);
    let jobs: Vec<JobId> = (0..5).map(|_| fixture.queue.submit_sleep(0.01)).collect();
    for job in jobs {
        fixture.queue.wait_for_status(job, Status::Success).await;
    }

    let archive_after_ms = || fixture.queue.with_state(|state, _| state.settings().archive_after_ms);
    poll(|| archive_after_ms() == Some(7 * 86_400_000), "ended jobs are listed for a week").await;

    fixture.queue.apply(pool(PoolChange { size: Some(1), ..PoolChange::default() }));
    fixture.queue.apply(Command::Policy(PolicyChange { archive_after_ms: Some(None), ..PolicyChange::default() }));
    fixture.queue.set_leader(false);
    fixture.queue.set_leader(true);
    let job = fixture.queue.submit_sleep(0.01);
    fixture.queue.wait_for_status(job, Status::Success).await;

    assert_eq!(fixture.queue.with_state(|state, _| state.pool().size), 1, "the file is not asked again");
    assert_eq!(archive_after_ms(), None, "nor are the first settings given again");
    fixture.duties.stop().await;
}

#[tokio::test]
async fn pool_respects_size_and_resizing() {
    let fixture = PoolFixture::new(2);
    let jobs: Vec<JobId> = (0..4).map(|_| fixture.queue.submit_sleep(30.0)).collect();
    fixture.until_running(2).await;

    fixture.queue.apply(pool(PoolChange { size: Some(3), ..PoolChange::default() }));
    fixture.until_running(3).await;

    fixture.queue.apply(pool(PoolChange { size: Some(1), ..PoolChange::default() }));
    fixture.queue.apply(Command::Cancel { ids: vec![jobs[0]], how: CancelHow::Kill, reason: None });
    fixture.queue.wait_for_status(jobs[0], Status::Canceled).await;
    assert_eq!(fixture.running(), 2, "shrinking lets running ones end");
    assert_eq!(fixture.queue.status(jobs[3]), Status::Queued, "shrinking lets running ones end");

    fixture.duties.stop().await;
}

/// The jobs finish a millisecond apart. Without batching, each job would produce a separate entry.
#[tokio::test]
async fn busy_pool_batches_finish_reports() {
    let fixture = PoolFixture::new(32);
    let jobs: Vec<JobId> = (0..32).map(|job| fixture.queue.submit_sleep(0.3 + 0.001 * f64::from(job))).collect();
    fixture.until_running(32).await;
    let index = || fixture.queue.with_state(|state, _| state.position().index.0);
    let before = index();

    for job in jobs {
        fixture.queue.wait_for_status(job, Status::Success).await;
    }

    let entries = index() - before;
    assert!(entries <= 24, "{entries} entries for 32 ends");

    fixture.duties.stop().await;
}

/// The commands of the bench's pool could read the node's files.
#[tokio::test]
async fn pool_runs_no_commands_as_node_user_when_tokens_are_required() {
    let fixture = PoolFixture::new(2);
    let args = Payload::Args(Json(r#"{"shell": "true"}"#.into()));
    let spec = Spec::of_ops(vec![OpSpec::new(KIND_EXEC, args)]);

    fixture.queue.apply(Command::AuthMode(AuthMode::RequireApart));
    fixture.queue.apply(Command::Submit { jobs: vec![Ok(spec.into())], atomic: false });
    let held = fixture.queue.with_state(|state, _| state.counters().last_job);
    let sleeps = fixture.queue.submit_sleep(0.01);
    fixture.queue.wait_for_status(sleeps, Status::Success).await;
    assert_eq!(fixture.queue.status(held), Status::Queued);

    fixture.queue.apply(Command::AuthMode(AuthMode::RequireSameUser));
    fixture.queue.wait_for_status(held, Status::Running).await;

    fixture.duties.stop().await;
}

/// The bench's machine has two cores and 1000 MB.
#[tokio::test]
async fn pool_respects_machine_capacity() {
    let fixture = PoolFixture::new(10);
    let cores = |cores_milli| Needs { cores_milli, ..Needs::default() };
    let large: Vec<JobId> = (0..3).map(|_| fixture.queue.submit_sleep_with(30.0, cores(900), None)).collect();
    fixture.until_running(2).await;

    let small = fixture.queue.submit_sleep_with(30.0, cores(200), None);
    let too_large = fixture.queue.submit_sleep_with(30.0, cores(2_001), None);
    fixture.queue.wait_for_status(small, Status::Running).await;

    let without_needs: Vec<JobId> = (0..6).map(|_| fixture.queue.submit_sleep(30.0)).collect();
    fixture.until_running(9).await;
    assert!(
        without_needs.iter().all(|job| fixture.queue.status(*job) == Status::Running),
        "what says nothing is packed by slots"
    );
    assert_eq!(fixture.queue.status(large[2]), Status::Queued, "a slot is free, and no core");

    fixture.queue.apply(Command::Cancel { ids: vec![large[0]], how: CancelHow::Kill, reason: None });
    fixture.queue.wait_for_status(large[2], Status::Running).await;
    assert_eq!(fixture.queue.status(too_large), Status::Queued);
    fixture.duties.stop().await;
}

#[tokio::test]
async fn pool_packs_by_learned_resources() {
    let fixture = PoolFixture::new(10);
    let memory = |ram_mb| Needs { ram_mb, ..Needs::default() };
    let teacher = fixture.queue.submit_sleep_with(0.0, memory(600), Some("g"));
    fixture.queue.wait_for_status(teacher, Status::Success).await;
    for _ in 0..5 {
        fixture.queue.submit_sleep_with(30.0, memory(600), Some("g"));
    }
    fixture.until_running(5).await;
    fixture.duties.stop().await;
}

#[tokio::test]
async fn pool_counts_grants_with_lost_response() {
    let fixture = PoolFixture::new(10);
    let needs = Needs { ram_mb: 600, ..Needs::default() };
    let first = fixture.queue.submit_sleep_with(30.0, needs, None);
    fixture.queue.wait_for_status(first, Status::Running).await;

    fixture.queue.inject_fault(InjectedFault::ResponseLost);
    let second = fixture.queue.submit_sleep_with(0.0, Needs { ram_mb: 400, ..needs }, None);
    fixture.queue.wait_for_status(second, Status::Success).await;

    let third = fixture.queue.submit_sleep_with(30.0, needs, None);
    let last = fixture.queue.submit_sleep(0.0);
    fixture.queue.wait_for_status(last, Status::Success).await;
    assert_eq!(fixture.queue.status(third), Status::Queued);

    fixture.duties.stop().await;
}

#[tokio::test]
async fn pool_registers_on_becoming_leader() {
    let fixture = PoolFixture::new(2);
    let known =
        || fixture.queue.with_state(|state, _| state.workers().get("pool-1").and_then(|worker| worker.resources));
    poll(|| known().is_some_and(|free| free.cores_milli == Some(2_000)), "the pool is in the registry").await;

    let too_large = fixture.queue.submit_sleep_with(0.0, Needs { cores_milli: 2_001, ..Needs::default() }, None);
    let why = fixture.queue.with_state(|state, _| state.wait_reasons(too_large));
    assert_eq!(why, [WaitReason::NoFittingWorker]);
    let first = fixture.queue.submit_sleep(0.0);
    fixture.queue.wait_for_status(first, Status::Success).await;

    fixture.queue.apply(Command::Policy(PolicyChange { hold_impossible: Some(true), ..PolicyChange::default() }));
    fixture.queue.wait_for_status(too_large, Status::Suspended).await;
    assert!(
        fixture.queue.with_state(|state, _| state.workers()["pool-1"].is_pool()),
        "and no heartbeat keeps it there"
    );
    fixture.duties.stop().await;
}

#[tokio::test]
async fn pool_of_removed_node_is_deregistered_after_failover() {
    let fixture = PoolFixture::new(2);
    let known = |pool: &str| fixture.queue.with_state(|state, _| state.workers().contains_key(pool));
    let machine = Free { cores_milli: Some(8_000), ..Free::default() };
    for id in ["pool-2", "pool-3"] {
        let info = Json(r#"{"kind": "pool"}"#.into());
        fixture.queue.apply(Command::Worker(WorkerChange::Pool { id: id.into(), info, resources: machine }));
    }
    poll(|| known("pool-1"), "the pool is in the registry").await;
    fixture.queue.apply(Command::Policy(PolicyChange { hold_impossible: Some(true), ..PolicyChange::default() }));
    let large = fixture.queue.submit_sleep_with(0.0, Needs { cores_milli: 4_000, ..Needs::default() }, None);
    fixture.queue.remove_member(3);
    poll(|| !known("pool-3"), "its pool goes, too").await;
    assert!(known("pool-1"), "members' pools stay");
    assert!(known("pool-2"), "members' pools stay");
    assert_eq!(fixture.queue.status(large), Status::Queued, "node 2 could hold it");

    fixture.queue.set_leader(false);
    fixture.queue.remove_member(2);
    fixture.queue.set_leader(true);
    fixture.queue.wait_for_status(large, Status::Suspended).await;
    assert!(known("pool-1"));
    assert!(!known("pool-2"));
    fixture.duties.stop().await;
}

#[tokio::test]
async fn claim_with_lost_response_still_runs() {
    let fixture = PoolFixture::new(1);
    fixture.queue.wait_for_status(fixture.queue.submit_sleep(0.0), Status::Success).await;
    fixture.queue.inject_fault(InjectedFault::ResponseLost);
    let job = fixture.queue.submit_sleep(0.05);
    fixture.queue.wait_for_status(job, Status::Success).await;
    assert_eq!(fixture.queue.job(job).ops[0].runs().attempts, 1);
    fixture.duties.stop().await;
}

#[tokio::test]
async fn slot_with_lost_response_is_filled_once() {
    let fixture = PoolFixture::new(1);
    fixture.queue.wait_for_status(fixture.queue.submit_sleep(0.0), Status::Success).await;

    fixture.queue.inject_fault(InjectedFault::ResponseLost);
    let jobs = [0.3, 0.0].map(|seconds| fixture.queue.submit_sleep(seconds));
    for job in jobs {
        fixture.queue.wait_for_status(job, Status::Success).await;
    }

    let [first, second] = jobs.map(|job| fixture.queue.job(job));
    assert!(second.ops[0].runs().reserved_at.time() >= first.ended_at.time(), "the second job had no slot until then");

    fixture.duties.stop().await;
}

#[tokio::test]
async fn job_submitted_in_the_entry_of_an_empty_claim_is_run() {
    let fixture = PoolFixture::new(1);
    let first = fixture.queue.submit_sleep(0.05);
    fixture.queue.wait_for_status(first, Status::Running).await;
    fixture.queue.append_to_next_entry(LeaderHarness::submission(0.0));
    fixture.queue.wait_for_status(first, Status::Success).await;
    fixture.queue.wait_for_status(JobId(first.0 + 1), Status::Success).await;
    fixture.duties.stop().await;
}

#[tokio::test]
async fn finish_with_lost_response_is_retried() {
    let fixture = PoolFixture::new(1);
    for fault in [InjectedFault::NotProposed, InjectedFault::RequestLost, InjectedFault::ResponseLost] {
        let job = fixture.queue.submit_sleep(0.05);
        fixture.queue.wait_for_status(job, Status::Running).await;
        fixture.queue.inject_fault(fault);
        fixture.queue.wait_for_status(job, Status::Success).await;
        assert_eq!(fixture.queue.job(job).ops[0].runs().attempts, 1, "{fault:?}");
    }
    fixture.duties.stop().await;
}

#[tokio::test]
async fn lost_leadership_stops_commands_and_releases_jobs() {
    let fixture = PoolFixture::new(1);
    let job = fixture.queue.submit_sleep(30.0);
    fixture.queue.wait_for_status(job, Status::Running).await;

    fixture.queue.elect_other_node();
    fixture.queue.wait_for_status(job, Status::Queued).await;

    let stored = fixture.queue.job(job);
    assert_eq!(stored.ops[0].runs().attempts, 0, "neither an attempt nor a loss");
    assert_eq!(stored.ops[0].runs().lost, 0, "neither an attempt nor a loss");

    fixture.duties.stop().await;
}

#[tokio::test]
async fn at_most_once_job_is_not_rerun_by_same_leader() {
    for another_led in [false, true] {
        let fixture = PoolFixture::new(1);
        let job = fixture.queue.submit_sleep_once(30.0);
        fixture.queue.wait_for_status(job, Status::Running).await;

        fixture.queue.lose_quorum();
        poll(|| fixture.queue.was_proposed_without_leader(), "the command is dead, and the pool tries to report it")
            .await;
        if another_led {
            fixture.queue.elect_other_node();
            fixture.queue.lose_quorum();
        }

        fixture.queue.set_leader(true);
        fixture.queue.wait_for_status(job, Status::Suspended).await;
        let runs = fixture.queue.job(job).ops[0].runs().clone();
        assert_eq!(runs.attempts, 1, "another led: {another_led}");
        assert_eq!(runs.lost, 1, "another led: {another_led}");
        fixture.duties.stop().await;
    }
}

#[tokio::test]
async fn claim_with_late_response_is_run_by_same_leader() {
    let fixture = PoolFixture::new(1);
    let first = fixture.queue.submit_sleep(0.1);
    fixture.queue.wait_for_status(first, Status::Running).await;

    let job = fixture.queue.submit_sleep_once(0.1);
    fixture.queue.inject_fault(InjectedFault::QuorumLost);
    poll(|| fixture.queue.status(job) == Status::Running, "it is granted").await;
    fixture.queue.set_leader(true);

    fixture.queue.wait_for_status(job, Status::Success).await;
    assert_eq!(fixture.queue.job(job).ops[0].runs().attempts, 1);

    fixture.duties.stop().await;
}

#[tokio::test]
async fn claim_granted_after_step_down_is_released_as_never_run() {
    let fixture = PoolFixture::new(1);
    let first = fixture.queue.submit_sleep(0.1);
    fixture.queue.wait_for_status(first, Status::Running).await;

    // The pool claims this job in the entry that reports the end of the first one.
    let job = fixture.queue.submit_sleep_once(30.0);
    fixture.queue.inject_fault(InjectedFault::TermLost);
    poll(|| fixture.queue.job(job).ops[0].runs().last.is_some(), "its lease has ended").await;

    let stored = fixture.queue.job(job);
    let runs = stored.ops[0].runs();
    assert_eq!(stored.status(), Status::Queued, "what must not run twice never ran");
    assert_eq!(runs.attempts, 0, "what must not run twice never ran");
    assert_eq!(runs.lost, 0, "what must not run twice never ran");

    fixture.duties.stop().await;
}

#[tokio::test]
async fn finish_jobs_waits_for_running_jobs() {
    let fixture = PoolFixture::new(1);
    let first = fixture.queue.submit_sleep(0.3);
    let second = fixture.queue.submit_sleep(0.0);
    fixture.queue.wait_for_status(first, Status::Running).await;

    let outcome = fixture.duties.drain_handle().drain(Duration::from_secs(5)).await;
    assert_eq!(outcome.interrupted, []);
    assert_eq!(fixture.queue.status(first), Status::Success);
    assert_eq!(fixture.queue.status(second), Status::Queued);

    fixture.duties.drain_handle().resume();
    fixture.queue.wait_for_status(second, Status::Success).await;

    fixture.duties.stop().await;
}

#[tokio::test]
async fn finish_jobs_interrupts_and_reports_unfinished_jobs() {
    let fixture = PoolFixture::new(1);
    let job = fixture.queue.submit_sleep(30.0);
    fixture.queue.wait_for_status(job, Status::Running).await;
    let outcome = fixture.duties.drain_handle().drain(Duration::from_millis(50)).await;
    assert_eq!(outcome.interrupted, vec![job]);
    assert_eq!(fixture.queue.status(job), Status::Queued);
    fixture.duties.stop().await;
}

#[tokio::test]
async fn tick_processes_due_deadlines() {
    let fixture = PoolFixture::new(0);
    let wanted = ClaimTarget::Queues(vec!["default".into()]);
    let claim = Claim { lease_ms: Some(100), ..Claim::of("remote", wanted) };
    let job = fixture.queue.submit_sleep(0.0);

    fixture.queue.apply(Command::Claim(claim));
    assert_eq!(fixture.queue.status(job), Status::Reserved);

    fixture.queue.wait_for_status(job, Status::Queued).await;

    fixture.duties.stop().await;
}

#[tokio::test]
async fn each_occurrence_creates_one_job_across_failover() {
    let fixture = PoolFixture::new(1);
    fixture.queue.schedule("s", 1_000);
    let taken = || fixture.queue.with_state(|state, _| state.schedules().all()["s"].submitted);
    poll(|| taken() == 1, "a slot is taken").await;

    fixture.queue.set_leader(false);
    fixture.queue.set_leader(true);
    poll(|| taken() == 2, "another one is taken").await;

    let read = |state: &raftq_core::State, _: &dyn raftq_core::rows::RowReader| {
        let schedule = &state.schedules().all()["s"];
        (schedule.skipped, schedule.last.as_ref().map(|last| last.slot.0 - schedule.defined_at.0))
    };
    assert_eq!(fixture.queue.with_state(read), (0, Some(2_000)), "one slot after the other");
    fixture.queue.wait_for_status(JobId(2), Status::Success).await;

    fixture.duties.stop().await;
}

/// Fails these jobs permanently.
fn fail(queue: &LeaderHarness, ids: Vec<JobId>, error: Option<Box<str>>) {
    let claim = Claim { start: true, ..Claim::of("remote", ClaimTarget::Ids(ids)) };
    let ProposalOutcome::Applied { answer: CommandResponse::Claimed(claimed), .. } = queue.apply(Command::Claim(claim))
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
    queue.apply(Command::Leases { items: claimed.into_iter().map(item).collect(), claim: None });
}
