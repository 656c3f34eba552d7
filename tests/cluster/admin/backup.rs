//! Tests of `raftq cluster backup`, `verify` and `restore`.

use std::{
    fs,
    io::Write,
    net::TcpStream,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde_json::{Value, json};

use crate::harness::{Call, CliOutput, Cluster, Node, Process, Session, bash_ok, eventually, raftq, raftq_ok};

const SOON: Duration = Duration::from_secs(20);

#[test]
fn restore_with_configuration_files_from_after_a_replacement_succeeds() {
    let old = Cluster::of_one();
    let file = old.directory().join("queue.raftq");
    raftq_ok(&old, &["cluster", "backup", "--out", text(&file)]);

    let mut new = Cluster::builder().configure();
    new.configure_replacement(4, 3);
    new.nodes.iter().for_each(|node| node.start_with(&[]));
    new.nodes.iter().for_each(|node| drop(new.status(node)));
    raftq_ok(&new, &["cluster", "restore", text(&file)]);
    new.settle();
    let members = new.status(new.node(4))["members"].clone();
    let ids: Vec<&Value> = members.as_array().unwrap().iter().map(|member| &member["id"]).collect();
    assert_eq!(ids, [1, 2, 4]);
}

#[test]
fn promise_02_and_03_hold_across_the_restore_of_a_backup_taken_under_load() {
    let old = Cluster::start();
    let session = Session::new(&old, "q");
    let jobs = history(&session);
    let grant = session.claim_with(json!({"start": true, "lease_ms": 60_000, "queues": ["held"]})).remove(0);
    let before: Vec<Value> = jobs.iter().map(|id| job_snapshot(&session, *id)).collect();
    let file = old.directory().join("queue.raftq");
    under_load(&old, || raftq_ok(&old, &["cluster", "backup", "--out", text(&file)]));
    let holds = verified(&old, &file);
    let totals = session.get("/v1/stats").ok()["totals"].clone();
    let token = session.get("/v1/drain").index.expect("every answer says its index");
    old.kill_all();

    let new = start_uninitialized_nodes();
    damaged_files_are_refused(&new, &file);
    let restored: Value = raftq_ok(&new, &["--json", "cluster", "restore", text(&file)]).json();
    new.settle();
    let session = Session::new(&new, "q");
    assert_eq!(restored["leases_ended"], 1, "{restored}");
    assert_eq!(restored["paused"], true, "{restored}");
    assert_eq!(restored["backup"]["cluster"], holds["cluster"]);
    assert_ne!(restored["cluster"], holds["cluster"]);
    for (id, before) in jobs.iter().zip(before) {
        assert_eq!(job_snapshot(&session, *id), before);
    }
    let restored_totals = session.get("/v1/stats").ok()["totals"].clone();
    for total in ["success", "error", "canceled", "archived"] {
        assert_eq!(restored_totals[total], totals[total], "{total}");
    }

    // Workers and event subscribers of the old cluster receive errors for their leases and positions.
    session.assert_lease_error(grant.item("touch", json!({})), "not_claimed");
    session.call(Call::get("/v1/drain").header("raftq-min-index", token.clone())).assert_error(410, "gone");
    let (_, index) = token.rsplit_once('.').expect("CLUSTER.N");
    for old in [format!("{index}.0"), "0.0".to_owned()] {
        let expired = session.get(&format!("/v1/events?from={old}"));
        expired.assert_error(410, "gone");
        assert!(expired.body["error"]["details"]["oldest"].is_string(), "{}", expired.text);
    }

    // No job runs until the operator resumes the queues.
    assert!(session.claim_with(json!({"queues": ["held"]})).is_empty(), "all queues are paused");
    raftq_ok(&new, &["resume", "--all"]);
    let again =
        session.claim_with(json!({"queues": ["held"], "start": true})).pop().expect("the lost job is queued again");
    assert_eq!(again.job, grant.job);
    assert!(again.lease > grant.lease + 1_000_000_000);
    let next = session.submit(&session.task(1));
    assert_eq!(next, restored["last_job"].as_u64().unwrap() + 1);
    assert!(next > holds["last_job"].as_u64().unwrap() + 1_000_000_000);

    // The restored cluster works like any other.
    new.kill_leader();
    assert_eq!(session.submit(&session.task(1)), next + 1);
    new.heal();
    raftq_ok(&new, &["cluster", "verify"]);
    let refused = raftq(&new, &["cluster", "restore", text(&file)]);
    assert_eq!(refused.code, 1);
    assert_says(&refused, &["already belongs to a cluster", "empty data directories"]);
}

#[test]
fn promise_05_and_07_hold_from_the_index_of_the_backup() {
    let old = Cluster::of_one();
    let session = Session::new(&old, "q");
    session.submit_each(&vec![session.task(1); 2]);
    let keyed = Call::post("/v1/jobs", &session.task(1)).header("idempotency-key", "mine/4");
    let first = session.call(keyed.clone()).ok();
    session.put("/v1/drain", &json!({"drained": true, "reason": "moving"})).ok();

    let file = old.directory().join("queue.raftq");
    raftq_ok(&old, &["cluster", "backup", "--out", text(&file)]);
    let twice = raftq(&old, &["cluster", "backup", "--out", text(&file)]);
    assert_eq!(twice.code, 2, "a backup does not overwrite another");
    old.kill_all();

    let new = start_uninitialized_nodes();
    let below = raftq(&new, &["cluster", "restore", text(&file), "--after-job", "2"]);
    assert_eq!(below.code, 2);
    assert_says(&below, &["after_job 2", "3"]);

    raftq_ok(&new, &["cluster", "restore", text(&file), "--after-job", "40", "--resume"]);
    new.settle();
    let session = Session::new(&new, "q");
    let drained = session.get("/v1/drain").ok();
    assert_eq!(drained["drained"], true);
    assert_eq!(drained["reason"], "moving");
    assert_eq!(session.call(keyed).ok(), first, "what was acknowledged before the backup is not done again");
    session.call(Call::post("/v1/jobs", &session.task(1))).assert_error(503, "drained");

    session.put("/v1/drain", &json!({"drained": false})).ok();
    assert_eq!(session.submit(&session.task(1)), 41);
    assert_eq!(session.claim().expect("nothing is paused").job, 1);
}

#[test]
fn restore_with_unreachable_or_initialized_member_is_rejected() {
    let old = Cluster::of_one();
    let file = old.directory().join("queue.raftq");
    raftq_ok(&old, &["cluster", "backup", "--out", text(&file)]);
    let new = start_uninitialized_nodes();
    new.node(3).kill();
    let missing = raftq(&new, &["cluster", "restore", text(&file)]);
    assert_eq!(missing.code, 3);
    assert_says(&missing, &["cannot reach", &new.node(3).peer]);
    new.node(3).start_with(&[]);
    reachable(new.node(3));

    let call = Call::post("/v1/cluster/restore", &json!({}));
    new.client_of(new.node(1)).call(call).assert_error(415, "unsupported_media_type");
    new.client().call(Call::post("/v1/cluster/init", &json!({}))).ok();
    new.settle();
    let bytes = fs::read(&file).unwrap();
    let call = Call::post("/v1/cluster/restore", &json!({})).raw(bytes);
    let call = call.replacing("content-type", "application/octet-stream");
    new.client().call(call).assert_error(409, "conflict");
}

#[test]
fn backup_from_minority_requires_local_flag() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    session.submit(&session.task(1));
    raftq_ok(&cluster, &["cluster", "verify"]);
    let alone = cluster.followers()[0];
    cluster.nodes.iter().filter(|node| node.id != alone.id).for_each(Node::kill);

    let file = cluster.directory().join("queue.raftq");
    let strict = raftq(&cluster, &["cluster", "backup", "--out", text(&file), "--timeout", "2s"]);
    assert_ne!(strict.code, 0, "a minority cannot know what was acknowledged");
    assert!(!file.exists(), "a minority cannot know what was acknowledged");
    assert!(!file.with_extension("raftq.partial").exists(), "nothing half-written is left");

    raftq_ok(&cluster, &["--local", "cluster", "backup", "--out", text(&file)]);
    assert_eq!(verified(&cluster, &file)["live_jobs"], 1);

    let unequal = raftq(&cluster, &["cluster", "verify", "--timeout", "3s"]);
    assert_eq!(unequal.code, 6, "members that do not answer are not compared");
}

#[test]
fn crash_during_restore_leaves_node_uninitialized_or_restored() {
    let old = Cluster::of_one();
    let session = Session::new(&old, "q");
    for _ in 0..4 {
        session.submit_each(&vec![session.task(1); 1000]);
    }

    let file = old.directory().join("queue.raftq");
    raftq_ok(&old, &["cluster", "backup", "--out", text(&file)]);
    old.kill_all();

    // The stages of a restore are: the file is received, the rows are being copied, and the new state is active.
    let received =
        |node: &Node| fs::read_dir(node.data_dir().join("snapshot")).is_ok_and(|mut files| files.next().is_some());
    let copied = |node: &Node| node.data_dir().join("state/00000002").exists();
    let decided =
        |node: &Node| fs::read_to_string(node.data_dir().join("state/CURRENT")).is_ok_and(|name| name.contains('2'));

    killed_when(&file, received);
    killed_when(&file, copied);
    killed_when(&file, decided);
}

fn killed_when(file: &Path, far_enough: impl Fn(&Node) -> bool) {
    let cluster = start_uninitialized_nodes();
    let node = cluster.node(1);

    let _restore = Process::start(&cluster, "restore", &["cluster", "restore", text(file), "--resume"]);
    eventually("the restore has come so far", SOON, || far_enough(node).then_some(()));
    node.kill();

    node.start_with(&[]);
    reachable(node);
    if cluster.status(node)["role"] == "pristine" {
        raftq_ok(&cluster, &["cluster", "restore", text(file), "--resume"]);
    }
    cluster.settle();

    let session = Session::new(&cluster, "q");
    assert_eq!(session.get("/v1/stats").ok()["live_jobs"], 4000);
    assert!(session.submit(&session.task(1)) > 1_000_000_000);
}

#[test]
fn restore_with_interrupted_upload_changes_nothing() {
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    node.start_with(&[]);
    reachable(node);

    let mut wire = TcpStream::connect(&node.api).expect("it listens");
    let head = format!(
        "POST /v1/cluster/restore HTTP/1.1\r\nhost: {}\r\ncontent-type: application/octet-stream\r\ncontent-length: 1000\r\n\r\n",
        node.api
    );
    wire.write_all(head.as_bytes()).and_then(|()| wire.write_all(&[7; 100])).expect("it reads");
    let files = || fs::read_dir(node.data_dir().join("snapshot")).expect("the file exists").count();
    eventually("the file is begun", SOON, || (files() > 0).then_some(()));

    drop(wire);
    eventually("the file is gone", SOON, || (files() == 0).then_some(()));
    assert_eq!(cluster.status(node)["role"], "pristine");
}

#[test]
fn backup_is_recorded_only_after_copy_succeeds() {
    let cluster = Cluster::of_one();
    let node = cluster.node(1);
    let progress = || {
        let text = cluster.client_of(node).call(Call::get("/metrics")).text;
        text.lines().find_map(|line| line.strip_prefix("raftq_last_backup_seconds ").map(str::to_owned))
    };
    raftq_ok(&cluster, &["cluster", "backup", "--out", "-"]);
    let into = ["cluster", "backup", "--into", "kept", "--keep-hourly", "1", "--keep-daily", "1", "--then"];
    let failed = raftq(&cluster, &[&into[..], &["echo no vault; exit 3"]].concat());
    assert_eq!(failed.code, 1);
    assert_says(&failed, &["no vault", "the backup is in kept/raftq-", "exit status: 3"]);
    assert_eq!(progress(), None, "it was sent, but nobody has a copy where it should be");

    let old = cluster.directory().join("kept/raftq-2026-01-02T030405Z.raftq");
    let first = fs::read_dir(old.parent().unwrap()).unwrap().next().expect("the first backup exists").unwrap();
    fs::copy(first.path(), &old).unwrap();
    fs::write(old.with_extension("raftq.partial"), "cut short").unwrap();
    fs::write(old.with_file_name("mine.raftq"), "mine").unwrap();
    let created = raftq_ok(&cluster, &[&["--json"], &into[..], &["cp \"$RAFTQ_BACKUP\" copy.raftq"]].concat());
    assert_eq!(created.json()["deleted"].as_array().map(Vec::len), Some(1), "{created:?}");
    assert_eq!(fs::read_dir(old.parent().unwrap()).expect("the file exists").count(), 3, "both new ones, and mine");
    verified(&cluster, &cluster.directory().join("copy.raftq"));
    let confirmed = progress();
    assert!(confirmed.is_some());

    node.kill();
    node.start();
    cluster.wait_ready(node);
    assert_eq!(progress(), confirmed, "a restart does not forget it");
}

#[test]
fn backup_into_shared_directory_keeps_other_clusters_backups() {
    let cluster = Cluster::of_one();
    let other = Cluster::of_one();
    let directory = cluster.directory().join("shared");
    fs::create_dir(&directory).unwrap();
    let foreign = directory.join("raftq-2026-01-02T030405Z.raftq");
    raftq_ok(&other, &["cluster", "backup", "--out", foreign.to_str().unwrap()]);

    raftq_ok(&cluster, &["cluster", "backup", "--into", "shared", "--keep-hourly", "0", "--keep-daily", "0"]);

    assert!(foreign.exists());
}

#[test]
fn redirect_backup_or_token_to_file_makes_it_private() {
    let cluster = Cluster::of_one();
    let script = "umask 022; raftq cluster backup --out - > b; raftq token create t --role read > t; stat -c %a b t";

    let modes = bash_ok(&cluster, script);

    assert_eq!(modes.trim(), "600\n600");
}

/// Submits jobs in many different states that remain stable.
fn history(session: &Session) -> Vec<u64> {
    let done =
        session.submit(&json!({"shell": "echo out; echo err >&2; echo ::raftq log a line of it", "name": "done"}));
    session.wait_status(done, "success");
    let archived = session.submit(&json!({"shell": "true", "groups": ["old"]}));
    session.wait_status(archived, "success");
    session.verb(archived, "archive", json!({}));

    let failed = session.submit(&json!({"shell": "echo why; exit 3", "on_failure": "error"}));
    session.wait_status(failed, "error");
    let suspended = session.submit(&json!({"argv": ["false"]}));
    session.wait_status(suspended, "buried");
    let canceled = session.submit(&session.task(1));
    session.verb(canceled, "cancel", json!({}));

    let delayed = session.submit(&session.task_with(1, json!({"delay_ms": 3_600_000})));
    let waiting =
        session.submit(&session.task_with(2, json!({"priority": -3, "unique": "once", "meta": {"kept": true}})));
    let blocked = session.submit(&json!({"queue": "q", "ops": [{"kind": "task", "depends": [[waiting, []]]}]}));
    session.submit(&json!({"queue": "held", "ops": [{"kind": "task"}]}));
    vec![done, archived, failed, suspended, canceled, delayed, waiting, blocked]
}

/// Returns everything that the API shows for a job, except why and until when the job waits. A restore pauses all
/// queues, and delays do not advance while no cluster runs.
fn job_snapshot(session: &Session, id: u64) -> Value {
    let mut job = session.job(id);
    job.as_object_mut()
        .expect("a job")
        .retain(|field, _| !["held_by", "wait_reasons", "ready_at"].contains(&field.as_str()));
    let log = session.get(&format!("/v1/jobs/{id}/log")).ok();
    let output = session.get(&format!("/v1/jobs/{id}/output")).ok();
    json!({ "job": job, "log": log, "output": output })
}

/// Runs `act` while four clients submit jobs.
fn under_load<T>(cluster: &Cluster, mut act: impl FnMut() -> T) -> T {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let session = Session::new(cluster, "load");
                while !stop.load(Ordering::Relaxed) {
                    session.submit_each(&vec![session.task(1); 50]);
                }
            });
        }
        let done = act();
        stop.store(true, Ordering::Relaxed);
        done
    })
}

/// Returns the output of `cluster verify` for an intact file.
fn verified(cluster: &Cluster, file: &Path) -> Value {
    raftq_ok(cluster, &["--json", "cluster", "verify", text(file)]).json()
}

/// Checks that `verify` and `restore` reject corrupt files, and that the nodes remain uninitialized.
fn damaged_files_are_refused(cluster: &Cluster, file: &Path) {
    let whole = fs::read(file).expect("the file is readable");
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 4;

    for (name, bytes) in [("flipped", flipped), ("cut", whole[..whole.len() - 9].to_vec()), ("empty", Vec::new())] {
        let damaged: PathBuf = cluster.directory().join(name);
        fs::write(&damaged, &bytes).expect("the file is writable");
        for command in ["verify", "restore"] {
            let refused = raftq(cluster, &["cluster", command, text(&damaged)]);
            assert_eq!(refused.code, 1, "{command} {name}");
            assert_says(&refused, &[name, "invalid snapshot"]);
        }

        // The API also rejects the file, because other clients may not verify it first.
        let call = Call::post("/v1/cluster/restore", &json!({})).raw(bytes);
        let call = call.replacing("content-type", "application/octet-stream");
        cluster.client().call(call).assert_error(400, "invalid");
    }

    for node in &cluster.nodes {
        assert_eq!(cluster.status(node)["role"], "pristine");
    }
}

/// Starts three uninitialized nodes.
fn start_uninitialized_nodes() -> Cluster {
    let cluster = Cluster::builder().configure();
    for node in &cluster.nodes {
        node.start_with(&[]);
    }
    cluster.nodes.iter().for_each(reachable);
    cluster
}

fn reachable(node: &Node) {
    eventually(&format!("node {} can be reached", node.id), SOON, || {
        let response = crate::harness::Client::new(vec![]).once(&node.api, &Call::get("/healthz")).ok()?;
        (response.status == 200).then_some(())
    });
}

fn assert_says(output: &CliOutput, words: &[&str]) {
    let stderr = &output.stderr;
    for word in words {
        assert!(stderr.contains(word), "`{word}` is not in: {stderr}");
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a path of these tests is UTF-8")
}
