//! Tests of prefetching by remote workers.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::harness::{Cluster, Process, SETTLE, Session, eventually};

fn start_worker(cluster: &Cluster) -> Process {
    Process::start(cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"])
}

fn short_job() -> Value {
    json!({"queue": "remote", "sleep": 0})
}

#[test]
fn worker_with_one_slot_reports_several_short_jobs_in_one_entry() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = start_worker(&cluster);

    // On a busy machine, the jobs of one round might not be short enough.
    eventually("jobs finish in the same entry", SETTLE, || {
        let ids = session.submit_each(&vec![short_job(); 60]);
        let jobs: Vec<Value> = ids.iter().map(|id| session.wait_status(*id, "success")).collect();
        assert!(jobs.iter().all(|job| job["attempts"] == 1 && job["lost"] == 0), "{jobs:?}");
        let entries: BTreeSet<String> = jobs.iter().map(|job| job["version"].to_string()).collect();
        (entries.len() < jobs.len()).then_some(())
    });
}

#[test]
fn worker_releases_prefetched_job_that_waits_behind_long_job() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = start_worker(&cluster);

    let released = eventually("a job is prefetched and released", SETTLE, || {
        let long = json!({"queue": "remote", "sleep": 300});
        let ids = session.submit_each(&[vec![short_job(); 60], vec![long, short_job()]].concat());
        let long = ids[60];
        let next = ids[61];

        eventually("the long job starts", SETTLE, || (session.job(long)["lease_phase"] == "running").then_some(()));
        let job = session.wait_status(next, "queued");

        session.verb(long, "cancel", json!({"kill": true}));
        session.wait_status(next, "success");
        (!job["ops"][0]["started_at"].is_null()).then_some(job)
    });

    assert_eq!(released["attempts"], 0, "{released}");
    assert_eq!(released["lost"], 0, "{released}");
}

/// A finish that submits jobs needs its own request, so the reports are slower than the commands.
#[test]
fn worker_stops_prefetching_while_reports_are_pending() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let parent = json!({"queue": "remote", "shell": r#"echo '{"queue": "children", "sleep": 0}' > $RAFTQ_JOBS_FILE"#});
    session.submit_each(&vec![parent; 200]);

    let _worker = start_worker(&cluster);

    eventually("all jobs have succeeded", 3 * SETTLE, || {
        let stats = session.get("/v1/stats").ok();
        // One slot prefetches at most 48 jobs, and each request reports the jobs of the previous claim.
        assert!(stats["live"]["running"].as_u64().unwrap() <= 2 * 49, "{stats}");
        (stats["totals"]["success"] == 200).then_some(())
    });
    assert_eq!(session.get("/v1/stats").ok()["live"]["queued"], 200);
}

#[test]
fn claim_with_prefetch_grants_additional_jobs_until_their_start() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let ids = session.submit_each(&vec![session.task(1); 4]);
    let grants = session.claim_with(json!({"max": 3, "prefetch": 2, "start": true}));
    let phases = || ids.iter().map(|id| session.job(*id)["lease_phase"].clone()).collect::<Value>();
    assert_eq!(phases(), json!(["running", "prefetched", "prefetched", null]));

    session.start(&grants[1]);
    assert_eq!(session.claim_with(json!({"max": 5, "prefetch": 5, "start": true})).len(), 1);
    assert_eq!(phases(), json!(["running", "running", "prefetched", "prefetched"]));
}

#[test]
fn claim_with_invalid_prefetch_is_rejected() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    for fields in [
        json!({"prefetch": 1}),
        json!({"prefetch": 1, "start": true, "wait_ms": 1}),
        json!({"prefetch": 1, "start": true, "queues": null, "ids": [1]}),
        json!({"prefetch": 2, "start": true}),
    ] {
        let response = session.post("/v1/claim", &session.claim_body(fields.clone()));
        response.assert_error(400, "invalid");
        assert_eq!(response.body["error"]["details"]["field"], "prefetch", "{fields}");
    }
}
