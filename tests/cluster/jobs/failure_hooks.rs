//! Tests of commands that run when a job fails (docs/guides/retries.md, Failure notifications).

use std::{fs, time::Duration};

use serde_json::{Value, json};

use crate::harness::{Cluster, Grant, Process, Session, eventually, merged, raftq_ok};

const SOON: Duration = Duration::from_secs(20);

#[test]
fn failure_hook_receives_job_and_cause() {
    let cluster = Cluster::of_one();
    let report = cluster.directory().canonicalize().expect("the directory exists").join("report");
    let command = format!("cat > {0}.new; mv {0}.new {0}", report.display());
    eventually("the cluster supports failure hooks", SOON, || {
        (Process::output(&cluster, &["policy", "--on-failure-run", &command]).0 == Some(0)).then_some(())
    });

    let line = "echo the disk is full '$(reboot)' \"$HOME\" >&2; exit 3";
    let id = raftq_ok(&cluster, &["submit", "--name", "nightly", "--shell", line]).stdout;
    let notifications = eventually("the hook has run", SOON, || fs::read_to_string(&report).ok());
    for part in [&format!("job {} (nightly): failed", id.trim()), "exit code 3", line, "the disk is full $(reboot) /"] {
        assert!(notifications.contains(part), "no {part} in {notifications}");
    }
    fs::remove_file(&report).expect("it was there");

    let hook_args = Session::new(&cluster, "default").get("/v1/jobs/2").ok()["ops"][0]["args"].clone();
    assert_eq!(
        hook_args["timeout_s"], 300,
        "a command that never ends would take a slot for each failure: {hook_args}"
    );

    raftq_ok(&cluster, &["submit", "--on-failure-run", "", "--shell", "exit 4"]);
    let job_hook = format!("echo $RAFTQ_FAILED_REASON in $PWD > {}; exit 1", report.display());
    raftq_ok(&cluster, &["submit", "--on-failure-run", &job_hook, "--cwd", "/usr", "--shell", "exit 5"]);
    let notifications = eventually("the job's own hook has run", SOON, || {
        fs::read_to_string(&report).ok().filter(|text| !text.is_empty())
    });
    assert_eq!(notifications, "failed: exit_nonzero, exit code 5 in /usr\n");

    let client = cluster.client();
    eventually("the hook has failed", SOON, || (client.list("status=buried").len() == 4).then_some(()));

    // Hooks are submitted in the order of the failures, so a hook for the failed hook would precede this one.
    raftq_ok(&cluster, &["submit", "--on-failure-run", "true", "--shell", "exit 6"]);
    eventually("the last hook has run", SOON, || (client.list("status=success").len() == 2).then_some(()));
    assert_eq!(client.list("").len(), 7, "a failed hook triggers no further hook");
}

#[test]
fn failure_hook_runs_once_per_failure_across_failovers() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "hooks");
    eventually("the cluster supports failure hooks", SOON, || {
        (Process::output(&cluster, &["policy", "--on-failure-run", "true"]).0 == Some(0)).then_some(())
    });
    let ids: Vec<u64> = (0..30).map(|_| session.submit(&json!({"queue": "hooks", "sleep": 0}))).collect();

    for chunk in ids.chunks(10) {
        let claim = json!({"worker": {"id": "tester"}, "ids": chunk, "start": true});
        let claimed = session.post("/v1/claim", &claim).ok();
        let failure = json!({"outcome": "failure", "fail_reason": "odd", "retryable": false});
        let grants = claimed["jobs"].as_array().unwrap().iter().map(Grant::read);
        let items: Vec<Value> = grants.map(|grants| grants.item("finish", failure.clone())).collect();
        session.post("/v1/leases", &json!({"items": items})).ok();

        let killed = cluster.kill_leader();
        cluster.node(killed).start();
        cluster.settle();
    }

    let client = cluster.client();
    let notifications = || {
        let names = client.list("").into_iter().filter_map(|job| job["name"].as_str().map(str::to_owned));
        names.filter(|name| name.starts_with("failure of")).collect::<Vec<_>>()
    };
    let mut notifications = eventually("every failure has a hook job", SOON, || {
        Some(notifications()).filter(|notifications| notifications.len() >= ids.len())
    });
    let mut expected: Vec<String> = ids.iter().map(|id| format!("failure of job {id}")).collect();
    notifications.sort();
    expected.sort();
    assert_eq!(notifications, expected);
}

#[test]
fn failure_job_follows_each_final_failure() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "hooks");
    let submit = |more: Value| {
        let handler = json!({"kind": "mark_failed", "queue": "handlers"});
        session.submit(&merged(json!({"kind": "import", "tenant": "acme", "on_failure_job": handler}), more))
    };
    let run = |id: u64, report: Value| {
        let claimed = session.post("/v1/claim", &json!({"worker": {"id": "w"}, "ids": [id], "start": true})).ok();
        let item = Grant::read(&claimed["jobs"][0]).item("finish", report);
        session.post("/v1/leases", &json!({"items": [item]})).ok();
    };
    let next_failure = || {
        let claim = json!({"worker": {"id": "w"}, "queues": ["handlers"], "wait_ms": 1_000});
        let handler = eventually("a failure job is ready", SOON, || {
            session.post("/v1/claim", &claim).ok()["jobs"].get(0).map(|grant| grant["job"].clone())
        });
        assert_eq!(handler["tenant"], "acme");
        session.get(&format!("/v1/jobs/{}/dependencies", handler["id"])).ok()["results"][0].clone()
    };

    run(submit(json!({})), json!({"outcome": "success"}));
    let failing = submit(json!({}));
    for _ in 0..2 {
        run(failing, json!({"outcome": "failure", "fail_reason": "odd"}));
        assert_eq!(next_failure()["id"], failing);
        session.verb(failing, "retry", json!({}));
    }

    let expiring = submit(json!({"expire_ms": 0, "on_failure": "error"}));
    let failure = next_failure();
    assert_eq!((&failure["id"], &failure["fail_reason"]), (&json!(expiring), &json!("expired")));
}
