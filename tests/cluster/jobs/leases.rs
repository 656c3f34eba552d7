//! Leases, lease expiry and worker failures.

use std::{fs, path::Path, time::Duration};

use serde_json::{Value, json};

use crate::harness::{Cluster, Fault, Process, Session, eventually, process_table::is_alive, scenario};

const EVERY_VERB: [&str; 5] = ["start", "touch", "finish", "release", "bury"];

#[test]
fn call_with_unknown_lease_is_rejected_and_changes_nothing() {
    scenario(|session| {
        let id = session.submit(&session.task(1));
        for verb in EVERY_VERB {
            session.assert_lease_error(made_up(id, verb), "not_claimed");
        }
        assert_eq!(session.status(id), "queued");

        let grant = session.take();
        let version = session.job(id)["version"].clone();
        for verb in EVERY_VERB {
            let error = session.assert_lease_error(made_up(id, verb), "stale_lease");
            assert_eq!(error["details"]["owner"], "tester", "{error}");
        }
        assert_eq!(session.status(id), "running");
        assert_eq!(session.job(id)["version"], version);

        let finish = grant.item("finish", json!({"outcome": "success", "result": 1}));
        session.lease_ok(finish.clone());
        session.lease_ok(finish);
        session.assert_lease_error(made_up(id, "finish"), "not_claimed");
    });
}

/// The items of a request are applied in order, and each item sees the effects of the previous items.
#[test]
fn lease_batch_returns_result_for_each_item() {
    scenario(|session| {
        let ids = session.submit_each(&vec![session.task(1); 4]);
        let grants = session.claim_with(json!({"max": 4}));
        let [first, second, third, fourth] = &grants[..] else { panic!("four were there: {grants:?}") };

        let line = json!({"log": [{"text": "half"}], "log_seq": 1, "progress": 0.5});
        let success = json!({"outcome": "success", "result": 3});
        let calls = [
            (first.item("start", json!({"host": "h", "pid": 7})), "ok"),
            (first.item("start", json!({})), "ok"),
            (first.item("touch", line.clone()), "ok"),
            (first.item("touch", line), "ok"),
            (second.item("touch", json!({})), "ok"),
            (made_up(second.job, "touch"), "stale_lease"),
            (third.item("finish", success.clone()), "ok"),
            (third.item("finish", success.clone()), "ok"),
            (third.item("touch", json!({})), "not_claimed"),
            (third.item("finish", json!({"outcome": "failure", "fail_reason": "late"})), "not_claimed"),
            (fourth.item("release", json!({})), "ok"),
            (fourth.item("release", json!({})), "ok"),
            (fourth.item("start", json!({})), "not_claimed"),
            (json!({"job": 1_000_000, "lease": 1, "do": "touch"}), "not_found"),
            (second.item("finish", success), "ok"),
        ];

        let items: Vec<&Value> = calls.iter().map(|(item, _)| item).collect();
        let response =
            session.post("/v1/leases", &json!({"items": items, "claim": session.claim_body(json!({}))})).ok();

        let results = response["results"].as_array().expect("a result for each");
        assert_eq!(results.len(), calls.len(), "{response}");
        for ((item, expected), result) in calls.iter().zip(results) {
            let code = result["error"]["code"].as_str().unwrap_or("ok");
            assert_eq!(code, *expected, "{item} gave {result}");
            assert_eq!(result["ok"] == true, *expected == "ok", "{item} gave {result}");
        }

        // The claim is applied after the items, so it finds the job that was released.
        assert_eq!(response["jobs"][0]["job"]["id"], fourth.job, "{response}");
        let statuses: Vec<String> = ids.iter().map(|id| session.status(*id)).collect();
        assert_eq!(statuses, ["running", "success", "success", "reserved"]);

        let running = session.job(first.job);
        let log = session.get(&format!("/v1/jobs/{}/log", first.job)).ok();
        assert_eq!(running["ops"][0]["host"], "h", "{running}");
        assert_eq!(running["ops"][0]["pid"], 7, "{running}");
        assert_eq!(running["attempts"], 1, "{running}");
        assert_eq!(log["log"].as_array().map(Vec::len), Some(1), "{log}");

        session.succeed(first, json!(1));
    });
}

#[test]
fn attempt_of_worker_without_host_has_no_location() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task_with(1, json!({"retries": 1})));
    let grant = session.claim_with(json!({"worker": {"id": "shy"}, "start": true})).pop().expect("there is a job");

    let op = session.job(id)["ops"][0].clone();
    assert_eq!(op["worker"], "shy", "{op}");
    assert_eq!(op["host"], Value::Null, "{op}");
    assert_eq!(op["pid"], Value::Null, "{op}");

    session.fail(&grant, "some");
    let attempt = session.job(id)["ops"][0]["history"][0].clone();
    assert_eq!(attempt["host"], Value::Null, "{attempt}");
    assert_eq!(attempt["pid"], Value::Null, "{attempt}");
}

#[test]
fn lease_expiry_passes_job_to_next_worker() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    for next_worker in ["other", "tester"] {
        let id = session.submit(&session.task(1));
        let silent = claim_as(&session, "tester", json!({"lease_ms": 100, "start": true}));

        // If the expiry is late, it ends the claim of the same worker, which then has to claim again.
        let worker = json!({"id": next_worker, "host": "localhost", "pid": 1});
        let claim = || session.claim_with(json!({"worker": worker, "wait_ms": 20_000, "start": true})).pop();
        let next = claim().or_else(|| (next_worker == "tester").then(claim).flatten()).expect("the job is requeued");
        assert_eq!(silent.job, id);
        assert_eq!(silent.lease_ms, 100);
        assert_eq!(next.job, id);
        assert!(next.lease > silent.lease, "lease numbers rise");

        for verb in EVERY_VERB {
            session.assert_lease_error(silent.item(verb, outcome(verb)), "stale_lease");
        }
        assert_eq!(session.status(id), "running");

        session.succeed(&next, json!("by the second"));
        let job = session.job(id);
        assert_eq!(job["status"], "success");
        assert_eq!(job["ops"][0]["result"], "by the second");
    }
}

#[test]
fn failover_with_active_leases_preserves_them() {
    const LEASES: usize = 1000;
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    session.submit_each(&vec![session.task(1); LEASES]);
    let grants = session.claim_with(json!({"max": LEASES, "start": true, "lease_ms": 30_000}));
    assert_eq!(grants.len(), LEASES);
    session.submit(&session.task(1));
    let dead = claim_as(&session, "dead", json!({"start": true, "lease_ms": 2000}));

    cluster.kill_leader();
    let touches: Vec<Value> = grants.iter().map(|grants| grants.item("touch", json!({}))).collect();
    let response = session.post("/v1/leases", &json!({"items": touches})).ok();
    let refused: Vec<&Value> = response["results"].as_array().unwrap().iter().filter(|r| r["ok"] != true).collect();
    assert!(refused.is_empty(), "{} of {LEASES} leases ended early, such as {}", refused.len(), refused[0]);
    assert_eq!(session.wait_status(dead.job, "queued")["lost"], 1, "a dead worker is noticed");
}

#[test]
fn leader_clock_jump_expires_no_lease() {
    const LEASES: usize = 1000;
    const YEAR_S: u64 = 365 * 24 * 3600;
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "q");
    session.submit_each(&vec![session.task(1); LEASES]);
    let grants = session.claim_with(json!({"max": LEASES, "start": true, "lease_ms": 20_000}));
    assert_eq!(grants.len(), LEASES);
    let before = session.job(grants[0].job)["received_at"].as_u64().unwrap();
    session.submit(&session.task(1));
    let dead = claim_as(&session, "dead", json!({"start": true, "lease_ms": 1000}));

    cluster.leader().fail(Fault::ClockAhead(YEAR_S));
    eventually("the jump is noticed", Duration::from_secs(10), || {
        cluster.status(cluster.leader())["clock_problem"].as_str().map(drop)
    });
    let later = session.submit(&session.task(1));
    let after = session.job(later)["received_at"].as_u64().unwrap();
    assert!(after < before + YEAR_S, "jobs are stamped with the wrong time: {before}, {after}");
    let lost = session.wait_status(dead.job, "queued")["lost"].clone();
    assert_eq!(lost, 1, "a dead worker is noticed");
    let touches: Vec<Value> = grants.iter().map(|grants| grants.item("touch", json!({}))).collect();
    let response = session.post("/v1/leases", &json!({"items": touches})).ok();
    let results = response["results"].as_array().unwrap();
    assert!(results.iter().all(|result| result["ok"] == true), "a lease ended early: {response}");
}

#[test]
fn worker_stopped_past_its_lease_kills_its_command() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "remote");
    let pids = cluster.directory().join("pids");
    let worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1", "--lease", "1s"]);
    let script = format!("echo $$ >> {}; sleep 300", pids.display());
    let id = session.submit(&json!({"queue": "remote", "shell": script}));
    let pid = eventually("the worker runs the command", Duration::from_secs(20), || lines(&pids).pop());

    worker.pause();
    let grant = claim_as(&session, "tester", json!({"wait_ms": 10_000, "start": true}));
    assert_eq!(grant.job, id);
    worker.resume();
    eventually("the command is dead", Duration::from_secs(10), || (!is_alive(&pid)).then_some(()));
    // A worker sends its remaining reports before it exits.
    worker.terminate();
    worker.ended(Duration::from_secs(30));
    assert_eq!(session.status(id), "running");
    session.succeed(&grant, json!(null));
    assert_eq!(session.job(id)["lost"], 1);
}

#[test]
fn commands_of_frozen_leader_are_killed_before_rerun() {
    let cluster = Cluster::builder().pool_size(2).start();
    let session = Session::new(&cluster, "q");
    let directory = cluster.directory().display();
    // Each run first checks for surviving processes of earlier runs. The run then records its own processes: the shell,
    // a pipeline, and a child that left the process group.
    let script = format!(
        "cd {directory}; for pid in $(cat pids 2>/dev/null); do grep -qs '^State:.[^ZX]' /proc/$pid/status && echo $pid >> overlap; done; \
         (sleep 300 | cat) & setsid sleep 300 & sleep 300 & echo $$ $(jobs -p) >> pids; echo $RAFTQ_LEASE >> leases; \
         if [ $RAFTQ_ATTEMPT -gt 1 ]; then exit 0; fi; sleep 300"
    );
    let id = session.submit(&json!({"shell": script, "lost_limit": 10}));
    session.wait_status(id, "running");
    eventually("the command runs", Duration::from_secs(10), || lines(&cluster.directory().join("leases")).pop());

    let frozen = cluster.leader();
    frozen.pause();
    let others: Vec<_> =
        cluster.nodes.iter().filter(|node| node.id != frozen.id).map(|node| node.api.clone()).collect();
    let client = crate::harness::Client::new(others);
    let done = eventually("the next leader runs the job again", Duration::from_secs(20), || {
        let job = client.get(&format!("/v1/jobs/{id}")).ok();
        (job["status"] == "success").then_some(job)
    });
    frozen.resume();
    assert_eq!(done["lost"], 1, "{done}");
    assert_eq!(lines(&cluster.directory().join("overlap")), Vec::<String>::new(), "two runs overlapped");
    cluster.settle();
    // Once the old leader has caught up, it can propose nothing in its own term.
    cluster.wait_for_equal_hashes(Duration::from_secs(30));
    assert_eq!(session.status(id), "success");
    assert_eq!(lines(&cluster.directory().join("leases")).len(), 2);
}

fn made_up(job: u64, verb: &str) -> Value {
    let mut item = outcome(verb);
    let fields = item.as_object_mut().expect("an object");
    fields.extend([("job".into(), json!(job)), ("lease".into(), json!(999_999_999)), ("do".into(), json!(verb))]);
    item
}

fn outcome(verb: &str) -> Value {
    if verb == "finish" { json!({"outcome": "success"}) } else { json!({}) }
}

#[track_caller]
fn claim_as(session: &Session, worker: &str, more: Value) -> crate::harness::Grant {
    let mut body = json!({"worker": {"id": worker, "host": "localhost", "pid": 1}});
    body.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    session.claim_with(body).pop().expect("there is something to claim")
}

fn lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}
