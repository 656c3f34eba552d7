//! Drain, the pool, waiting.

use std::{thread, time::Duration};

use serde_json::{Value, json};

use crate::harness::{Call, Cluster, Process, Session, eventually, metrics::metric_or_zero, stays};

#[test]
fn drain_rejects_submissions_and_lets_jobs_finish() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let ids = session.submit_each(&vec![session.task(1); 4]);
    let drained = session.put("/v1/drain", &json!({"drained": true, "reason": "move"})).ok();
    assert_eq!(drained["drained"], true);
    assert_eq!(drained["reason"], "move");
    session.put("/v1/drain", &json!({"drained": true, "reason": "move"})).ok();

    let refused_everywhere = || {
        for node in cluster.nodes.iter().filter(|node| node.is_running()) {
            let client = cluster.client_of(node);
            client.post("/v1/jobs", &json!({"jobs": [session.task(1)]})).assert_error(503, "drained");
            client.post("/v1/jobs", &session.task(1)).assert_error(503, "drained");
        }
    };
    refused_everywhere();
    cluster.kill_leader();
    refused_everywhere();
    assert_eq!(session.get("/v1/drain").ok()["drained"], true);

    let grant = session.take();
    let with_child = json!({"outcome": "success", "jobs": [session.task(1)]});
    let atomic = json!({"outcome": "success", "jobs": [session.task(1)], "atomic_children": true});
    assert_eq!(session.lease(grant.item("finish", atomic))["ok"], false, "an atomic finish brought jobs along");
    session.lease_ok(grant.item("finish", with_child));
    let job = session.job(grant.job);
    assert_eq!(job["status"], "success");
    assert_eq!(job["ops"][0]["result"]["jobs"][0][1]["code"], "drained");
    session.verb(ids[1], "cancel", json!({}));
    session.verb(ids[1], "archive", json!({}));

    for _ in 0..2 {
        assert_eq!(session.put("/v1/drain", &json!({"drained": false})).ok()["drained"], false);
    }
    session.submit(&session.task(1));
}

#[test]
fn drain_and_pause_wait_for_jobs_until_timeout() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let drain = |timeout| Process::output(&cluster, &["drain", "on", "--wait", "--timeout", timeout]).0;
    let running = session.submit(&json!({"queue": "default", "shell": "sleep 300"}));
    session.wait_status(running, "running");

    let pause = |timeout| Process::output(&cluster, &["pause", "default", "--wait", "--timeout", timeout]).0;
    assert_eq!(pause("1s"), Some(6), "a pause waits for what runs");
    let on_hold = session.submit(&session.task(1));
    assert_eq!(drain("1s"), Some(6), "a job waits, and that is told in time");

    session.verb(running, "cancel", json!({"kill": true}));
    session.wait_status(running, "canceled");
    assert_eq!(pause("20s"), Some(0));

    session.verb(on_hold, "hold", json!({}));
    assert_eq!(drain("20s"), Some(0), "a buried one is waited for by nobody");
    session.client.post("/v1/jobs", &session.task(1)).assert_error(503, "drained");
}

#[test]
fn quiesce_and_drain_report_unserved_jobs() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "default");
    let id = session.submit(&session.task(1));

    for wait in [&["pool", "quiesce"][..], &["drain", "on", "--wait"]] {
        let (code, stderr) = Process::stderr(&cluster, &[wait, &["--timeout", "2s"]].concat());
        assert_eq!(code, Some(6), "{wait:?}: {stderr}");
        assert!(stderr.contains(&format!("job {id} is waiting: no known worker serves")), "{stderr}");
    }

    session.verb(id, "cancel", json!({}));
    let (code, stderr) = Process::stderr(&cluster, &["pool", "quiesce", "--timeout", "20s"]);
    assert_eq!(code, Some(0));
    assert_eq!(stderr.as_str(), "");
}

#[test]
fn pool_respects_size_and_active_flag() {
    let cluster = Cluster::builder().nodes(1).pool_size(3).start();
    let session = Session::new(&cluster, "q");
    let sleeps = |count: usize| vec![json!({"sleep": 0.01}); count];
    for count in [10, 1, 1, 10] {
        for id in session.submit_each(&sleeps(count)) {
            session.wait_status(id, "success");
        }
    }

    session.put("/v1/pool", &json!({"size": 1})).ok();
    let ids = session.submit_each(&sleeps(99));
    session.wait_status(ids[98], "success");
    let starts: Vec<u64> = ids.iter().map(|id| session.job(*id)["started_at"].as_u64().expect("it ran")).collect();
    assert!(starts.is_sorted(), "a pool of one did not go in order");

    session.put("/v1/pool", &json!({"active": false})).ok();
    let ids = session.submit_each(&sleeps(15));
    stays("an inactive pool runs nothing", Duration::from_millis(500), || {
        session.client.list("queue=default&status=queued").len() == 15
    });
    session.put("/v1/pool", &json!({"active": true})).ok();
    for id in ids {
        session.wait_status(id, "success");
    }
}

#[test]
fn wait_returns_when_job_changes() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    let version = session.job(id)["version"].clone();
    let wait = |timeout: u64| format!("/v1/jobs/{id}/wait?since={version}&timeout_ms={timeout}");

    assert_eq!(session.get(&wait(100)).ok()["unchanged"], true);
    assert_eq!(session.get(&wait(0)).ok()["unchanged"], true);

    // A change to the job completes a wait on any node.
    for node in &cluster.nodes {
        let version = session.job(id)["version"].clone();
        let call = Call::get(&format!("/v1/jobs/{id}/wait?since={version}&timeout_ms=10000"));
        thread::scope(|scope| {
            let client = cluster.client_of(node);
            let waiting = scope.spawn(move || client.call(call.within(Duration::from_secs(15))).ok());
            eventually("the wait is registered", Duration::from_secs(30), || {
                let has_waiter = |member| metric_or_zero(&cluster, member, "raftq_waiting_for_jobs") > 0;
                cluster.nodes.iter().any(has_waiter).then_some(())
            });
            session.verb(id, "priority", json!({"priority": node.id}));
            let changed = waiting.join().unwrap();
            assert_eq!(changed["job"]["priority"], node.id, "{changed}");
        });
    }

    session.succeed(&session.take(), json!(null));
    let version = session.job(id)["version"].clone();
    let response = session.get(&format!("/v1/jobs/{id}/wait?since={version}&timeout_ms=10000")).ok();
    assert_eq!(response["job"]["status"], "success", "a final job answers at once");
    session.get("/v1/jobs/987654321/wait?timeout_ms=100").assert_error(404, "not_found");
}

#[test]
fn many_waits_during_failover_see_the_change() {
    const WAITS: usize = 400;
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    let version = session.job(id)["version"].clone();
    let path = format!("/v1/jobs/{id}/wait?since={version}&timeout_ms=60000");
    let waiting = || {
        let running = cluster.nodes.iter().filter(|node| node.is_running());
        running.map(|node| metric_or_zero(&cluster, node, "raftq_waiting_for_jobs")).sum::<usize>()
    };

    thread::scope(|scope| {
        let wait = || {
            let call = Call::get(&path).header("raftq-timeout-ms", "60000").within(Duration::from_secs(60));
            cluster.client().call(call).ok()
        };
        let small_thread = || thread::Builder::new().stack_size(256 << 10);
        let waits: Vec<_> =
            (0..WAITS).map(|_| small_thread().spawn_scoped(scope, wait).expect("a thread can be started")).collect();
        eventually("all wait", Duration::from_secs(30), || (waiting() == WAITS).then_some(()));

        cluster.kill_leader();
        // The clients of the killed node have retried on the other nodes.
        eventually("all wait again", Duration::from_secs(30), || (waiting() == WAITS).then_some(()));

        session.verb(id, "priority", json!({"priority": -5}));
        for wait in waits {
            let response = wait.join().expect("the wait succeeds");
            assert_eq!(response["job"]["priority"], -5, "{response}");
        }
    });
}

#[test]
fn leader_change_during_wait_loses_no_log_line() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    let grant = session.take();

    let mut received: Vec<String> = Vec::new();
    for round in 0..4 {
        let lines = [format!("{round} a"), format!("{round} b")];
        let log: Vec<Value> = lines.iter().map(|text| json!({"type": "message", "text": text})).collect();
        session.lease_ok(grant.item("touch", json!({"log": log, "log_seq": round * 2})));
        if round == 1 {
            cluster.kill_leader();
        }

        eventually("the wait returns the lines", Duration::from_secs(20), || {
            let path = format!("/v1/jobs/{id}/wait?since=999999999999&log_serial={}&timeout_ms=1000", received.len());
            let response = session.get(&path).ok();
            let new_lines = response["log"].as_array().cloned().unwrap_or_default();
            received.extend(new_lines.iter().map(|line| line["text"].as_str().expect("a line has text").to_owned()));
            (received.len() >= 2 * (round + 1)).then_some(())
        });
    }

    assert_eq!(received, ["0 a", "0 b", "1 a", "1 b", "2 a", "2 b", "3 a", "3 b"]);
}
