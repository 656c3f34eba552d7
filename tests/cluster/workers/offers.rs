//! Tests of the claims that `raftq worker` leaves open with the leader.

use std::{fs, time::Duration};

use nix::sys::signal::Signal;
use serde_json::json;

use crate::harness::{Cluster, Process, SETTLE, Session, eventually};

/// A stale offer would hold each job back for its full wait of 20 s, which adds up to far more than this deadline.
const ALL_JOBS_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn worker_offers_freed_memory_without_waiting_for_open_claim() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let line = "echo start $RAFTQ_JOB_ID >> order; sleep 0.3; echo end $RAFTQ_JOB_ID >> order";
    let spec = json!({"queue": "remote", "shell": line, "cwd": cluster.directory(), "needs": {"ram_mb": 6144}});
    let ids = session.submit_each(&vec![spec; 8]);

    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "4", "--ram", "8G"]);
    eventually("the last job succeeds", ALL_JOBS_TIMEOUT, || (session.status(ids[7]) == "success").then_some(()));

    let expected: Vec<String> = ids.iter().flat_map(|id| [format!("start {id}"), format!("end {id}")]).collect();
    let order = fs::read_to_string(cluster.directory().join("order")).unwrap();
    assert_eq!(order.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn job_that_arrives_late_in_an_offer_runs_as_first_attempt() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--lease", "4s"]);
    for rerun_on_loss in [true, false] {
        // The delay outlasts the lease, which must therefore count from the end of the wait.
        let id = session.submit(&json!({
            "queue": "remote", "shell": "test $RAFTQ_ATTEMPT = 1", "delay_ms": 4500, "rerun_on_loss": rerun_on_loss,
        }));
        let job = session.wait_status(id, "success");
        assert_eq!(job["attempts"], 1, "{job}");
        assert_eq!(job["lost"], 0, "{job}");
    }
}

#[test]
fn stop_worker_while_job_is_granted_fails_no_unstarted_job() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let spec = json!({"queue": "remote", "shell": "true", "rerun_on_loss": false});
    let worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);

    // A job that takes a slot of an open offer is reserved, even while the worker is frozen.
    let id = eventually("a frozen worker is granted a job", SETTLE, || {
        session.wait_status(session.submit(&spec), "success");
        worker.pause();
        let id = session.submit(&spec);
        if session.status(id) == "reserved" {
            return Some(id);
        }
        worker.resume();
        session.wait_status(id, "success");
        None
    });

    worker.terminate();
    assert_eq!(worker.end_with(Signal::SIGCONT, SETTLE), Some(0));

    let job = session.job(id);
    assert_eq!(job["status"], "queued", "{job}");
    assert_eq!(job["attempts"], 0, "{job}");
    assert_eq!(job["lost"], 0, "{job}");
}
