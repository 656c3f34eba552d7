//! Tests of `raftq runners`, which starts workers locally, through a real Slurm, or through mock commands.

mod login_machine;
mod lsf;
mod shapes;
mod slurm;
mod slurm_jobs;

use std::{collections::BTreeSet, time::Duration};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{
    Cluster, Process, Session,
    autoscaler::{revoke_autoscaler_lease, started_workers},
    eventually,
    logs::wait_for_log,
};

const SOON: Duration = Duration::from_secs(30);

fn local(cluster: &Cluster, name: &str) -> Process {
    Process::start(cluster, name, &["runners", "--via", "local", "-q", "etl", "--max", "2", "--every", "1s"])
}

/// A stopping worker does not wait for jobs with such a long grace period.
fn jobs(shell: &str, count: usize) -> Vec<Value> {
    vec![json!({"queue": "etl", "shell": shell, "grace_s": 60}); count]
}

#[test]
fn autoscale_locally_starts_workers_and_survives_failover() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "etl");
    let runners = local(&cluster, "runners");
    wait_for_log(&cluster, "runners", "starting workers on demand");
    assert_eq!(started_workers(&session), BTreeSet::new());

    for id in session.submit_each(&jobs("sleep 0.1", 5)) {
        session.wait_status(id, "success");
    }

    cluster.kill_leader();
    let ids = session.submit_each(&jobs("sleep 300", 4));
    let running = || ids.iter().filter(|id| session.status(**id) == "running").count();
    eventually("a job runs under the next leader", SOON, || (running() > 0).then_some(()));
    assert!(started_workers(&session).len() <= 2, "{:?}", started_workers(&session));

    assert_eq!(runners.end_with(Signal::SIGTERM, SOON), Some(0));
    assert_eq!(running(), 0, "its workers have given their jobs back");
    assert_eq!(started_workers(&session), BTreeSet::new(), "its workers have given their jobs back");
}

#[test]
fn standby_autoscaler_takes_over_after_crash() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "etl");
    let first = local(&cluster, "first");
    wait_for_log(&cluster, "first", "starting workers on demand");
    let second = local(&cluster, "second");
    wait_for_log(&cluster, "second", "standing by");
    let ids = session.submit_each(&jobs("sleep 300", 4));
    eventually("a job runs", SOON, || ids.iter().any(|id| session.status(*id) == "running").then_some(()));
    let before = started_workers(&session);

    // Kill the first autoscaler. Its workers keep running and count toward the second autoscaler's limit.
    drop(first);
    revoke_autoscaler_lease(&cluster, &session);
    wait_for_log(&cluster, "second", "starting workers on demand");
    assert!(started_workers(&session).is_superset(&before));
    eventually("two in all, if the machine has room for them", SOON, || {
        let machine = std::thread::available_parallelism().map_or(1, usize::from).min(2);
        (started_workers(&session).len() == machine).then_some(())
    });
    assert_eq!(second.end_with(Signal::SIGTERM, SOON), Some(0));
    assert_eq!(started_workers(&session), BTreeSet::new());
}
