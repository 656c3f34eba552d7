//! Tests of a worker that stops responding while its connections stay open.

use serde_json::json;

use crate::harness::{Cluster, Process, SETTLE, Session, eventually};

#[test]
fn frozen_worker_receives_no_job_after_losing_its_lease() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let waiting_claims = || session.get("/metrics").text.lines().any(|line| line == "raftq_waiting_claims 1");
    let worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "2"]);
    let id = session.submit(&json!({"queue": "remote", "shell": "sleep 300", "lease_ms": 4000}));
    session.wait_status(id, "running");
    eventually("the worker offers its other slot", SETTLE, || waiting_claims().then_some(()));

    worker.pause();
    eventually("the offer ends", SETTLE * 2, || (!waiting_claims()).then_some(()));
    let job = session.wait_status(id, "queued");
    assert_eq!(job["attempts"], 1, "{job}");
    assert_eq!(job["lost"], 1, "{job}");

    worker.resume();
    assert_eq!(session.wait_status(id, "running")["attempts"], 2);
}
