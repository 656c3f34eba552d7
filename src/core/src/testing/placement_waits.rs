//! Tests that neither a retry nor a reservation waits forever.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{Claim, Command, LeaseAction, WorkerCapabilities, WorkerChange, WorkerRegistration},
    ids::JobId,
    job::Json,
    limits,
    resources::{GPU, Supplies, Supply, UNIT_MILLI},
};

use crate::testing::leader::{TestLeader, claim, fail, granted_ids, succeed};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
const LEASE: &str = "lease=86400000";

fn one_gpu() -> Supplies {
    Supplies([(GPU.into(), Supply::Devices(vec![UNIT_MILLI]))].into())
}

fn register_gpu_worker(leader: &mut TestLeader, name: &str, queues: &[&str]) {
    leader.run(Command::Worker(WorkerChange::Register(Box::new(WorkerRegistration {
        id: name.into(),
        info: Json("{}".into()),
        ttl_ms: Some(limits::WORKER_TTL_MS_MAX),
        resources: None,
        queues: queues.iter().copied().map(Arc::from).collect(),
        capabilities: WorkerCapabilities { named_resources: one_gpu(), ..WorkerCapabilities::default() },
        gpu_ids: vec!["0".into()],
        claims: None,
        gpu_host: None,
    }))));
}

fn claim_with_gpu(leader: &mut TestLeader) -> Vec<JobId> {
    let claim = Claim { named_resources: one_gpu(), gpu_ids: vec!["0".into()], ..claim("worker=first queues=train") };
    let CommandResponse::Claimed(claimed) = leader.run(Command::Claim(claim)) else { panic!("expected grants") };
    granted_ids(&claimed)
}

/// Fails a job on the first of two workers. The second worker lists these queues, and never claims.
fn fail_gpu_job(leader: &mut TestLeader, other_queues: &[&str]) -> Vec<JobId> {
    register_gpu_worker(leader, "first", &["train"]);
    register_gpu_worker(leader, "second", other_queues);
    let job = leader.submit(&["queue=train gpu=1000 retries=3"]);
    assert_eq!(claim_with_gpu(leader), job);
    leader.call(&job, &fail());
    job
}

/// Lets time pass while the running jobs renew their leases.
fn wait(leader: &mut TestLeader, mut ms: u64) {
    let touch = LeaseAction::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: None };
    while ms > 0 {
        let elapsed = ms.min(DAY_MS / 2);
        ms -= elapsed;
        leader.replica.advance(elapsed);
        let running: Vec<JobId> = leader.replica.state.jobs_leased_by("w").collect();
        leader.call(&running, &touch);
        leader.tick();
    }
}

#[test]
fn gpu_retry_waits_only_briefly_for_a_worker_that_lists_no_queues() {
    let mut leader = TestLeader::default();
    let job = fail_gpu_job(&mut leader, &[]);
    assert_eq!(claim_with_gpu(&mut leader), []);
    wait(&mut leader, MINUTE_MS);
    assert_eq!(claim_with_gpu(&mut leader), job);
}

#[test]
fn gpu_retry_stops_waiting_for_a_worker_that_lists_its_queue_and_never_claims() {
    let mut leader = TestLeader::default();
    let job = fail_gpu_job(&mut leader, &["train"]);
    wait(&mut leader, HOUR_MS - 1);
    assert_eq!(claim_with_gpu(&mut leader), []);
    let state = &leader.replica.state;
    assert_eq!(state.avoided_gpu_worker(state.job(job[0]).expect("is live")), Some("first"));

    // A hold restarts the time, and must not make it unlimited.
    leader.run(Command::Hold { ids: job.clone(), reason: None });
    leader.run(Command::Requeue { ids: job.clone() });
    wait(&mut leader, HOUR_MS);
    assert_eq!(claim_with_gpu(&mut leader), job);
}

/// Leaves one of a worker's two cores to a running job, while an urgent job needs both.
fn block_large_job(leader: &mut TestLeader, running: &str) -> JobId {
    leader.submit(&[&format!("cores=1000 {LEASE} {running}")]);
    leader.claim("cores=2000");
    leader.submit(&["cores=2000 priority=-1"])[0]
}

#[test]
fn reservation_gives_up_on_a_job_that_does_not_end() {
    let mut leader = TestLeader::default();
    block_large_job(&mut leader, "");
    let small = leader.submit(&["cores=1000"]);
    wait(&mut leader, DAY_MS - 1);
    assert_eq!(leader.claim("cores=1000"), []);
    wait(&mut leader, 1);
    assert_eq!(leader.claim("cores=1000"), small);
}

#[test]
fn reservation_waits_for_the_declared_time_of_a_long_job() {
    let mut leader = TestLeader::default();
    block_large_job(&mut leader, "time=864000");
    leader.submit(&["cores=1000"]);
    wait(&mut leader, 10 * DAY_MS);
    assert_eq!(leader.claim("cores=1000"), []);
}

#[test]
fn large_job_among_long_jobs_without_a_time_still_starts() {
    let mut leader = TestLeader::default();
    let large = block_large_job(&mut leader, "");
    leader.submit(&[&*format!("cores=1000 {LEASE}"); 20]);

    // Each small job runs for three days, and the worker claims whenever it has a free core.
    let mut running = vec![(JobId(1), 3)];
    for day in 1..12 {
        wait(&mut leader, DAY_MS);
        for (job, _) in running.extract_if(.., |(_, end)| *end == day).collect::<Vec<_>>() {
            leader.call(&[job], &succeed(None));
        }
        let granted = leader.claim(&format!("cores={}", 2_000 - 1_000 * running.len()));
        if granted == [large] {
            return;
        }
        running.extend(granted.into_iter().map(|job| (job, day + 3)));
    }

    panic!("the large job has starved");
}

#[test]
fn slot_reservation_gives_up_on_a_holder_that_does_not_end() {
    let mut leader = TestLeader::default();
    leader.submit(&[&format!("limits=license:1 {LEASE}"), "limits=license priority=5"]);
    leader.claim("max=1");
    leader.submit(&["limits=license,database:1 priority=-1"]);

    let small = leader.submit(&["limits=database"]);
    assert_eq!(leader.claim("max=1"), []);

    wait(&mut leader, DAY_MS);
    assert_eq!(leader.claim("max=1"), small);
}
