//! Evicting and pausing workers.

use raftq_types::{
    applied::CommandResponse,
    command::{Claim, Command, LeaseAction, LeaseItem},
    ids::JobId,
    job::{LEASE_MS_MAX, Status},
    limits::WORKER_SILENCE_MS,
    refusal::Refusal,
};

use crate::harness::{
    jobs::{TTL_MS, evict, register},
    log::{claim, spec, success},
    replica::Replica,
};

#[test]
fn evict_silent_worker_requeues_its_jobs_and_fences_its_leases() {
    let (mut replica, job) = with_busy_worker();
    let lease = replica.job(job).lease().expect("the job is running").id;
    let other = replica.submit(spec());
    replica.claim(Claim { worker: "other".into(), lease_ms: Some(LEASE_MS_MAX), ..claim(true) });
    replica.advance(WORKER_SILENCE_MS + 1);

    assert_eq!(replica.run(evict(false)), CommandResponse::Evicted { removed: false, jobs: vec![job] });
    assert_eq!([job, other].map(|id| replica.status(id)), [Status::Queued, Status::Running]);
    assert_eq!(replica.job(job).current_op().runs().lost, 1);

    replica.run(Command::Leases { items: vec![LeaseItem { job, lease, action: success(None) }], claim: None });
    assert_eq!(replica.status(job), Status::Queued);
}

#[test]
fn evict_worker_that_renews_its_lease_requires_force() {
    let (mut replica, job) = with_busy_worker();
    replica.advance(WORKER_SILENCE_MS + 1);
    replica.call(job, LeaseAction::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: None });

    assert!(matches!(replica.run(evict(false)), CommandResponse::Refused(Refusal::WorkerAlive { held: 1, .. })));
    assert_eq!(replica.status(job), Status::Running);

    replica.accept(register());
    assert_eq!(replica.run(evict(true)), CommandResponse::Evicted { removed: true, jobs: vec![job] });
    assert!(replica.state.workers().is_empty());
}

#[test]
fn evict_worker_with_job_that_must_not_run_twice_fails_the_job() {
    let mut replica = Replica::new();
    let mut once = spec();
    once.policy.rerun_on_loss = false;
    let job = replica.submit(once);
    replica.start(job);
    replica.accept(evict(true));
    assert!(replica.job(job).has_failed());
}

#[test]
fn pause_worker_lets_its_jobs_finish_and_outlasts_its_registration() {
    let (mut replica, running) = with_busy_worker();
    let waiting = replica.submit(spec());

    replica.accept(Command::PauseWorker { id: "w".into(), paused: true });
    replica.call(running, success(None));
    replica.advance(TTL_MS + 1);
    replica.reload();
    replica.accept(register());
    assert_eq!(replica.take(1), []);

    replica.accept(Command::PauseWorker { id: "w".into(), paused: false });
    assert_eq!(replica.take(1), [waiting]);
}

fn with_busy_worker() -> (Replica, JobId) {
    let mut replica = Replica::new();
    replica.accept(register());
    let job = replica.submit(spec());
    replica.claim(Claim { lease_ms: Some(LEASE_MS_MAX), ..claim(true) });
    (replica, job)
}
