//! Verifies that this version can open the data of every release: its data directories after SIGKILL, and its backup.
//!
//! Each `tests/fixtures/released/COMMIT/stored.tar.gz` contains the data of three nodes (`data1` to `data3`), a backup
//! of the same cluster, and that cluster's responses in `answers.json`. `scripts/dev/release_recording/levels.py` has
//! started the work that these tests continue.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{
    Cli, Cluster, Process, SETTLE, Session, eventually,
    fixtures::{Archive, Fixture},
    raftq_ok,
    responses::compare_responses,
    skip_unless_root,
    workflows::{claim_with_undos, granted_steps, record},
};

#[test]
fn open_data_of_each_release_preserves_state() {
    let _lock = Archive::Stored.lock();
    Archive::Stored.for_each_release(1, |release| {
        let cluster = release.start_cluster();

        assert_state_is_preserved(release, &cluster);

        cluster.kill_leader();
        cluster.heal();
        raftq_ok(&cluster, &["cluster", "verify"]);
    });
}

#[test]
fn open_data_of_each_release_without_one_member_preserves_state() {
    let _lock = Archive::Stored.lock();
    Archive::Stored.for_each_release(1, |release| {
        let cluster = release.configure_cluster();
        cluster.node(1).start();
        cluster.node(3).start();
        cluster.settle();

        assert_state_is_preserved(release, &cluster);

        cluster.heal();
        cluster.wait_for_newest_level();
        cluster.wait_for_equal_hashes(SETTLE);
        raftq_ok(&cluster, &["cluster", "verify"]);
    });
}

#[test]
fn restore_backup_of_each_release_preserves_state() {
    Archive::Stored.for_each_release(1, |release| {
        let cluster = Cluster::builder().configure();
        for node in &cluster.nodes {
            node.set_wall_clock_offset(release.wall_offset_ms());
            node.start_with(&[]);
        }

        let file = release.path("backup.raftq");
        eventually("the nodes accept the backup", SETTLE, || {
            let (code, _) = Process::output(&cluster, &["cluster", "restore", "--keep-tokens", file.to_str().unwrap()]);
            (code == Some(0)).then_some(())
        });
        cluster.settle();

        let session = Session::new(&cluster, "q");
        let mut unexplained = differences(release, &session);
        unexplained.retain(|difference| !follows_from_a_restore(release, difference));
        assert!(unexplained.is_empty(), "{unexplained:#?}");

        session.put("/v1/drain", &json!({"drained": false})).ok();
        raftq_ok(&cluster, &["resume", "--all"]);
        continue_stored_work(release, &session);
    });
}

/// Compares the responses, continues the stored work and runs a new job.
fn assert_state_is_preserved(release: &Fixture, cluster: &Cluster) {
    let session = Session::new(cluster, "q");
    assert_eq!(cluster.status(cluster.leader())["cluster"], release.answers["cluster"]["cluster"]);
    let mut unexplained = differences(release, &session);
    unexplained.retain(|difference| !is_of_another_leader(difference));
    assert!(unexplained.is_empty(), "{unexplained:#?}");

    session.put("/v1/drain", &json!({"drained": false})).ok();
    if release.feature_level() >= 12 {
        assert_same_gpus(release, &session);
    }
    continue_stored_work(release, &session);

    let next = session.submit(&json!({"shell": "echo 1"}));
    session.wait_status(next, "success");
    assert!(next > release.last_job(), "{next} was given before");
}

/// Returns the response fields that were removed or changed since the recording.
fn differences(release: &Fixture, session: &Session) -> Vec<String> {
    let mut found = Vec::new();
    for (id, then) in release.jobs() {
        compare_responses(&format!("job {id}"), then, &session.job(id), &mut found);
    }

    for (name, then) in release.answers.as_object().expect("by name") {
        let path = match (name.as_str(), name.strip_prefix("log")) {
            ("jobs" | "cluster", _) => continue,
            ("limits", _) => "/v1/limits/db".to_owned(),
            (_, Some(job)) => format!("/v1/jobs/{job}/log"),
            (path, None) => format!("/v1/{path}"),
        };
        compare_responses(name, then, &session.get(&path).ok(), &mut found);
    }
    found
}

fn continue_stored_work(release: &Fixture, session: &Session) {
    if release.feature_level() >= 12 {
        resume_workflow(release, session);
        finish_open_batch(release, session);
    }
    if release.feature_level() >= 13 {
        resume_entity(release, session);
        finish_compensation(release, session);
    }
    if release.feature_level() >= 14 {
        resubmit_keyed_commands(release, session);
        finish_corrected_row(release, session);
        resume_continuation(release, session);
        assert_step_backoff(session);
        finish_schedule_run(session);
    }
    if release.feature_level() >= 15 {
        replace_owner(release, session);
        finish_reader_of_removed_job(release, session);
        assert_value_has_place(release, session);
    }
    if release.feature_level() >= 16 {
        run_shell_commands(release, session);
        finish_job_of_removed_limit(session);
        assert_batches_are_explicit(session);
        assert_replacement_restarts_output(session);
        continue_workflows_with_undos(release, session.cluster);
    }
}

/// The worker registry lists the current leader's pool, which depends on the election.
fn is_of_another_leader(difference: &str) -> bool {
    difference.starts_with("workers.workers")
}

/// Compares the one registration that has GPUs, which [`is_of_another_leader`] would excuse.
fn assert_same_gpus(release: &Fixture, session: &Session) {
    let gpus = |list: &Value| {
        let mut workers = list["workers"].as_array().expect("a list").iter();
        workers.find(|worker| worker["id"] == "gpus").expect("the worker is registered")["gpus"].clone()
    };
    let mut differences = Vec::new();
    compare_responses(
        "gpus",
        &gpus(&release.answers["workers"]),
        &gpus(&session.get("/v1/workers").ok()),
        &mut differences,
    );
    assert!(differences.is_empty(), "{}: {differences:#?}", release.version);
}

/// Runs the suspended workflow to its end.
fn resume_workflow(release: &Fixture, session: &Session) {
    let id = release.job_named("order");
    let signal = |body: Value| session.post(&format!("/v1/jobs/{id}/signals"), &body).ok();
    // The stored signal has this key, so the job must ignore the new value.
    signal(json!({"name": "address", "key": "first", "value": "duplicate"}));
    assert_eq!(session.status(id), "blocked");
    report(session, &claim(session, "parts"), json!({"do": "finish", "outcome": "success", "result": "second"}));
    session.wait_status(id, "queued");
    signal(json!({"name": "approval", "value": true}));

    let waits =
        json!([{"name": "address", "type": "signal"}, {"name": "again", "type": "signal", "signal": "address"}]);
    report(session, &claim(session, "flow"), json!({"do": "suspend", "steps": waits}));
    let grant = claim(session, "flow");

    let expected = json!({
        "steps": [
            {"name": "list", "status": "success", "result": ["a", "b"]},
            {"name": "pay", "status": "error", "error": "declined"},
            {"name": "parts", "status": "success"},
            {"name": "cool-off", "status": "waiting"},
            {"name": "approval", "status": "success", "result": true},
            {"name": "address", "status": "success", "result": {"city": "Oslo"}},
            {"name": "again", "status": "waiting"},
        ],
        "children": [{"result": "first"}, {"result": "second"}],
    });

    let mut differences = Vec::new();
    compare_responses("replay", &expected, &grant["job"]["steps"], &mut differences);
    assert!(differences.is_empty(), "{}: {differences:#?}", release.version);
    report(session, &grant, json!({"do": "finish", "outcome": "success"}));
    session.wait_status(id, "success");
}

/// Resumes the workflow with stored signals, which must precede a new signal of the same name.
fn resume_entity(release: &Fixture, session: &Session) {
    let id = release.job_named("cart");
    for name in ["item", "checkout"] {
        assert_eq!(
            session.post("/v1/signals", &json!({"unique": "cart", "name": name, "value": "new"})).ok()["id"],
            id
        );
    }

    let grant = claim(session, "carts");
    assert_eq!(grant["job"]["steps"]["children"][0]["result"], "x".repeat(2000));
    for (number, signal) in ["item", "item", "item", "coupon"].into_iter().enumerate() {
        let wait = json!({"name": format!("wait {number}"), "type": "signal", "signal": signal});
        report(session, &grant, json!({"do": "record", "steps": [wait]}));
    }

    let history = session.get(&format!("/v1/jobs/{id}/steps")).ok();
    let results = column(&history["steps"], "result");
    assert_eq!(results, json!([null, null, "new", 0, 2, "new", 1]), "{}: {history}", release.version);
    report(session, &grant, json!({"do": "finish", "outcome": "success"}));
    session.wait_status(id, "success");
}

/// Performs the final run of the workflow that was canceled before the upgrade.
fn finish_compensation(release: &Fixture, session: &Session) {
    let grant = claim(session, "refunds");
    assert_eq!(grant["job"]["final_run"]["reason"], "canceled", "{}: {grant}", release.version);

    let failure = json!({"name": "ship", "type": "run", "error": "canceled", "reason": "canceled"});
    report(session, &grant, json!({"do": "record", "steps": [failure, {"name": "refund", "type": "run"}]}));
    report(session, &grant, json!({"do": "finish", "outcome": "success"}));
    session.wait_status(release.job_named("refund"), "canceled");
}

/// Finishes the last member of the open batch. The batch must still fail, although its failed member was deleted.
fn finish_open_batch(release: &Fixture, session: &Session) {
    report(session, &claim(session, "members"), json!({"do": "finish", "outcome": "success"}));
    session.wait_status(release.job_named("open-error"), "queued");
    session.wait_status(release.job_named("open-success"), "canceled");
    assert_eq!(session.get("/v1/groups/open").ok()["outcome"], "error");
}

/// Submits the table of the released CLI again. Other keys or revisions would run its rows twice.
fn resubmit_keyed_commands(release: &Fixture, session: &Session) {
    // The keys cover their user, who was root in the recording.
    if skip_unless_root() {
        return;
    }

    let table = release.path("lanes.csv");
    fs::write(&table, "lane,depth\na,1\nb,2\n").expect("a file can be written");
    let mut arguments = vec!["submit", "--queue", "lanes", "--group", "lanes", "--name", "lane-{lane}", "--cwd", "/"];
    arguments.extend(["--key", "lane", "--table", table.to_str().expect("the path is UTF-8"), "--", "echo", "{depth}"]);

    // Since level 16, keyed work belongs to its submitting directory.
    let stdout = Cli::new(&arguments).client_of(session.cluster).current_dir("/".as_ref()).run_ok().stdout;

    assert_eq!(stdout, format!("{}\n{}\n", release.job_named("lane-a"), release.job_named("lane-b")));

    let (_, keys) = Process::output(session.cluster, &["list", "--group", "lanes", "-o", "key"]);
    assert_eq!(keys, "a\nb\n", "the stored jobs adopt their keys");
}

/// Finishes the replacement of a keyed row, which the old job's dependent and the batch must both follow.
fn finish_corrected_row(release: &Fixture, session: &Session) {
    let rows = json!([{"key": "a", "revision": "1"}, {"key": "b", "revision": "1"}]);
    let plan = session.post("/v1/groups/samples/plan", &json!({"rows": rows})).ok();
    assert_eq!(plan["rows"][0]["action"], "keep");
    assert_eq!(plan["rows"][0]["id"], release.job_named("sample-a1"));
    assert_eq!(plan["rows"][1]["action"], "replace");
    assert_eq!(plan["rows"][1]["id"], release.job_named("sample-b2"));

    report(session, &claim(session, "samples"), json!({"do": "finish", "outcome": "success", "result": 30}));
    session.wait_status(release.job_named("plot"), "queued");
    let page = session.get("/v1/groups/samples/results").ok();
    assert_eq!(column(&page["results"], "result"), json!([10, 30]));

    // The stored callback succeeded before the correction, so it must run again.
    let depends = json!([["group:samples", ["success"]]]);
    let merge = json!({"queue": "merges", "kind": "task", "body": "a day", "unique": "merge", "depends": depends});
    let response = session.post("/v1/jobs", &json!({"jobs": [merge], "once": true, "revisions": ["1"]})).ok();
    assert_eq!(response["results"][0]["outcome"], "created");
}

/// Finishes a workflow that has continued twice. Its first ID must still reach the mailbox, which knows the key "0".
fn resume_continuation(release: &Fixture, session: &Session) {
    let signals = format!("/v1/jobs/{}/signals", release.job_named("account-0"));
    for (name, key) in [("deposit", "0"), ("deposit", "4"), ("close", "5")] {
        session.post(&signals, &json!({"name": name, "key": key, "value": key})).ok();
    }

    let id = release.job_named("account-2");
    let grant = claim(session, "accounts");
    assert_eq!(grant["job"]["id"], id);
    assert_eq!(grant["replay"]["emitted"], 1);

    let waits = ["stored", "new"].map(|name| json!({"name": name, "type": "signal", "signal": "deposit"}));
    report(session, &grant, json!({"do": "record", "steps": waits, "receipt": {}}));
    let history = session.get(&format!("/v1/jobs/{id}/steps")).ok();
    assert_eq!(column(&history["steps"], "result"), json!([2, "5", 3, "4"]));

    let receipt = json!({"received": 4, "read": ["deposit", "close", "stored", "new"]});
    report(session, &grant, json!({"do": "finish", "outcome": "success", "receipt": receipt}));
    session.wait_status(release.job_named("statement"), "queued");
}

fn assert_step_backoff(session: &Session) {
    let grant = claim(session, "shipments");
    assert_eq!(grant["replay"]["backoffs"][0]["name"], "ship");
    assert_eq!(grant["replay"]["backoffs"][0]["failures"], 1);
}

/// Finishes the batch of the last of three runs. Only the schedule still knows the outcome of the first run's job.
fn finish_schedule_run(session: &Session) {
    report(session, &claim(session, "loads"), json!({"do": "finish", "outcome": "success"}));

    let schedule = session.get("/v1/schedules/loads").ok();
    assert_eq!(column(&schedule["runs"], "state"), json!(["succeeded", "failed", "succeeded"]));
}

/// Replaces a keyed job. Its own descendant must leave with it, and the one that it shares must stay.
fn replace_owner(release: &Fixture, session: &Session) {
    let east = json!({"queue": "regions", "kind": "task", "groups": ["regions"], "unique": "east"});

    session.post("/v1/jobs", &json!({"jobs": [east], "once": true, "revisions": ["2"]})).ok();

    session.wait_status(release.job_named("east-map"), "canceled");
    assert_eq!(session.status(release.job_named("shared-map")), "queued");
    assert_eq!(session.status(release.job_named("west-map")), "queued");
}

/// The input has asked to be deleted on success, and has stayed only for this reader.
fn finish_reader_of_removed_job(release: &Fixture, session: &Session) {
    let input = format!("/v1/jobs/{}", release.job_named("removed-source"));

    report(session, &claim(session, "readers"), json!({"do": "finish", "outcome": "success"}));

    eventually("the input is deleted", SETTLE, || (session.get(&input).status == 404).then_some(()));
}

/// Emits the stored value again, as a replay does. Its place must keep it out of the stream.
fn assert_value_has_place(release: &Fixture, session: &Session) {
    let id = release.job_named("booking");
    session.verb(id, "signals", json!({"name": "undo"}));
    let replayed = json!({"value": "booked", "place": {"after": 0, "number": 0, "count": 1}});
    let new = json!({"value": "undone", "place": {"after": 1, "number": 0}});

    report(session, &claim(session, "bookings"), json!({"do": "touch", "log": [replayed, new], "log_seq": 1}));

    let stream = session.get(&format!("/v1/jobs/{id}/stream")).ok().to_string();
    assert_eq!(stream.matches("booked").count(), 1, "{stream}");
    assert_eq!(stream.matches("undone").count(), 1, "{stream}");
}

/// Runs the waiting commands and each schedule. They succeed only with the shell options and checks of their release.
fn run_shell_commands(release: &Fixture, session: &Session) {
    let mut jobs = vec![release.job_named("shell-output")];
    for case in ["failure", "pipe", "unset", "directory", "background", "venv"] {
        let schedule = format!("/v1/schedules/shell-{case}");
        session.post(&format!("{schedule}/run"), &json!({})).ok();
        jobs.push(session.get(&schedule).ok()["runs"][0]["job"].as_u64().expect("the run has a job"));
        jobs.push(release.job_named(&format!("shell-{case}")));
    }

    session.put("/v1/queues/shell", &json!({"paused": false})).ok();

    for job in jobs {
        session.wait_status(job, "success");
        assert_eq!(session.get(&format!("/v1/jobs/{job}/output/stdout")).text, "done\n", "job {job}");
    }
}

/// The removed limit has stayed only for this job.
fn finish_job_of_removed_limit(session: &Session) {
    report(session, &claim(session, "limited"), json!({"do": "finish", "outcome": "success"}));

    let results =
        session.submit_all(&["removed", "mixed:5"].map(|limit| session.task_with(1, json!({"limits": [limit]}))));
    assert_eq!(column(&json!(results), "ok"), json!([false, true]));
    assert_eq!(session.get("/v1/limits/mixed").ok()["max"], 2, "a job cannot change an operator's value");
}

/// A batch without jobs accepts a callback. A batch that has gained a job since its callback does not.
fn assert_batches_are_explicit(session: &Session) {
    let callback = |group: &str| session.task_with(1, json!({"depends": [[group, ["success"]]]}));

    let results = session.submit_all(&["group:empty", "group:ambiguous"].map(callback));

    assert_eq!(column(&json!(results), "ok"), json!([true, false]));
}

/// The waiting row has replaced a job with the same output file.
fn assert_replacement_restarts_output(session: &Session) {
    let grant = claim(session, "labeled");
    assert_eq!(grant["job"]["name"], "lung-2");
    assert_eq!(grant["op"]["replaces_stdout"], true);
    assert_eq!(grant["op"]["declared_outputs"], json!(["/srv/study/lung.bam"]));
}

/// Returns one field of each object in a list.
/// `scripts/dev/release_recording/undos.py` has left these workflows. Each has a queue of its own, with the job's name,
/// and has run the steps `reserve` and `charge`.
fn continue_workflows_with_undos(release: &Fixture, cluster: &Cluster) {
    let workflow = |name: &str| (Session::new(cluster, name), release.job_named(name));

    let (session, id) = workflow("undo-pending");
    session.verb(id, "cancel", json!({}));
    session.wait_status(release.job_named("undo-child"), "canceled");
    run_undos(&session, &["pack", "charge", "reserve"]);
    session.wait_status(id, "canceled");

    let (session, id) = workflow("undo-half");
    run_undos(&session, &["reserve"]);
    session.wait_status(id, "canceled");

    let (session, id) = workflow("undo-failed");
    run_undos(&session, &["charge", "reserve"]);
    assert_eq!(session.wait_status(id, "buried")["error_line"], "no courier");

    let (session, id) = workflow("undo-done");
    session.try_verb(id, "retry", json!({})).assert_error(409, "conflict");
    session.verb(id, "retry", json!({"from_step": "reserve"}));
    assert_eq!(granted_steps(&claim_with_undos(&session), &["name"]), json!([]));

    let (session, id) = workflow("undo-diverged");
    session.verb(id, "retry", json!({"accept_code": true}));
    assert_eq!(granted_steps(&claim_with_undos(&session), &["optional"]), json!([[true], [true], [true]]));

    let (session, _) = workflow("undo-restarted");
    let steps = granted_steps(&claim_with_undos(&session), &["name", "undo"]);
    assert_eq!(steps, json!([["reserve", "pending"], ["charge", "pending"]]));

    let (session, id) = workflow("undo-woken");
    assert_eq!(receive_coupon(&session, id), ["coupon", "approval"]);
}

/// Asserts that exactly these undos are pending, and runs them in this order.
fn run_undos(session: &Session, names: &[&str]) {
    let grant = claim_with_undos(session);
    assert_eq!(grant.raw["replay"]["undoing"], true, "{}", grant.raw);
    let steps = grant.raw["job"]["steps"]["steps"].as_array().expect("a list");
    let pending: Vec<_> =
        steps.iter().rev().filter(|step| step["undo"] == "pending").map(|step| step["name"].clone()).collect();
    assert_eq!(pending, names);

    for name in names {
        record(session, &grant, json!({"steps": [{"name": format!("undo({name})"), "type": "run"}], "receipt": {}}));
    }
    session.lease_ok(grant.item("finish", json!({"outcome": "success", "receipt": {}})));
}

/// Opens a wait for the signal that has woken the job. Returns the names of the waits in the order in which they ended.
fn receive_coupon(session: &Session, id: u64) -> Vec<Value> {
    let grant = claim_with_undos(session);
    record(session, &grant, json!({"steps": [{"name": "coupon", "type": "signal"}], "receipt": {}}));

    let history = session.get(&format!("/v1/jobs/{id}/replay?lease={}", grant.lease)).ok();
    let mut waits: Vec<_> = history["steps"].as_array().expect("a list").iter().collect();
    waits.retain(|step| step["type"] == "signal" && step["status"] == "success");
    waits.sort_by_key(|step| step["order"].as_u64());
    waits.into_iter().map(|step| step["name"].clone()).collect()
}

fn column(list: &Value, field: &str) -> Value {
    list.as_array().expect("a list").iter().map(|item| item[field].clone()).collect()
}

/// Claims the next job of a queue, and returns its grant.
#[track_caller]
fn claim(session: &Session, queue: &str) -> Value {
    let request = json!({"queues": [queue], "start": true, "steps": true, "step_outcomes": true});
    session.claim_with(request).pop().unwrap_or_else(|| panic!("no job is ready in {queue}")).raw
}

#[track_caller]
fn report(session: &Session, grant: &Value, mut item: Value) {
    item["job"] = grant["job"]["id"].clone();
    item["lease"] = grant["lease"].clone();
    let response = session.post("/v1/leases", &json!({"items": [item]})).ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");
}

/// Returns whether a restore explains the difference. A restore revokes all leases, pauses all queues and registers the
/// pools again.
fn follows_from_a_restore(release: &Fixture, difference: &str) -> bool {
    let place = difference.split(": was ").next().expect("a difference says where");
    let is_held = |id: &str| {
        let status = release.answers["jobs"][id]["status"].as_str();
        matches!(status, Some("reserved" | "running" | "canceling"))
    };
    match place.strip_prefix("job ").and_then(|rest| rest.split_once('.')) {
        Some((id, field)) => is_held(id) || field.starts_with("wait_reasons"),
        None => {
            let changed = ["paused", "totals.canceled", "waiting_since"];
            let is_count = place.contains("counts") || place.contains(".states.");
            let of_queue = is_count || changed.iter().any(|field| place.ends_with(field));
            place.starts_with("workers") || place == "limits.running" || place.starts_with("queues") && of_queue
        }
    }
}
