//! Verifies that this version can open the data of every release: its data directories after SIGKILL, and its backup.
//!
//! Each `tests/fixtures/released/COMMIT/stored.tar.gz` contains the data of three nodes (`data1` to `data3`), a backup
//! of the same cluster, and that cluster's responses in `answers.json`. Later versions can add fields to a response,
//! but must not remove or change any field.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use serde_json::{Value, json};

use crate::harness::{Cluster, Process, Session, eventually, responses::compare_responses};

/// The member address in the stored data.
const HOST: &str = "127.0.0.31";
/// A stored cluster starts with its clock set this long after its last response.
const PAUSE_MS: u64 = 1_000;

/// The unpacked fixture of a release.
struct Release {
    name: String,
    directory: PathBuf,
    answers: Value,
}

impl Release {
    fn unpack(release: &Path, into: &Path) -> Self {
        let name = release.file_name().expect("a directory").to_string_lossy().into_owned();
        let directory = into.join(format!("released-{name}"));
        fs::create_dir(&directory).expect("a directory can be created");
        let unpacked =
            Command::new("tar").arg("-xzf").arg(release.join("stored.tar.gz")).arg("-C").arg(&directory).status();
        assert!(unpacked.expect("tar is there").success(), "{} does not unpack", release.display());
        let answers = fs::read(directory.join("answers.json")).expect("each release has its answers");
        Self { name, directory, answers: serde_json::from_slice(&answers).expect("the text is JSON") }
    }

    /// Returns a wall clock offset at which none of the stored schedules and delays is due.
    fn wall_offset_ms(&self) -> i64 {
        let then = self.answers["drain"]["since"].as_u64().expect("the cluster was drained last") + PAUSE_MS;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis();
        i64::try_from(then).expect("a time") - i64::try_from(now).expect("a time")
    }

    fn feature_level(&self) -> u64 {
        self.answers["cluster"]["feature_level"].as_u64().expect("each release reports its level")
    }

    /// Returns the ID of the stored job with this name.
    fn job_named(&self, name: &str) -> u64 {
        let mut jobs = self.answers["jobs"].as_object().expect("by id").values();
        jobs.find(|job| job["name"] == name).and_then(|job| job["id"].as_u64()).expect("the fixture has the job")
    }

    /// Returns the response fields that were removed or changed since the recording.
    fn differences(&self, session: &Session) -> Vec<String> {
        let answers = self.answers.as_object().expect("by name");
        let mut found = Vec::new();

        for (name, then) in answers {
            match name.as_str() {
                "jobs" => {
                    for (id, then) in then.as_object().expect("by id") {
                        compare_responses(
                            &format!("job {id}"),
                            then,
                            &session.get(&format!("/v1/jobs/{id}")).ok(),
                            &mut found,
                        );
                    }
                }
                "cluster" => {}
                "limits" => compare_responses(name, then, &session.get("/v1/limits/db").ok(), &mut found),
                log if log.starts_with("log") => {
                    compare_responses(
                        name,
                        then,
                        &session.get(&format!("/v1/jobs/{}/log", &log[3..])).ok(),
                        &mut found,
                    );
                }
                name => compare_responses(name, then, &session.get(&format!("/v1/{name}")).ok(), &mut found),
            }
        }
        found
    }
}

fn releases() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/released");
    let entries = fs::read_dir(directory).expect("there has been a release");
    let mut releases: Vec<_> = entries.map(|entry| entry.expect("the directory entry is readable").path()).collect();
    releases.sort();
    assert!(!releases.is_empty(), "there has been a release");
    releases
}

/// Acquires a machine-wide lock, because only one test at a time can use the stored addresses.
fn alone() -> File {
    let lock = File::create(std::env::temp_dir().join("raftq-released.lock")).expect("a file can be made");
    lock.lock().expect("a file can be locked");
    lock
}

#[test]
fn open_data_of_each_release_preserves_state() {
    let _lock = alone();
    for archive in releases() {
        let cluster = Cluster::builder().on_host(HOST).configure();
        let release = Release::unpack(&archive, cluster.directory());
        for node in &cluster.nodes {
            fs::create_dir_all(node.data_dir().parent().expect("the path has a parent"))
                .expect("a directory can be created");
            let stored = release.directory.join(format!("data{}", node.id));
            fs::rename(stored, node.data_dir()).expect("on one file system");
            node.set_wall_clock_offset(release.wall_offset_ms());
        }

        cluster.start_all();
        cluster.settle();
        let session = Session::new(&cluster, "q");
        let status = cluster.status(cluster.leader());
        assert_eq!(status["cluster"], release.answers["cluster"]["cluster"], "{}", release.name);
        // Only the pool's registration may differ.
        let differences: Vec<_> =
            release.differences(&session).into_iter().filter(|difference| !is_of_another_leader(difference)).collect();
        assert!(differences.is_empty(), "{}:\n{}", release.name, differences.join("\n"));

        // The cluster must continue the stored work, run a new job and survive a failover.
        session.put("/v1/drain", &json!({"drained": false})).ok();
        if release.feature_level() >= 12 {
            assert_same_gpus(&release, &session);
            resume_workflow(&release, &session);
            finish_open_batch(&release, &session);
        }
        if release.feature_level() >= 13 {
            resume_entity(&release, &session);
            finish_compensation(&release, &session);
        }
        if release.feature_level() >= 14 {
            continue_work_of_level_14(&release, &session);
        }

        let next = session.submit(&json!({"shell": "echo 1"}));
        session.wait_status(next, "success");
        assert!(next > last_job(&release), "{next} was given before");

        cluster.kill_leader();
        cluster.heal();
        let (code, stdout) = Process::output(&cluster, &["cluster", "verify"]);
        assert_eq!(code, Some(0), "{stdout}");
    }
}

/// The worker registry lists the current leader's pool, which depends on the election.
fn is_of_another_leader(difference: &str) -> bool {
    difference.starts_with("workers.workers")
}

/// Compares the one registration that has GPUs, which [`is_of_another_leader`] would excuse.
fn assert_same_gpus(release: &Release, session: &Session) {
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
    assert!(differences.is_empty(), "{}: {differences:#?}", release.name);
}

/// Runs the suspended workflow of `scripts/dev/store-release` to its end.
fn resume_workflow(release: &Release, session: &Session) {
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
    assert!(differences.is_empty(), "{}: {differences:#?}", release.name);
    report(session, &grant, json!({"do": "finish", "outcome": "success"}));
    session.wait_status(id, "success");
}

/// Resumes the workflow with stored signals, which must precede a new signal of the same name.
fn resume_entity(release: &Release, session: &Session) {
    let id = release.job_named("cart");
    for name in ["item", "checkout"] {
        assert_eq!(
            session.post("/v1/signals", &json!({"unique": "cart", "name": name, "value": "new"})).ok()["id"],
            id
        );
    }

    let grant = claim_with_outcomes(session, "carts");
    assert_eq!(grant["job"]["steps"]["children"][0]["result"], "x".repeat(2000));
    for (number, signal) in ["item", "item", "item", "coupon"].into_iter().enumerate() {
        let wait = json!({"name": format!("wait {number}"), "type": "signal", "signal": signal});
        report(session, &grant, json!({"do": "record", "steps": [wait]}));
    }

    let history = session.get(&format!("/v1/jobs/{id}/steps")).ok();
    let results = column(&history["steps"], "result");
    assert_eq!(results, json!([null, null, "new", 0, 2, "new", 1]), "{}: {history}", release.name);
    report(session, &grant, json!({"do": "finish", "outcome": "success"}));
    session.wait_status(id, "success");
}

/// Performs the final run of the workflow that was canceled before the upgrade.
fn finish_compensation(release: &Release, session: &Session) {
    let grant = claim_with_outcomes(session, "refunds");
    assert_eq!(grant["job"]["final_run"]["reason"], "canceled", "{}: {grant}", release.name);

    let failure = json!({"name": "ship", "type": "run", "error": "canceled", "reason": "canceled"});
    report(session, &grant, json!({"do": "record", "steps": [failure, {"name": "refund", "type": "run"}]}));
    report(session, &grant, json!({"do": "finish", "outcome": "success"}));
    session.wait_status(release.job_named("refund"), "canceled");
}

/// Finishes the last member of the open batch. The batch must still fail, although its failed member was deleted.
fn finish_open_batch(release: &Release, session: &Session) {
    report(session, &claim(session, "members"), json!({"do": "finish", "outcome": "success"}));
    session.wait_status(release.job_named("open-error"), "queued");
    session.wait_status(release.job_named("open-success"), "canceled");
    assert_eq!(session.get("/v1/groups/open").ok()["outcome"], "error");
}

fn continue_work_of_level_14(release: &Release, session: &Session) {
    resubmit_keyed_commands(release, session);
    finish_corrected_row(release, session);
    resume_continuation(release, session);
    assert_step_backoff(session);
    finish_schedule_run(session);
}

/// Submits the table of the released CLI again. Other keys or revisions would run its rows twice.
fn resubmit_keyed_commands(release: &Release, session: &Session) {
    let table = release.directory.join("lanes.csv");
    fs::write(&table, "lane,depth\na,1\nb,2\n").expect("a file can be written");
    let mut arguments = vec!["submit", "--queue", "lanes", "--group", "lanes", "--name", "lane-{lane}", "--cwd", "/"];
    arguments.extend(["--key", "lane", "--table", table.to_str().expect("the path is UTF-8"), "--", "echo", "{depth}"]);

    let (code, stdout) = Process::output(session.cluster, &arguments);

    assert_eq!(code, Some(0), "{stdout}");
    assert_eq!(stdout, format!("{}\n{}\n", release.job_named("lane-a"), release.job_named("lane-b")));
}

/// Finishes the replacement of a keyed row, which the old job's dependent and the batch must both follow.
fn finish_corrected_row(release: &Release, session: &Session) {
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
fn resume_continuation(release: &Release, session: &Session) {
    let signals = format!("/v1/jobs/{}/signals", release.job_named("account-0"));
    for (name, key) in [("deposit", "0"), ("deposit", "4"), ("close", "5")] {
        session.post(&signals, &json!({"name": name, "key": key, "value": key})).ok();
    }

    let id = release.job_named("account-2");
    let grant = claim_with_outcomes(session, "accounts");
    assert_eq!(grant["job"]["id"], id);
    assert_eq!(grant["replay"]["emitted"], 1);
    assert_eq!(grant["replay"]["checksum"], 7);

    let waits = ["stored", "new"].map(|name| json!({"name": name, "type": "signal", "signal": "deposit"}));
    report(session, &grant, json!({"do": "record", "steps": waits, "receipt": {}}));
    let history = session.get(&format!("/v1/jobs/{id}/steps")).ok();
    assert_eq!(column(&history["steps"], "result"), json!([2, "5", 3, "4"]));

    let receipt = json!({"received": 4, "read": ["deposit", "close", "stored", "new"]});
    report(session, &grant, json!({"do": "finish", "outcome": "success", "receipt": receipt}));
    session.wait_status(release.job_named("statement"), "queued");
}

fn assert_step_backoff(session: &Session) {
    let grant = claim_with_outcomes(session, "shipments");
    assert_eq!(grant["replay"]["backoffs"][0]["name"], "ship");
    assert_eq!(grant["replay"]["backoffs"][0]["failures"], 1);
}

/// Finishes the batch of the last of three runs. Only the schedule still knows the outcome of the first run's job.
fn finish_schedule_run(session: &Session) {
    report(session, &claim(session, "loads"), json!({"do": "finish", "outcome": "success"}));

    let schedule = session.get("/v1/schedules/loads").ok();
    assert_eq!(column(&schedule["runs"], "state"), json!(["succeeded", "failed", "succeeded"]));
}

/// Returns one field of each object in a list.
fn column(list: &Value, field: &str) -> Value {
    list.as_array().expect("a list").iter().map(|item| item[field].clone()).collect()
}

/// Claims the next job of a queue, and returns its grant.
#[track_caller]
fn claim(session: &Session, queue: &str) -> Value {
    claim_with_feature(session, queue, "steps")
}

#[track_caller]
fn claim_with_outcomes(session: &Session, queue: &str) -> Value {
    claim_with_feature(session, queue, "step_outcomes")
}

#[track_caller]
fn claim_with_feature(session: &Session, queue: &str, feature: &str) -> Value {
    let mut request = json!({"worker": {"id": "tester"}, "queues": [queue], "max": 1, "start": true, "steps": true});
    request[feature] = true.into();
    let grant = session.post("/v1/claim", &request).ok()["jobs"][0].clone();
    assert!(grant["lease"].is_u64(), "no job is ready in {queue}");
    grant
}

#[track_caller]
fn report(session: &Session, grant: &Value, mut item: Value) {
    item["job"] = grant["job"]["id"].clone();
    item["lease"] = grant["lease"].clone();
    let response = session.post("/v1/leases", &json!({"items": [item]})).ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");
}

fn last_job(release: &Release) -> u64 {
    let jobs = release.answers["jobs"].as_object().expect("by id");
    jobs.keys().filter_map(|id| id.parse().ok()).max().expect("there were jobs")
}

#[test]
fn restore_backup_of_each_release_preserves_state() {
    for archive in releases() {
        let cluster = Cluster::builder().configure();
        let release = Release::unpack(&archive, cluster.directory());
        for node in &cluster.nodes {
            node.set_wall_clock_offset(release.wall_offset_ms());
            node.start_with(&[]);
        }

        let file = release.directory.join("backup.raftq");
        let restore = || {
            let (code, _) = Process::output(&cluster, &["cluster", "restore", file.to_str().unwrap()]);
            (code == Some(0)).then_some(())
        };
        eventually("the nodes accept the backup", crate::harness::SETTLE, restore);
        cluster.settle();

        let session = Session::new(&cluster, "q");
        let differences = release.differences(&session);
        let unexplained: Vec<_> =
            differences.iter().filter(|difference| !follows_from_a_restore(&release, difference)).collect();
        assert!(unexplained.is_empty(), "{}:\n{unexplained:#?}", release.name);

        if release.feature_level() >= 12 {
            session.put("/v1/drain", &json!({"drained": false})).ok();
            let (code, stdout) = Process::output(&cluster, &["resume", "--all"]);
            assert_eq!(code, Some(0), "{stdout}");
            resume_workflow(&release, &session);
            finish_open_batch(&release, &session);
        }
        if release.feature_level() >= 13 {
            resume_entity(&release, &session);
            finish_compensation(&release, &session);
        }
        if release.feature_level() >= 14 {
            continue_work_of_level_14(&release, &session);
        }
    }
}

/// Returns whether a restore explains the difference. A restore revokes all leases, pauses all queues and registers the
/// pools again.
fn follows_from_a_restore(release: &Release, difference: &str) -> bool {
    let place = difference.split(": was ").next().expect("a difference says where");
    let is_held = |id: &str| {
        let status = release.answers["jobs"][id]["status"].as_str();
        matches!(status, Some("reserved" | "running" | "canceling"))
    };
    match place.strip_prefix("job ").and_then(|rest| rest.split_once('.')) {
        Some((id, field)) => {
            is_held(id) || field == "held_by.0" || field == "held_by" || field.starts_with("wait_reasons")
        }
        None => {
            let changed = ["paused", "totals.canceled", "waiting_since"];
            let is_count = place.contains("counts") || place.contains(".states.");
            let of_queue = is_count || changed.iter().any(|field| place.ends_with(field));
            place.starts_with("workers") || place == "limits.running" || place.starts_with("queues") && of_queue
        }
    }
}
