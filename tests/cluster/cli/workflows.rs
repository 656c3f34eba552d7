//! Tests of the commands that show workflows, send signals and read results.

use serde_json::{Value, json};

use crate::harness::{
    BINARY, Cluster, Session, bash,
    views::{assert_view, piped},
    workflows::claim_with_outcomes,
};

/// Suspends job 1. Of its children, job 2 has succeeded, job 3 has failed, job 4 is on hold and job 5 is running.
fn start_workflow(cluster: &Cluster) -> Session<'_> {
    let session = Session::new(cluster, "q");
    session.submit(&json!({"queue": "q", "kind": "album", "args": 1, "unique": "album"}));
    let grant = claim_with_outcomes(&session);
    let list = json!({"name": "list", "type": "run", "result": ["a.jpg"], "wall_ms": 1500});
    let recorded = session.lease_ok(grant.item("record", json!({"steps": [list]})));
    let waits = json!([
        {"name": "resize", "type": "children", "jobs": vec![session.task(1); 4]},
        {"name": "cool-off", "type": "sleep", "ms": 18_000_000},
        {"name": "review", "type": "signal", "signal": "approval", "timeout_ms": 86_400_000},
    ]);
    session.lease_ok(grant.item("suspend", json!({"since": recorded["steps"]["version"], "steps": waits})));
    session.succeed(&session.take(), json!(640));
    session.fail(&session.take(), "exception");
    piped(cluster, "hold 4");
    session.take();
    session
}

#[track_caller]
fn assert_contains(text: &str, fragments: &[&str]) {
    assert!(fragments.iter().all(|fragment| text.contains(fragment)), "expected {fragments:?} in:\n{text}");
}

#[test]
fn inspect_suspended_workflow_shows_waits_steps_and_stuck_child() {
    let cluster = Cluster::of_one();
    start_workflow(&cluster);
    let children = "waiting for 2 child jobs of step resize";
    let signal = "raftq signal 1 approval [VALUE]";
    assert_view(&cluster, "why 1", &[children, signal, "step cool-off ends at ", "Root cause: job 4 is on hold\n"]);
    assert_view(&cluster, "list 1", &[children]);
    let rows =
        ["list run succeeded 1.5s [\"a.jpg\"]\n", "1 failed, 1 on hold, 1 running, 1 succeeded\n3 task job failed"];
    assert_view(&cluster, "show 1", &[signal, rows[0], rows[1], "4 task job on hold\n5 task job running\n", " 640\n"]);

    assert_contains(
        &piped(&cluster, "why 1"),
        &["waiting: sleeping in step cool-off; ends 2", "approval; times out 2"],
    );
    assert_contains(
        &piped(&cluster, "show 1"),
        &["step\tlist: run, succeeded, 1.5s, [\"a.jpg\"]\n", "child\t3: failed, "],
    );
    assert!(!piped(&cluster, "show 2 --all").contains("step"), "the output for other jobs is unchanged");
    let document: Value = serde_json::from_str(&piped(&cluster, "show 1 --json")).unwrap();
    assert_eq!(document["step_count"], 4);
    assert_eq!(document["workflow"]["steps"][3]["name"], "review");

    let resubmitted =
        bash(&cluster, "raftq submit -q q --kind album --args 2 --unique album --on-conflict retry-failed");
    assert_eq!(resubmitted.stdout, "1\n");
    assert_contains(&resubmitted.stderr, &["job 1 already exists and keeps its own "]);
    assert_contains(&bash(&cluster, "raftq cancel 1 --dry-run").stderr, &["also cancel 1 dependent job: 4\n"]);
    assert_contains(&bash(&cluster, "raftq cancel 1 --kill --dry-run").stderr, &["2 dependent jobs: 4-5\n"]);

    let until_noted = "until grep -q 'job 4: ' notes || ! kill -0 $!; do sleep 0.1; done; kill $!; cat notes";
    let notes = bash(&cluster, &format!("raftq drain on --wait --timeout 30s 2> notes & {until_noted}")).stdout;
    assert_contains(&notes, &[signal, "job 1 waits for job 4: on hold"]);
}

#[test]
fn signal_with_key_is_delivered_once_and_rejects_plain_text() {
    let cluster = Cluster::of_one();
    let session = start_workflow(&cluster);

    let invalid = bash(&cluster, "raftq signal 1 approval yes");
    assert_eq!(invalid.code, 2);
    assert_contains(&invalid.stderr, &["--text yes"]);
    assert_contains(&bash(&cluster, "raftq signal 1 aproval -1").stderr, &["waiting for signal approval"]);

    assert_eq!(piped(&cluster, "signal 1 approval '[12345678901234567890123]' --key k"), "1\twaiting\n");
    assert_eq!(piped(&cluster, "signal 1 approval --text no --key k"), "1\twaiting (unchanged)\n");
    // The misspelled signal has woken the job, whose wait ends only after that replay.
    session.lease_ok(claim_with_outcomes(&session).item("suspend", json!({"resume": true})));
    assert_contains(&session.get("/v1/jobs/1/steps").text, &[r#""result":[12345678901234567890123]"#]);

    assert_view(&cluster, "why 1", &["only a worker whose client supports workflows"]);
    assert_eq!([2, 99].map(|id| bash(&cluster, &format!("raftq signal {id} approval")).code), [1, 1]);
}

#[test]
fn recover_workflow_with_signal_by_key_retry_from_step_and_forced_cancel() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    assert_contains(
        &bash(&cluster, "raftq signal --unique order paid").stderr,
        &["no unfinished job has the unique key"],
    );

    let send = r#"signal --unique order paid -1 --or-submit '{"queue": "q", "kind": "order"}'"#;
    assert_eq!([piped(&cluster, send), piped(&cluster, send)], ["1\n", "1\n"]);

    let grant = claim_with_outcomes(&session);
    let steps = json!([
        {"name": "charge", "type": "run", "result": {"$raftq": "typed", "value": ["x".repeat(300)]}},
        {"name": "card", "type": "run", "abandoned": true},
        {"name": "ship", "type": "run", "error": "no label"},
    ]);
    let report = json!({"steps": steps, "running": [{"name": "alert"}]});
    session.lease_ok(grant.item("record", report));
    session.lease_ok(grant.item("touch", json!({"log": [{"text": "charged"}, {"value": [7]}]})));
    assert_view(&cluster, "show 1", &["card run abandoned", "alert run running", "2 signals paid"]);
    assert_contains(&piped(&cluster, "show 1"), &["succeeded, 0ms, [\"xxx", "step\talert: run, running\n"]);
    assert_contains(&piped(&cluster, "show 1 --steps"), &[&"x".repeat(300)]);

    session.lease_ok(grant.item("suspend", json!({"steps": [{"name": "alert", "type": "run"}]})));
    assert_contains(&bash(&cluster, "raftq logs 1").stderr, &["  charged\n", "  [7]\n"]);

    let fail = || {
        let failure = json!({"outcome": "failure", "fail_reason": "step_failed", "retryable": false});
        session.lease_ok(claim_with_outcomes(&session).item("finish", failure));
    };
    let advice = "raftq retry 1 --from STEP";
    fail();
    assert_view(&cluster, "why 1", &[advice]);
    assert_view(&cluster, "show 1", &[advice]);
    assert_contains(&bash(&cluster, "raftq retry 1").stderr, &[advice]);
    fail();
    assert_contains(&bash(&cluster, "raftq retry 1 --from shpi").stderr, &["no step 'shpi'"]);
    assert_eq!(piped(&cluster, "retry 1 --from ship"), "1\twaiting\n");
    assert_contains(
        &piped(&cluster, "show 1"),
        &["charge: run, succeeded", "ship: run, reopened", "alert: run, reopened"],
    );
}

#[test]
fn results_read_all_pages_and_report_missing_results() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    session.submit_each(&vec![session.task_with(1, json!({"groups": ["many"]})); 1001]);
    let unfinished = bash(&cluster, "raftq results -g many");
    assert_eq!(unfinished.code, 1);
    assert_eq!(unfinished.stdout.lines().count(), 1001);
    assert!(unfinished.stdout.lines().all(|line| line.contains(r#""state":""#)));
    assert_contains(&unfinished.stderr, &["no result for 1001 of 1001 jobs"]);

    let write = r#"--shell 'printf "[\n12345678901234567890123]" > $RAFTQ_RESULT_FILE'"#;
    assert_eq!(piped(&cluster, &format!("submit --wait --name big {write}")), "1002\n");
    let read = format!("submit --wait -d 1002:success -- {BINARY} inputs");
    assert_eq!(piped(&cluster, &read), "1003\n");
    let line = r#"{"id":1002,"name":"big","result":[12345678901234567890123],"state":"succeeded","status":"success"}"#;
    assert_eq!(piped(&cluster, "logs 1003").trim_end(), line);
    assert_view(&cluster, "inputs 1003", &["ID STATE NAME RESULT\n1002 succeeded big [12345678901234567890123]\n"]);

    piped(&cluster, "delete 1002");
    let deleted = bash(&cluster, "raftq inputs 1003");
    assert_eq!(deleted.code, 1);
    assert_eq!(deleted.stdout.trim_end(), r#"{"id":1002,"status":null}"#);
    assert_contains(&deleted.stderr, &["1 deleted"]);
    assert_eq!(bash(&cluster, "env -u RAFTQ_JOB_ID raftq inputs").code, 2);
}
