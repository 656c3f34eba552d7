//! Tests for prefetched jobs.

use std::sync::Arc;

use crate::rows::{Row, RowKey, RowReader};
use raftq_types::{
    applied::CommandResponse,
    command::{Claim, ClaimTarget, Command},
    ids::JobId,
    job::{LeaderTerm, Status},
};

use crate::testing::{TestReplica, script_args};

fn submit(replica: &mut TestReplica, specs: &[&str]) {
    let spec = |text: &&str| {
        let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        Ok(Arc::new(script_args::spec(&words).expect("a spec of the test")))
    };
    replica.apply("tester", None, Command::Submit { jobs: specs.iter().map(spec).collect(), atomic: false });
}

/// Claims jobs for the pool. Returns each job's ID and whether the job was prefetched.
fn claim(replica: &mut TestReplica, slots: u32, max: u32) -> Vec<(u64, bool)> {
    let wanted = ClaimTarget::Ahead { queues: vec!["default".into()], slots };
    grant(replica, Claim { pid: 7, pool: true, start: true, max, ..Claim::of("pool-1", wanted) })
}

fn grant(replica: &mut TestReplica, claim: Claim) -> Vec<(u64, bool)> {
    let CommandResponse::Claimed(claimed) = replica.apply("pool", None, Command::Claim(claim)).answers.remove(0) else {
        panic!()
    };
    let waits = |job: JobId| {
        let lease = replica.state.job(job).and_then(|job| job.lease()).expect("it is granted");
        (job.0, lease.is_prefetched())
    };
    claimed.into_iter().map(|claimed| waits(claimed.unwrap().job)).collect()
}

#[test]
fn prefetch_claims_only_jobs_that_block_no_others() {
    for held_back in ["ram=5", "limits=g:9", "rerun_on_loss=false"] {
        let mut replica = TestReplica::default();
        submit(&mut replica, &["", "", held_back, "", ""]);
        assert_eq!(claim(&mut replica, 1, 8), [(1, false), (2, true)], "{held_back}");
        assert_eq!(claim(&mut replica, 0, 8), [], "{held_back}: it is next, and waits for a slot in the queue");
        assert_eq!(claim(&mut replica, 1, 8), [(3, false), (4, true), (5, true)], "{held_back}");
    }
}

/// The cluster cannot prove that the prefetched jobs did not run, but that is no reason to fail them.
#[test]
fn prefetched_jobs_of_lost_pool_are_requeued_without_penalty() {
    let mut replica = TestReplica::default();
    submit(&mut replica, &["", ""]);
    assert_eq!(claim(&mut replica, 1, 2), [(1, false), (2, true)]);
    replica.leader_term = LeaderTerm { term: 2, node: 2, incarnation: 1 };
    assert_only_first_job_is_lost(&mut replica);
}

/// The process ID of a remote worker is optional, so 0 does not mean that a job is prefetched.
#[test]
fn prefetched_jobs_of_lost_remote_worker_are_requeued_without_penalty() {
    let mut replica = TestReplica::default();
    submit(&mut replica, &["", ""]);
    let wanted = ClaimTarget::Ahead { queues: vec!["default".into()], slots: 1 };
    let claim = Claim { pid: 0, start: true, max: 2, ..Claim::of("worker", wanted) };
    assert_eq!(grant(&mut replica, claim), [(1, false), (2, true)]);
    assert_only_first_job_is_lost(&mut replica);
}

fn assert_only_first_job_is_lost(replica: &mut TestReplica) {
    let tick = || Command::Tick { hold_wall: false };
    replica.apply("leader", None, tick());
    replica.advance(600_000);
    replica.apply("leader", None, tick());
    let counts = |id: u64| {
        let job = replica.state.job(JobId(id)).expect("it is live");
        let runs = job.current_op().runs();
        (job.status(), runs.attempts, runs.lost, runs.recorded)
    };
    assert_eq!([counts(1), counts(2)], [(Status::Queued, 1, 1, 1), (Status::Queued, 0, 0, 1)]);
    let Some(Row::Attempt(attempt)) = replica.rows.get(&RowKey::Attempt(JobId(2), 0, 0)) else { panic!("no record") };
    assert_eq!(attempt.number, 0);
    assert_eq!(attempt.error.as_deref(), Some(raftq_types::fail_reason::MAY_HAVE_RUN));
}
