//! The states that a terminal shows and selects, and the selectors that all commands for jobs share.

use serde_json::{Value, json};

use crate::harness::{
    Cluster, SETTLE, Session, bash, eventually,
    views::{assert_view, on_terminal, on_terminal_of_width, piped},
    workflows::{claim_with_outcomes, suspend_workflow},
};

/// Polls until the view contains `fragment`, and returns the view.
#[track_caller]
fn await_view(cluster: &Cluster, arguments: &str, fragment: &str) -> String {
    eventually(fragment, SETTLE, || Some(on_terminal(cluster, arguments)).filter(|view| view.contains(fragment)))
}

fn fail_with(session: &Session, error: &str) {
    let finish = json!({ "outcome": "failure", "fail_reason": "ValueError", "error": error });
    session.lease_ok(session.take().item("finish", finish));
}

fn retried_in_an_hour() -> Value {
    json!({ "retries": 10, "backoff": { "base_ms": 3_600_000, "cap_ms": 3_600_000 } })
}

/// In queue `q`, job 1 has failed, job 2 is retrying, job 3 is scheduled, job 4 is on hold and job 5 is waiting.
fn submit_one_job_per_state(cluster: &Cluster) -> Session<'_> {
    let session = Session::new(cluster, "q");
    session.submit(&session.task(1));
    fail_with(&session, "ValueError: no address");
    session.submit(&session.task_with(1, retried_in_an_hour()));
    fail_with(&session, "ValueError: try later");
    session.submit_each(&vec![session.task_with(1, json!({ "delay_ms": 172_800_000 })); 2]);
    piped(cluster, "hold 4");
    session.submit(&session.task(1));
    session
}

#[test]
fn inspect_jobs_in_each_state_shows_counts_and_selects_the_same_jobs() {
    let cluster = Cluster::of_one();
    submit_one_job_per_state(&cluster);

    let states = ["1 failed", "2 retrying", "ValueError: try later\n", "3 scheduled", "4 on hold", "5 waiting"];
    assert_view(&cluster, "list", &states);
    assert_view(&cluster, "queues", &["WAITING SCHEDULED RETRYING RUNNING FAILED ON HOLD", "\nq 1 1 1 - 1 1 - -\n"]);
    assert_view(&cluster, "status", &["1 waiting, 1 scheduled, 1 retrying, 0 running, 1 failed, 1 on hold"]);
    assert_view(&cluster, "show 2", &["State retrying: ValueError\n"]);
    assert_view(&cluster, "why --state scheduled", &["Job 3 is scheduled\n"]);
    for (id, state) in (1..).zip(["failed", "retrying", "scheduled", "on-hold", "waiting"]) {
        assert_eq!(piped(&cluster, &format!("list --state {state} -o id")), format!("{id}\n"));
        assert!(piped(&cluster, &format!("delete --state {state} --dry-run")).starts_with("matched\t1\n"), "{state}");
    }

    assert!(piped(&cluster, "show 2").contains("state\tretrying\n"));
}

#[test]
fn failures_of_pipeline_list_the_cause_before_its_dependents() {
    let cluster = Cluster::of_one();
    piped(&cluster, "submit --on-failure finish -- false");
    piped(&cluster, "submit --on-failure finish -d 1:success -- true");
    piped(&cluster, "wait 1-2 || true");
    assert_eq!(piped(&cluster, "failures | cut -f 3"), "exit_nonzero\ndependency\n");
}

#[test]
fn check_status_while_every_attempt_fails_reports_the_error() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "hooks");
    session.submit_each(&vec![session.task_with(1, retried_in_an_hour()); 40]);
    (0..40).for_each(|_| fail_with(&session, "503 Service Unavailable"));

    assert_view(&cluster, "failures -q hooks", &["RETRYING BLOCKS", "\n40 - ", "503 Service Unavailable"]);
    assert_view(&cluster, "failures -q other", &["No failed jobs match."]);
    assert_view(&cluster, "failures --state failed", &["No failed jobs match."]);
    assert_eq!(piped(&cluster, "failures"), "");
    assert_eq!(piped(&cluster, "failures 1-7 --retrying | cut -f 1,9"), "7\tretrying\n");
    let status = eventually("the health report names the error", SETTLE, || {
        let view = on_terminal(&cluster, "status");
        view.split("\n\n").next()?.replace('\n', " ").contains("503 Service Unavailable").then_some(view)
    });
    assert!(status.contains("40 retrying"), "{status}");
    assert!(!status.contains("All is well"), "{status}");

    let verbose = on_terminal(&cluster, "failures 1-7 --verbose");
    let retry = verbose.lines().find_map(|line| line.strip_prefix("Retry raftq ")).expect("a retry command");
    assert!(piped(&cluster, retry).starts_with("matched\t7\nchanged\t7\n"));
}

#[test]
fn inspect_application_job_shows_title_arguments_log_and_error() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "mail");
    let args = json!({ "function": "tasks:send_mail", "args": ["ann", "x".repeat(500)] });
    let spec = json!({ "queue": "mail", "name": "tasks:send_mail", "kind": "python", "args": args, "tenant": "acme" });
    session.submit_each(&[spec, session.task(1)]);
    let grant = session.take();
    session.lease_ok(grant.item("touch", json!({ "log": [{ "type": "message", "text": "connecting" }] })));
    let error = "Traceback:\nValueError: no address";
    session
        .lease_ok(grant.item("finish", json!({ "outcome": "failure", "fail_reason": "ValueError", "error": error })));
    session.succeed(&session.take(), json!({ "sent": [1] }));

    let list = on_terminal(&cluster, "list");
    assert!(list.contains("1 failed send_mail(\"ann\", "), "{list}");
    assert_eq!(list.matches("ValueError").count(), 1, "{list}");
    assert_view(&cluster, "show 1", &["\nRun time ", "Arguments [\n\"ann\",\n"]);
    assert_view(&cluster, "show 2", &["Result {\n\"sent\": [\n1\n]\n}\n"]);
    assert_view(&cluster, "logs 1", &[" connecting\nTraceback:\nValueError: no address\n"]);
    let logs = bash(&cluster, "raftq logs 1 --tail 1");
    assert_eq!(logs.stdout, "");
    assert_eq!(logs.stderr, "ValueError: no address\n");

    assert_eq!(piped(&cluster, "list --search ann -o id"), "1\n");
    assert!(piped(&cluster, "cancel --tenant acme --search ann --dry-run").starts_with("matched\t1\n"));
    assert_eq!(bash(&cluster, "raftq delete --search ' '").code, 2);
}

#[test]
fn work_with_sweep_needs_no_job_ids() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let row = |index: u64, lr: &str| json!({ "groups": ["sweep"], "index": index, "params": { "lr": lr } });
    session.submit_each(&[row(10, "-0.5"), row(20, "=A1"), row(30, "9")].map(|row| session.task_with(1, row)));
    session.succeed(&session.take(), json!({ "loss": -2, "note": "@cmd" }));
    session.succeed(&session.take(), json!({ "loss": 1 }));
    fail_with(&session, "ValueError: diverged");

    assert!(on_terminal_of_width(&cluster, 80, "list").contains("3 failed sweep[30] lr=9 "));
    assert_view(&cluster, "show --index 30", &["Name sweep[30]\n", "Parameters lr=9\n"]);
    assert_view(&cluster, "failures -g sweep", &["3 sweep[30] lr=9 ValueError: diverged"]);
    assert_view(&cluster, "logs -g sweep --state failed", &["==> job 3 (sweep[30] lr=9) <==\nValueError: diverged"]);
    assert_view(&cluster, "wait -g sweep --index 30 || true", &["job 3 (sweep[30] lr=9) has failed"]);
    assert_view(&cluster, "results -g sweep --index 20", &["2 succeeded - {\"loss\":1}\n"]);
    assert_eq!(
        piped(&cluster, "list -g sweep --format csv -o index,params,result"),
        "index,lr,loss,note\n10,-0.5,-2,'@cmd\n20,'=A1,1,\n30,9,,\n"
    );
    assert_eq!(piped(&cluster, "list --index 10 --format tsv -o state,result.loss"), "state\tloss\nsucceeded\t-2\n");

    assert_eq!(piped(&cluster, "rerun -g sweep --index 10,30"), "4\n5\n");
    assert_view(&cluster, "rerun -g sweep --dry-run", &["Would rerun 1 job."]);
    assert_eq!(piped(&cluster, "list --state waiting -o index,params.lr"), "10\t-0.5\n30\t9\n");
}

#[test]
fn pause_gpu_or_host_is_shown_among_the_workers() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let gpus = json!({ "named_resources": { "gpu": [1, 1] }, "gpu_ids": ["a", "b"] });
    let mut entry = gpus.clone();
    entry["host"] = json!("rack7");
    entry["ttl_ms"] = json!(600_000);
    session.put("/v1/workers/tester", &entry).ok();
    session.put("/v1/workers/second", &json!({ "host": "rack7", "ttl_ms": 600_000 })).ok();

    assert_view(&cluster, "pause --worker rack7 --gpus a --wait", &["Paused GPU a of worker tester."]);
    assert_eq!(bash(&cluster, "raftq pause --worker rack7 --gpus c").code, 2);
    session.submit(&session.task_with(1, json!({ "resources": { "gpu": 1 } })));
    let grant = session.claim_with(gpus).pop().expect("one GPU is in service");
    assert_view(&cluster, "workers", &["1/2 busy, 1 paused", "tester a paused -\ntester b busy 1\n"]);
    session.lease_ok(grant.item("start", json!({})));
    session.succeed(&grant, json!(null));
    assert_view(&cluster, "show 1", &[", GPU b"]);
    piped(&cluster, "resume --worker tester --gpus a");
    assert_eq!(piped(&cluster, "workers --gpus"), "tester\ta\tidle\t-\t0\ntester\tb\tidle\t-\t0\n");

    assert_view(&cluster, "pause --worker rack7", &["Paused worker second.", "Paused worker tester."]);
    session.put("/v1/workers/second", &json!({ "ttl_ms": 1000 })).ok();
    await_view(&cluster, "workers", "second paused, offline\n");
}

#[test]
fn add_queue_to_pool_runs_its_jobs_and_tables_keep_values_whole() {
    let cluster = Cluster::of_one();

    assert_view(&cluster, "pool queues --add etl,mail", &["Queues default,etl,mail\n"]);
    piped(&cluster, "submit -q etl --wait -- true");
    assert!(piped(&cluster, "pool queues --remove default").ends_with("queues\tetl,mail\n"));
    assert!(piped(&cluster, "pool queues default").ends_with("queues\tdefault\n"));

    let members = on_terminal_of_width(&cluster, 50, "cluster status");
    assert!(members.contains(&format!("\n1 {} ", cluster.servers()[0])), "{members}");
    assert!(members.contains("DISK FREE MB\n1 "), "{members}");
}

#[test]
fn cancel_workflow_without_kill_names_the_running_child() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    session.submit(&session.task(1));
    suspend_workflow(
        &session,
        &claim_with_outcomes(&session),
        &json!([{ "name": "parts", "type": "children", "jobs": [session.task(1)] }]),
    );
    session.take();

    // The progress counter uses escape sequences if standard error is the terminal.
    let note = "1 child job keeps running; to stop it, run `raftq cancel --kill 2`";
    assert_view(&cluster, "cancel 1 2> notes && cat notes", &["job 1: canceled\n", note]);
    piped(&cluster, "cancel --kill 2");
}

#[test]
fn drain_with_callback_behind_failed_member_names_both() {
    let cluster = Cluster::of_one();
    assert_eq!(bash(&cluster, "raftq submit -g night --wait -- false").code, 1);
    piped(&cluster, "submit -d group:night:success -- true");

    let drain = bash(&cluster, "raftq drain on --wait --timeout 30s");
    assert_eq!(drain.code, 1);
    assert!(drain.stderr.contains("job 2 waits for job 1, which has failed"), "{}", drain.stderr);
}

#[test]
fn wait_and_why_name_an_indirect_failed_dependency() {
    let cluster = Cluster::of_one();
    assert_eq!(bash(&cluster, "raftq submit -g night --wait -- false").code, 1);
    piped(&cluster, "submit -d group:night:success -- true");
    piped(&cluster, "submit -d 2:success -- true");

    let waited = bash(&cluster, "raftq wait 3 --timeout 30s").stderr;
    for notes in [waited, bash(&cluster, "raftq why 3 2>&1 | cat").stdout] {
        assert!(notes.contains("job 3 waits for job 1, which has failed"), "{notes}");
    }
}

#[test]
fn pool_that_stays_off_after_a_change_names_the_missing_command() {
    let cluster = Cluster::of_one();
    piped(&cluster, "pool deactivate");
    assert!(bash(&cluster, "raftq pool resize 2 2>&1").stdout.contains("run `raftq pool activate`"));
    piped(&cluster, "pool resize 0");
    assert!(bash(&cluster, "raftq pool activate 2>&1").stdout.contains("run `raftq pool resize N`"));
    assert!(!bash(&cluster, "raftq pool resize 2 2>&1").stdout.contains("still off"));
}

#[test]
fn pipe_reports_of_failed_job_name_no_status() {
    let cluster = Cluster::of_one();
    let reports = "raftq stats; raftq policy; raftq queue show default; raftq show --all 1";
    let failure = "raftq submit --wait -- false; raftq retry 1; raftq wait 1";
    let text = crate::harness::bash_ok(&cluster, &format!("{{ {failure}; }} >&2; {reports}"));

    for word in ["buri", "bury", "kick", "queued", "success", "totals.error", "aside"] {
        assert!(!text.contains(word), "{word}: {text}");
    }
    for line in ["states.failed\t1", "totals.succeeded\t0", "hold_impossible\tfalse", "on_failure\tkeep", "requeues\t1"]
    {
        assert!(text.lines().any(|found| found == line), "{line}: {text}");
    }
}

#[test]
fn wait_for_commands_reports_the_child_jobs_of_every_op() {
    let cluster = Cluster::of_one();
    let spec = json!({ "ops": [{ "shell": r#"echo "{\"sleep\": 0}" > $RAFTQ_JOBS_FILE"# }, { "argv": ["true"] }] });
    let submit = format!("echo '{spec}' | raftq submit --file -; raftq wait 1 2>&1; raftq wait 1 2 2>&1");
    let text = crate::harness::bash_ok(&cluster, &submit);
    assert_eq!(text.matches("job 1: submitted job 2\n").count(), 2, "{text}");
}
