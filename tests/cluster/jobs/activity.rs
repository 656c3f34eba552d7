//! Statistics by queue and job name, and the warnings about failures.

use serde_json::{Value, json};

use crate::harness::{Call, Client, Cluster, Grant, Process, SETTLE, Session, eventually, views::on_terminal_of_width};

const ERROR: &str = "503 Service Unavailable";

/// Submits jobs that wait an hour for a retry.
fn submit(session: &Session, name: &str, count: usize) {
    let backoff = json!({ "base_ms": 3_600_000, "cap_ms": 3_600_000 });
    session.submit_each(&vec![session.task_with(1, json!({ "name": name, "retries": 10, "backoff": backoff })); count]);
}

/// Runs the next `count` jobs with the same report.
fn finish(session: &Session, count: usize, report: &Value) {
    let leases = session.claim_with(json!({ "start": true, "max": count }));
    assert_eq!(leases.len(), count);
    let items: Vec<Value> = leases.iter().map(|lease| lease.item("finish", report.clone())).collect();
    session.post("/v1/leases", &json!({ "items": items })).ok();
}

fn succeed(session: &Session, count: usize) {
    finish(session, count, &json!({ "outcome": "success", "wall_ms": 250 }));
}

fn fail(session: &Session, count: usize) {
    finish(
        session,
        count,
        &json!({ "outcome": "failure", "fail_reason": "exit_nonzero", "error": ERROR, "wall_ms": 9000 }),
    );
}

/// Waits until a node has counted these successes and failed attempts by name, without asking other nodes.
#[track_caller]
fn await_counts(client: &Client, queue: &str, expected: &Value) -> Value {
    let path = format!("/v1/stats/activity?queue={queue}");
    eventually(&format!("the counts are {expected}"), SETTLE, || {
        let activity = client.call(Call::get(&path).header("raftq-consistency", "local")).ok();
        let names = activity["names"].as_array().expect("a list").iter();
        let row = |series: &Value| {
            json!([series["name"], series["summary"]["succeeded"], series["summary"]["failed_attempts"]])
        };
        (names.map(row).collect::<Value>() == *expected).then_some(activity)
    })
}

/// Returns the texts of the health problems with this code.
fn warnings(client: &Client, code: &str) -> Vec<String> {
    let health = client.get("/v1/health").ok();
    let problems = health["problems"].as_array().expect("a list").iter().filter(|problem| problem["code"] == code);
    problems.map(|problem| problem["text"].as_str().expect("the value is a string").to_owned()).collect()
}

#[track_caller]
fn await_warnings(client: &Client, code: &str, expected: &[&str]) {
    eventually(&format!("the warnings are {expected:?}"), SETTLE, || {
        (warnings(client, code) == expected).then_some(())
    });
}

/// Runs `raftq ARGUMENTS` on a pseudo-terminal, and looks for the fragments with single spaces between the words.
#[track_caller]
fn assert_view(cluster: &Cluster, arguments: &str, fragments: &[&str]) {
    let view = on_terminal_of_width(cluster, 100, arguments).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(fragments.iter().all(|fragment| view.contains(fragment)), "`raftq {arguments}` printed: {view}");
}

#[test]
fn outage_across_failover_and_restart_is_reported_and_counted_once() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "mail");
    submit(&session, "send", 40);
    submit(&session, "late", 25);
    fail(&session, 40);
    let warning = format!("In queue mail, 40 jobs of task are retrying: {ERROR}");
    let agree = |expected: &Value, warnings: &[&str]| {
        for node in cluster.nodes.iter().filter(|node| node.is_running()) {
            await_counts(&cluster.client_of(node), "mail", expected);
            await_warnings(&cluster.client_of(node), "attempts_failing", warnings);
        }
    };
    let outage = json!([["send", 0, 40]]);
    agree(&outage, &[&warning]);

    // A warning must not take a node out of a load balancer, or fail a script.
    assert_eq!(session.get("/readyz").status, 200);
    let (code, status) = Process::output(&cluster, &["--json", "status"]);
    assert_eq!(code, Some(0), "{status}");
    assert!(status.contains(ERROR), "{status}");
    let metrics = session.get("/metrics").text;
    for sample in [
        format!("raftq_queue_failing{{queue=\"mail\",error=\"{ERROR}\"}} 1\n").as_str(),
        "raftq_attempts_total{queue=\"mail\",name=\"send\",outcome=\"failed\"} 40\n",
        "raftq_attempt_run_seconds_bucket{queue=\"mail\",name=\"send\",le=\"2.5\"} 0\n",
        "raftq_attempt_run_seconds_bucket{queue=\"mail\",name=\"send\",le=\"10\"} 40\n",
        "raftq_attempt_wait_seconds_count{queue=\"mail\",name=\"send\"} 40\n",
        "raftq_queue_jobs_by_state{queue=\"mail\",state=\"retrying\"} 40\n",
    ] {
        assert!(metrics.contains(sample), "no {sample} in {metrics}");
    }

    let old_leader = cluster.node(cluster.kill_leader());
    agree(&outage, &[&warning]);
    old_leader.start();
    cluster.settle();
    agree(&outage, &[&warning]);

    // One node saves its record. After the crash, it replays entries that the record already includes.
    let saved = cluster.followers()[0];
    assert!(saved.terminate(SETTLE).success());
    assert!(saved.data_dir().join("activity.bin").exists());
    cluster.kill_all();
    cluster.start_all();
    cluster.settle();
    agree(&outage, &[&warning]);

    // These jobs are older than every process, so their names come from their specs.
    succeed(&session, 25);
    agree(&json!([["send", 0, 40], ["late", 25, 0]]), &[]);
}

#[test]
fn health_on_node_without_a_record_still_reports_the_outage() {
    let cluster = Cluster::of_one();
    let mail = Session::new(&cluster, "mail");
    let flaky = Session::new(&cluster, "flaky");
    submit(&mail, "send", 5);
    fail(&mail, 5);
    submit(&flaky, "send", 33);
    succeed(&flaky, 30);
    fail(&flaky, 3);
    let warning = format!("In queue mail, 5 jobs of task are retrying: {ERROR}");
    await_counts(&mail.client, "flaky", &json!([["send", 30, 3]]));
    assert_eq!(warnings(&mail.client, "attempts_failing"), [warning.as_str()]);

    // After a snapshot, the node replays nothing, like a node that has just joined.
    mail.post("/v1/cluster/snapshot", &json!({})).ok();
    let node = cluster.node(1);
    assert!(node.terminate(SETTLE).success());
    std::fs::remove_file(node.data_dir().join("activity.bin")).expect("the node has saved its record");
    node.start();
    cluster.settle();
    await_counts(&mail.client, "mail", &json!([]));
    assert_eq!(warnings(&mail.client, "attempts_failing"), [warning.as_str()]);

    (1..=5).for_each(|id| _ = mail.verb(id, "cancel", json!({})));
    assert_eq!(warnings(&mail.client, "attempts_failing"), [""; 0]);
}

#[test]
fn activity_on_node_with_a_gap_is_filled_from_other_members() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "mail");
    submit(&session, "send", 3);
    succeed(&session, 3);
    let node = cluster.followers()[0];
    let client = cluster.client_of(node);
    await_counts(&client, "mail", &json!([["send", 3, 0]]));

    client.post("/v1/cluster/snapshot", &json!({})).ok();
    assert!(node.terminate(SETTLE).success());
    std::fs::remove_file(node.data_dir().join("activity.bin")).expect("the node has saved its record");
    node.start();
    cluster.settle();
    await_counts(&client, "mail", &json!([]));

    eventually("another member responds", SETTLE, || {
        let activity = client.get("/v1/stats/activity?queue=mail").ok();
        (activity["names"][0]["summary"]["succeeded"] == 3).then_some(())
    });
}

#[test]
fn stats_of_a_queue_show_percentiles_by_name() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "mail");
    submit(&session, "send", 4);
    succeed(&session, 4);
    submit(&session, "bounce", 1);
    fail(&session, 1);
    let activity = await_counts(&session.client, "mail", &json!([["send", 4, 0], ["bounce", 0, 1]]));
    assert_eq!(activity["total"]["summary"]["run_ms"]["p99"], 9000);
    assert_eq!(session.get("/v1/stats/activity?by=queue&range=week").ok()["names"][0]["name"], "mail");
    for query in ["range=year", "by=tenant", "queue=a%20b"] {
        session.get(&format!("/v1/stats/activity?{query}")).assert_error(400, "invalid");
    }

    assert_view(&cluster, "stats -q mail", &["4 succeeded, 1 failed (20.0%)", "250ms 250ms 250ms bounce - 1"]);
    assert_view(&cluster, "stats -q mail -n bounce --history day", &["last day of bounce", "p50 9s, p95 9s, p99 9s"]);
    assert_view(&cluster, "stats", &["1 retrying"]);
    let rows = Process::output(&cluster, &["stats", "-q", "mail"]).1;
    assert!(rows.starts_with("send\t4\t0\t"), "{rows}");
    assert!(rows.ends_with("\t9000\t9000\t9000\n"), "{rows}");
    assert_eq!(Process::output(&cluster, &["stats", "-q", "mail", "--history"]).1.lines().count(), 60);
    assert_eq!(Process::output(&cluster, &["stats", "-q", "mail", "--history", "year"]).0, Some(2));
}

#[test]
fn health_with_jobs_that_fail_on_one_gpu_names_it_until_it_is_paused() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "train");
    let supply = json!({ "gpu": [1, 1] });
    let ids = json!(["0", "1"]);
    session.put("/v1/workers/tester", &json!({ "ttl_ms": 600_000, "named_resources": supply, "gpu_ids": ids })).ok();
    let claim = || -> Grant {
        let claim = json!({ "start": true, "wait_ms": 10_000, "named_resources": supply, "gpu_ids": ids });
        session.claim_with(claim).pop().expect("a GPU is free")
    };

    let spec = json!({ "resources": { "gpu": 1 }, "retries": 1, "backoff": { "base_ms": 0, "cap_ms": 0 } });
    for _ in 0..2 {
        assert_eq!(warnings(&session.client, "gpu_suspected"), [""; 0]);
        session.submit(&session.task_with(1, spec.clone()));
        let first = claim();
        assert_eq!(first.raw["job"]["gpus"], json!(["0"]));
        session.fail(&first, "exit_nonzero");
        session.succeed(&claim(), json!(null));
    }

    let warning = "GPU 0 of worker tester may be faulty: 2 jobs failed on it and then succeeded elsewhere. Take it \
                   out of service with `raftq pause --worker tester --gpus 0`.";
    assert_eq!(warnings(&session.client, "gpu_suspected"), [warning]);
    assert!(session.get("/metrics").text.contains("raftq_gpu_suspected{worker=\"tester\",gpu=\"0\"} 1\n"));

    session.post("/v1/workers/tester/pause", &json!({ "gpus": ["0"] })).ok();
    assert_eq!(warnings(&session.client, "gpu_suspected"), [""; 0]);

    session.submit(&session.task_with(1, spec));
    assert_eq!(warnings(&session.client, "gpus_paused"), [""; 0]);
    let blocked = session.submit(&session.task_with(1, json!({ "resources": { "gpu": 2 } })));
    let warnings = warnings(&session.client, "gpus_paused");
    assert!(warnings.concat().starts_with(&format!("Job {blocked} in queue")), "{warnings:?}");
}
