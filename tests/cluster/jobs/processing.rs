//! Running the ops of a job.

use std::{fs, time::Duration};

use serde_json::{Value, json};

use crate::harness::{Cluster, Process, SETTLE, Session, eventually, scenario, scenarios};

#[test]
fn ops_with_and_without_failover_run_in_order() {
    scenarios(&[
        ("status", op_transitions_determine_job_status),
        ("failed-op", failure_of_op_fails_later_ops_without_starting_them),
        ("log-serials", log_across_ops_has_consecutive_serials),
        ("op-priority", priority_change_between_ops_applies_to_next_claim),
    ]);
}

fn op_transitions_determine_job_status(session: &Session) {
    let job = || session.submit(&session.task(10));

    let id = job();
    assert_eq!(session.status(id), "queued");

    let grant = session.claim().expect("the job");
    assert_eq!(session.status(id), "reserved");
    session.start(&grant);
    session.succeed(&grant, json!(0));
    let grant = session.take();
    assert_eq!(grant.op, 1);
    assert_eq!(session.status(id), "running");
    session.succeed(&grant, json!(1));
    let grant = session.claim().expect("the third op");
    assert_eq!(grant.op, 2);
    assert_eq!(session.status(id), "reserved");
    session.start(&grant);
    session.verb(id, "cancel", json!({"kill": true}));
    assert_eq!(session.status(id), "canceling");
    session.release(&grant);
    assert_eq!(session.status(id), "canceled");

    let id = job();
    session.verb(id, "cancel", json!({}));
    assert_eq!(session.status(id), "canceled");
    assert_eq!(session.op_statuses(id), vec!["canceled".to_owned(); 10]);

    let id = job();
    (0..4).for_each(|op| session.succeed(&session.take(), json!(op)));
    session.fail(&session.take(), "exit_nonzero");
    assert_eq!(session.status(id), "error");
    assert_eq!(session.op_statuses(id)[3..5], ["success", "error"]);

    let id = job();
    (0..10).for_each(|op| session.succeed(&session.take(), json!(op)));
    assert_eq!(session.status(id), "success");
    assert_eq!(session.op_statuses(id), vec!["success".to_owned(); 10]);
}

#[test]
fn attempt_records_pid_of_command() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let file = cluster.directory().join("pid");
    let id = session
        .submit(&json!({"shell": format!("echo $$ > {0}; while test -f {0}; do sleep 0.05; done", file.display())}));
    let running = eventually("the job says which process it is", Duration::from_secs(20), || {
        let pid: u64 = fs::read_to_string(&file).ok()?.trim().parse().ok()?;
        (session.job(id)["ops"][0]["pid"] == pid).then_some(pid)
    });
    fs::remove_file(&file).expect("it was read");
    let job = session.wait_status(id, "success");
    assert_eq!(job["ops"][0]["history"][0]["pid"], running, "{job}");

    let short = session.submit(&json!({"shell": "echo $$", "keep_output": true}));
    let job = session.wait_status(short, "success");
    let attempt = &job["ops"][0]["history"][0];
    assert_eq!(attempt["pid"].to_string(), attempt["stdout"].as_str().unwrap_or("").trim(), "{job}");
}

#[test]
fn job_with_several_ops_runs_each_once_in_order() {
    scenario(|session| {
        for ops in [1, 3, 10, 100] {
            let id = session.submit(&session.task(ops));

            for op in 0..ops {
                let grant = session.take();
                assert_eq!(grant.job, id);
                assert_eq!(grant.op, op as u64);
                session.succeed(&grant, json!({"op": op}));
                if op == 0 && ops > 1 {
                    let job = session.job(id);
                    assert_eq!(job["status"], "queued");
                    assert!(job["started_at"].is_u64(), "between two ops: {job}");
                    assert!(job["ended_at"].is_null(), "between two ops: {job}");
                }
            }

            assert!(session.claim().is_none(), "an op is run a second time");
            let job = session.job(id);
            assert_eq!(job["status"], "success");
            assert!(job["ended_at"].is_u64(), "ended without a time: {job}");
            assert_eq!(results(&job), (0..ops).map(|op| json!({"op": op})).collect::<Vec<_>>());
        }
    });
}

fn failure_of_op_fails_later_ops_without_starting_them(session: &Session) {
    for (ops, failing) in [(1, 0), (5, 2), (10, 9)] {
        let id = session.submit(&session.task_with(ops, json!({"on_failure": "error"})));
        (0..failing).for_each(|op| session.succeed(&session.take(), json!(op)));
        session.fail(&session.take(), "exit_nonzero");
        assert!(session.claim().is_none(), "an op behind the failed one was started");

        let job = session.job(id);
        assert_eq!(job["status"], "error");
        for (index, op) in job["ops"].as_array().expect("the job has a list of ops").iter().enumerate() {
            let expected = if index < failing { "success" } else { "error" };
            assert_eq!(op["status"], expected, "op {index} of {ops}");
            if index > failing {
                assert_eq!(op["attempts"], 0, "op {index} was started");
                assert!(op.to_string().contains("preceding_op"), "op {index} does not say why: {op}");
            }
        }
        assert_eq!(results(&job)[..failing], (0..failing).map(|op| json!(op)).collect::<Vec<_>>());
    }
}

fn log_across_ops_has_consecutive_serials(session: &Session) {
    let id = session.submit(&session.task(5));
    for op in 0..5 {
        let grant = session.take();
        let lines = match op {
            1 => vec!["one", "two", "three"],
            4 => vec!["four", "five"],
            _ => vec![],
        };
        let log: Vec<Value> = lines.iter().map(|text| json!({"type": "message", "text": text})).collect();
        session.lease_ok(grant.item("touch", json!({"log": log, "log_seq": 0})));
        session.succeed(&grant, json!(null));
    }
    assert_eq!(log_serials(session, id, 0), [1, 2, 3, 4, 5]);
    assert_eq!(log_serials(session, id, 3), [4, 5]);
    assert_eq!(log_serials(session, id, 5), [0; 0]);
}

fn priority_change_between_ops_applies_to_next_claim(session: &Session) {
    let id = session.submit(&session.task(3));
    let mut ran_at = Vec::new();
    for change in [Some(-10), Some(5), None] {
        let grant = session.take();
        ran_at.push(grant.raw["job"]["priority"].as_i64().expect("a claim tells the priority"));
        session.succeed(&grant, json!(null));
        if let Some(priority) = change {
            session.verb(id, "priority", json!({"priority": priority}));
        }
    }
    assert_eq!(ran_at, [0, -10, 5]);
    assert_eq!(session.job(id)["priority"], 0, "no unfinished op is left");
}

#[test]
fn leader_change_between_ops_runs_remaining_ops() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");

    for done in [1, 4, 9] {
        let id = session.submit(&session.task(10));
        (0..done).for_each(|op| session.succeed(&session.take(), json!(op)));
        cluster.kill_leader();
        for op in done..10 {
            let grant = session.take();
            assert_eq!(grant.op, op);
            session.succeed(&grant, json!(op));
        }
        assert!(session.claim().is_none());
        assert_eq!(results(&session.job(id)), (0..10).map(|op| json!(op)).collect::<Vec<_>>());
        cluster.heal();
    }
}

/// The pool and a remote worker pass the same results to commands, including the result of an op that submitted jobs.
#[test]
fn command_receives_results_of_previous_ops() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote", "--slots", "1"]);
    let child = r#"{"queue": "children", "kind": "task"}"#;
    let ops = json!([
        {"shell": "test ! -e $RAFTQ_RESULTS_FILE; echo 7 > $RAFTQ_RESULT_FILE"},
        {"shell": "true"},
        {"shell": format!("echo '{child}' > $RAFTQ_JOBS_FILE")},
        {"shell": "cp $RAFTQ_RESULTS_FILE $RAFTQ_RESULT_FILE"},
    ]);

    for queue in ["default", "remote"] {
        let id = session.submit(&json!({"queue": queue, "ops": ops}));
        let mut results = results(&session.wait_status(id, "success"));
        let last_result = results.pop().expect("the last op has a result");
        assert_eq!(last_result, Value::Array(results.clone()), "{queue}");
        assert_eq!(results[0], 7);
        assert_eq!(results[1], Value::Null);
        assert_eq!(results[2]["jobs"][0][0], true);
    }
}

#[test]
fn finish_with_child_jobs_submits_them() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "children");
    let child = r#"{"queue": "children", "ops": [{"kind": "task"}]}"#;
    let invalid = r#"{"queue": "children", "ops": []}"#;
    let child_count = || session.client.list("queue=children").len();

    for lines in [vec![], vec![child], vec![child, child]] {
        let before = child_count();
        let job = session.wait_status(session.submit(&leaves_jobs(&cluster, &lines)), "success");
        let jobs = job["ops"][0]["result"]["jobs"].as_array().cloned().unwrap_or_default();
        assert_eq!(jobs.len(), lines.len(), "{job}");
        assert!(jobs.iter().all(|job| job[0] == true && job[1].is_u64()), "{job}");
        assert_eq!(child_count(), before + lines.len(), "the parent's finish submits its children");
    }

    // An invalid line is a bug in the command. Submitting the other lines would hide the bug.
    let before = child_count();
    let job = session.wait_status(session.submit(&leaves_jobs(&cluster, &[child, invalid, child])), "buried");
    assert_eq!(job["fail_reason"], "invalid_exit", "{job}");
    assert!(job["ops"][0]["history"][0]["error"].as_str().is_some_and(|text| text.contains("jobs[1].ops")), "{job}");
    assert_eq!(child_count(), before);

    // A command that fails submits no jobs.
    let before = child_count();
    let id = session.submit(&json!({"shell": format!("echo '{child}' > $RAFTQ_JOBS_FILE; exit 1")}));
    session.wait_status(id, "buried");
    assert_eq!(child_count(), before);
}

/// Returns the spec of a command that writes `lines` to its jobs file.
fn leaves_jobs(cluster: &Cluster, lines: &[&str]) -> Value {
    let file = cluster.directory().join("specs");
    fs::write(&file, lines.iter().map(|line| format!("{line}\n")).collect::<String>()).expect("the file is writable");
    json!({"shell": format!("cat {} > $RAFTQ_JOBS_FILE", file.display())})
}

#[test]
fn child_jobs_during_drain_are_submitted_afterward() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "children");
    let _worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote"]);
    let child = r#"{"queue": "children", "ops": [{"kind": "task"}]}"#;
    for queue in ["default", "remote"] {
        let mut parent = leaves_jobs(&cluster, &[child, child]);
        parent["queue"] = json!(queue);
        parent["shell"] = json!(format!(
            "while [ ! -e {0} ]; do sleep 0.05; done; {1}",
            gate(&cluster, queue),
            parent["shell"].as_str().unwrap()
        ));
        let before = session.client.list("queue=children").len();
        let id = session.submit(&parent);
        session.wait_status(id, "running");

        session.put("/v1/drain", &json!({"drained": true})).ok();
        fs::write(gate(&cluster, queue), "").unwrap();
        let (code, stderr) = Process::stderr(&cluster, &["wait", &id.to_string()]);
        assert_eq!(code, Some(0), "{stderr}");
        assert!(stderr.contains("2 child jobs were not submitted yet"), "{stderr}");
        assert_eq!(session.client.list("queue=children").len(), before);

        cluster.kill_leader();
        cluster.heal();
        session.put("/v1/drain", &json!({"drained": false})).ok();
        let has_children = || (session.client.list("queue=children").len() == before + 2).then_some(());
        eventually("the children are submitted", SETTLE, has_children);
        let (code, stderr) = Process::stderr(&cluster, &["wait", &id.to_string()]);
        assert_eq!(code, Some(0), "{stderr}");
        assert!(stderr.contains(": submitted jobs"), "{stderr}");
    }
}

fn gate(cluster: &Cluster, name: &str) -> String {
    cluster.directory().join(format!("gate-{name}")).display().to_string()
}

fn results(job: &Value) -> Vec<Value> {
    job["ops"].as_array().expect("a job has ops").iter().map(|op| op["result"].clone()).collect()
}

/// Returns the serial numbers of the log lines after `after`, once two consecutive reads agree.
fn log_serials(session: &Session, id: u64, after: u64) -> Vec<u64> {
    let path = format!("/v1/jobs/{id}/log?after={after}");
    let read = |response: Value| -> Vec<u64> {
        let lines = response["log"].as_array().unwrap_or_else(|| panic!("no log in {response}")).clone();
        lines.iter().map(|line| line["serial"].as_u64().expect("a line has a serial")).collect()
    };
    let first = read(session.get(&path).ok());
    let limit = Duration::from_secs(10);
    eventually("all nodes tell the same log", limit, || {
        (read(session.get(&path).ok()) == first).then_some(first.clone())
    })
}

#[test]
fn watch_prints_output_of_every_op_and_attempt() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&json!({"retries": 1, "backoff": {"base_ms": 1}, "ops": [
        {"shell": "echo ::raftq log told; echo first; sleep 1"},
        {"shell": "echo try $RAFTQ_ATTEMPT; exit 3"},
        {"shell": "echo never"},
    ]}));
    let id_text = id.to_string();

    for when in ["while it runs", "and again after it has ended"] {
        let (code, text) = Process::output(&cluster, &["watch", &id_text]);
        let (log, output): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| line.contains("told"));
        assert_eq!(code, Some(1), "{when}");
        assert_eq!(output, vec!["first", "try 1", "try 2"], "{when}");
        assert_eq!(log.len(), 1, "{when}: {log:?}");
        assert!(log[0].ends_with("  told"), "{when}: {log:?}");
    }

    assert_eq!(Process::output(&cluster, &["show", &id_text, "--output"]).1, "try 2\n");
    let (_, listed) = Process::output(&cluster, &["list", "--similar", "1", "-o", "id,exit_code,fail_reason"]);
    assert_eq!(listed, format!("{id}\t3\texit_nonzero\t1\n"));
    let job = session.job(id);
    assert_eq!(job["exit_code"], 3, "{job}");
    assert_eq!(job["fail_reason"], "exit_nonzero", "{job}");

    let running = session.submit(&json!({"shell": "echo begun; sleep 60"})).to_string();
    let shown = || Process::output(&cluster, &["show", &running, "--output"]).1;
    eventually("output of what runs is shown", Duration::from_secs(20), || (shown() == "begun\n").then_some(()));
    assert_eq!(Process::output(&cluster, &["cancel", &running, "--kill"]).0, Some(0));

    let edited = session.submit(&session.task(1));
    let set = ["edit", &edited.to_string(), "--set", "needs.ram_mb=500", "--set", "needs.cores=0.5"];
    assert_eq!(Process::output(&cluster, &set).0, Some(0));
    let needs = session.job(edited)["needs"].clone();
    assert_eq!(needs["ram_mb"], 500, "{needs}");
    assert_eq!(needs["cores"], json!(0.5), "{needs}");
}

#[test]
fn events_with_timeout_exits_with_code_6() {
    let cluster = Cluster::of_one();
    let (code, _) = Process::output(&cluster, &["events", "--kind", "nothing_of_the_kind", "--timeout", "1s"]);
    assert_eq!(code, Some(6));
}
