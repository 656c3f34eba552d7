//! Tests that invalid input produces an actionable error and the correct status or exit code, and changes nothing.

use std::{
    fs,
    net::TcpListener,
    path::{Path, PathBuf},
    time::Duration,
};

use serde_json::{Value, json};
use ureq::http::Method;

use crate::harness::{Call, Cli, CliOutput, Cluster, Node, Session, eventually};

const SOON: Duration = Duration::from_secs(20);

#[test]
fn start_with_unknown_config_key_reports_the_key() {
    refuses_to_start(|node| append(node, "\n[raft]\n", "colour = \"red\"\n"), &["colour"]);
}

#[test]
fn start_without_own_member_in_config_fails() {
    let without = |node: &Node| {
        let text = fs::read_to_string(node.config_path()).unwrap();
        fs::write(node.config_path(), text.replacen("id = 1\n", "id = 9\n", 1)).unwrap();
    };
    refuses_to_start(without, &["9", "member"]);
}

#[test]
fn bootstrap_with_missing_member_fails_and_reports_it() {
    let cluster = Cluster::builder().configure();
    let first = cluster.node(1);
    let missing = cluster.node(3);

    first.start();
    cluster.node(2).start();
    eventually("readiness names who is missing", SOON, || {
        let ready = cluster.client_of(first).once(&first.api, &Call::get("/readyz")).ok()?;
        (ready.status == 503 && ready.body["problem"].as_str()?.contains(&missing.peer)).then_some(())
    });

    let init = Cli::new(&["cluster", "init", "--server", &cluster.node(2).api]).run();
    assert_ne!(init.code, 0, "{}", init.combined());
    assert_says(&init.combined(), &["cannot reach", &missing.peer]);
    assert!(cluster.status(first)["cluster"].is_null(), "something was formed");

    missing.start();
    cluster.settle();
}

#[test]
fn request_to_uninitialized_cluster_suggests_init() {
    let cluster = Cluster::builder().configure();
    for node in &cluster.nodes {
        node.start_with(&[]);
        eventually("it knows its problem", SOON, || {
            let ready = cluster.client_of(node).once(&node.api, &Call::get("/readyz")).ok()?;
            ready.body["problem"].as_str()?.contains("cluster init").then_some(())
        });
    }
    for arguments in [&["submit", "--", "true"][..], &["list"]] {
        let output = Cli::new(&[&["--timeout", "2"], arguments].concat()).client_of(&cluster).run();
        assert_eq!(output.code, 3, "{}", output.combined());
        assert_says(&output.combined(), &["no leader", "raftq cluster init"]);
    }
}

#[test]
fn start_with_port_in_use_reports_the_address() {
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    let _taken = TcpListener::bind(&node.api).expect("the port was free");
    node.start();
    assert!(!node.wait_exit(SOON).success());
    assert_says(&node.log(), &[&node.api, "in use"]);
}

#[test]
fn start_with_data_of_another_node_fails() {
    let cluster = Cluster::start();
    cluster.kill_all();
    let first = cluster.node(1);
    let second = cluster.node(2);
    let first_dir = first.data_dir();
    let second_dir = second.data_dir();
    let moved_dir = cluster.directory().join("aside");

    fs::rename(&first_dir, &moved_dir).expect("the directory is there");
    fs::rename(&second_dir, &first_dir).expect("the directory is there");

    first.start();
    assert!(!first.wait_exit(SOON).success(), "node 1 started on the data of node 2");
    assert_says(&first.log(), &["node 2"]);

    fs::rename(&first_dir, &second_dir).expect("moved back");
    fs::rename(&moved_dir, &first_dir).expect("moved back");
}

#[test]
fn start_with_data_of_another_cluster_fails_and_changes_nothing() {
    let cluster = Cluster::start();
    let other = Cluster::start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    let first = cluster.node(1);
    let own_id = cluster.status(first)["cluster"].clone();
    let other_id = other.status(other.node(1))["cluster"].clone();

    first.kill();
    other.kill_all();
    let data_dir = first.data_dir();
    let moved_dir = cluster.directory().join("aside");
    fs::rename(&data_dir, &moved_dir).expect("the directory is there");
    fs::rename(other.node(1).data_dir(), &data_dir).expect("the directory is there");

    first.start();
    assert_eq!(first.wait_exit(SOON).code(), Some(2));
    let own_id = own_id.as_str().unwrap();
    let other_id = other_id.as_str().unwrap();
    let directory = data_dir.display().to_string();
    assert_says(&first.log(), &[&directory, own_id, other_id, &cluster.node(2).peer, "[[member]]", "cluster replace"]);
    assert_eq!(session.status(id), "queued", "the others go on");

    // Both directories are unmodified, so each still works in its own cluster.
    fs::rename(&data_dir, other.node(1).data_dir()).expect("moved back");
    fs::rename(&moved_dir, &data_dir).expect("moved back");
    cluster.heal();
    other.heal();
    assert_eq!(other.status(other.node(1))["cluster"], other_id);
    assert_eq!(cluster.status(first)["cluster"], own_id);
}

#[test]
fn foreign_node_stops_no_member_and_is_reported_without_leader() {
    let cluster = Cluster::start();
    let other = Cluster::of_one();
    let [first, second, third] = [1, 2, 3].map(|id| cluster.node(id));

    // A node of another cluster responds at the address of a stopped member. A second member is also down.
    cluster.kill_all();
    other.kill_all();
    first.start();
    let foreign = other.node(1);
    foreign.start_with(&["--peer", &third.peer, "--advertise-peer", &foreign.peer]);

    eventually("the node without a leader says why", SOON, || {
        let ready = cluster.client_of(first).once(&first.api, &Call::get("/readyz")).ok()?;
        (ready.status == 503 && ready.body["problem"].as_str()?.contains(&third.peer)).then_some(())
    });
    let status_output = Cli::new(&["cluster", "status", "--server", &first.api]).run();
    assert_eq!(status_output.code, 3, "{}", status_output.combined());
    assert_says(&status_output.combined(), &[&third.peer, "belongs to cluster", "data_dir"]);

    // The foreign node has not stopped any member, and is harmless once there is a leader.
    second.start();
    cluster.wait_ready(second);
    cluster.wait_ready(first);
    let status = cluster.status(first);
    assert!(status["problem"].is_null(), "{status}");
}

#[test]
fn unreadable_store_stops_its_node_and_nothing_is_deleted() {
    for store in ["log", "state"] {
        let cluster = Cluster::start();
        let mut whole = Vec::new();
        let mut flipped = Vec::new();
        let node = cluster.corrupt_follower(|data_dir| {
            let damaged = vital_file(data_dir, store);
            whole = fs::read(&damaged).unwrap();
            flipped = whole.iter().map(|byte| byte ^ 0x55).collect();
            fs::write(damaged, &flipped).unwrap();
        });

        assert_says(&node.log(), &[store, "cluster replace"]);
        let damaged = vital_file(&node.data_dir(), store);
        assert_eq!(fs::read(&damaged).expect("still there"), flipped, "the unreadable data was modified");

        fs::write(damaged, whole).unwrap();
        cluster.heal();
    }
}

#[test]
fn start_with_newer_store_format_fails_and_changes_nothing() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    let node = cluster.followers()[0];
    node.kill();

    for (store, change_format) in [("log", change_log_format as ChangeFormat), ("state/00000001", change_state_format)]
    {
        let path = node.data_dir().join(store);
        let current_format = change_format(&path, &|format| format + 8);
        node.start();
        assert_eq!(node.wait_exit(SOON).code(), Some(2), "it started with a {store} store from the future");
        assert_says(&node.log(), &[store, "newer version", "Run that version"]);
        let original = change_format(&path, &|_| current_format);
        assert_eq!(original, current_format + 8, "data in a newer format was modified");
    }

    cluster.heal();
    assert_eq!(session.status(id), "queued");
}

#[test]
fn invalid_requests_get_specific_errors_and_change_nothing() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&session.task(1));
    let version = session.job(id)["version"].clone();

    let json = ("content-type", "application/json");
    let post = |body: &[u8]| Call::new(Method::POST, "/v1/jobs").raw(body.to_vec()).header(json.0, json.1);
    let oversized = format!("{{\"jobs\": [{{\"body\": \"{}\"}}]}}", "x".repeat(17 << 20));
    let submit_with = |field: &str, value: Value| {
        let mut spec = session.task(1);
        spec[field] = value;
        Call::post("/v1/jobs", &json!({"jobs": [spec]}))
    };

    for (case, call, status, code, expected_text) in [
        ("bad JSON", post(b"{\"jobs\": ["), 400, "invalid", "line 1"),
        ("no object", post(b"17"), 400, "invalid", ""),
        ("an unknown field", Call::post("/v1/jobs", &json!({"jobs": [], "colour": 1})), 400, "invalid", "colour"),
        ("an unknown query field", Call::get("/v1/jobs?colour=red"), 400, "invalid", "colour"),
        ("an oversized body", post(oversized.as_bytes()), 413, "too_large", ""),
        (
            "a wrong content type",
            Call::new(Method::POST, "/v1/jobs").raw(b"{}".to_vec()).header(json.0, "text/plain"),
            415,
            "unsupported_media_type",
            "application/json",
        ),
        ("an unknown job", Call::get("/v1/jobs/987654321"), 404, "not_found", "987654321"),
        ("an id that is no number", Call::get("/v1/jobs/seven"), 400, "invalid", "an integer"),
        ("an unknown path", Call::get("/v1/nothing"), 404, "not_found", ""),
        ("a wrong method", Call::new(Method::DELETE, "/v1/claim"), 405, "", ""),
        ("a foreign host", Call::get("/v1/jobs").header("host", "evil.example"), 403, "forbidden", ""),
        ("a foreign origin", post(b"{}").header("origin", "http://evil.example"), 403, "forbidden", ""),
    ] {
        let response = session.client.call(call);
        assert_eq!(response.status, status, "{case}: {}", response.text);
        assert!(code.is_empty() || response.code() == code, "{case}: {}", response.text);
        assert!(response.text.contains(expected_text), "{case} is not named: {}", response.text);
    }

    for (field, value) in [
        ("colour", json!("red")),
        ("priority", json!("urgentest")),
        ("queue", json!("-x")),
        ("retries", json!(-1)),
        ("lease_ms", json!(99)),
        ("on_failure", json!("panic")),
        ("meta", json!(17)),
    ] {
        let result = session.client.call(submit_with(field, value)).body["results"][0].clone();
        assert_eq!(result["error"]["code"], "invalid", "{field}: {result}");
        assert!(result.to_string().contains(field), "{field} is not named: {result}");
    }

    assert_eq!(session.client.list("queue=q").len(), 1);
    assert_eq!(session.job(id)["version"], version);
    assert_eq!(session.submit(&session.task(1)), id + 1, "a refused request used up an id");
}

#[test]
fn usage_error_and_unreachable_server_have_distinct_exit_codes() {
    let unknown = Cli::new(&["frobnicate"]).run();
    assert_eq!(unknown.code, 2, "{}", unknown.combined());
    assert_says(&unknown.combined(), &["frobnicate"]);

    let nothing = format!("127.0.0.1:{}", unused_port());
    let unreachable = Cli::new(&["list", "--server", &nothing]).run();
    assert_eq!(unreachable.code, 3, "{}", unreachable.combined());
    assert_says(&unreachable.combined(), &[&nothing]);

    let missing = Cli::new(&["node", "--config", "no-such-file.toml"]).run();
    assert_ne!(missing.code, 0);
    assert_says(&missing.combined(), &["no-such-file.toml"]);
}

#[test]
fn errors_with_json_flag_are_json() {
    let cluster = Cluster::of_one();
    let servers = cluster.servers().join(",");
    let unused = format!("127.0.0.1:{}", unused_port());
    let peer = cluster.node(1).peer.clone();

    for (arguments, exit, code, expected_text) in [
        (&["show", "99"][..], 1, "not_found", "99"),
        (&["pool", "resize", "9999999"], 2, "invalid", "size"),
        (&["list", "--server", &unused], 3, "unreachable", &unused),
        (&["cluster", "add", "9", "--api", &unused, "--peer", &unused], 3, "unavailable", &unused),
        (&["cluster", "add", "9", "--api", &unused, "--peer", &peer], 1, "conflict", "node 1"),
        (&["cluster", "add", "9", "--api", "nowhere", "--peer", "nowhere"], 2, "invalid", "HOST:PORT"),
        (&["list", "--server", "nowhere"], 2, "usage", "nowhere"),
        (&["wait"], 2, "usage", "<ID>"),
        (&["frobnicate"], 2, "usage", "frobnicate"),
        (&["node", "--config", "no-such-file.toml"], 2, "usage", "no-such-file.toml"),
    ] {
        let output = Cli::new(&[&["--json"], arguments].concat()).servers(&servers).run();

        assert_eq!(output.code, exit, "{arguments:?}: {}", output.combined());
        assert_eq!(output.stdout.len(), 0, "{arguments:?}: {}", output.combined());
        let [line] = &json_lines(&output)[..] else { panic!("{arguments:?}: not one line: {}", output.combined()) };
        let error = &line["error"];
        assert_eq!(error["code"], code, "{arguments:?}: {line}");
        assert!(error["details"].is_object(), "{arguments:?}: {line}");
        assert!(
            error["message"].as_str().is_some_and(|message| message.contains(expected_text)),
            "{arguments:?}: {line}"
        );
    }

    let several = Cli::new(&["--json", "show", "98", "99"]).servers(&servers).run();
    let jobs: Vec<Value> = json_lines(&several).into_iter().map(|line| line["job"].clone()).collect();
    assert_eq!(several.code, 1);
    assert_eq!(jobs, vec![json!(98), json!(99)]);

    let text = Cli::new(&["show", "99"]).servers(&servers).run();
    assert!(text.combined().starts_with("raftq: "), "{}", text.combined());
}

/// Parses each line of standard error as JSON.
fn json_lines(output: &CliOutput) -> Vec<Value> {
    let lines = output.stderr.lines().filter(|line| !line.is_empty());
    lines.map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("no JSON: {}", output.combined()))).collect()
}

/// Modifies node 1's configuration, and checks that the node reports the error and creates no data.
#[track_caller]
fn refuses_to_start(spoil: impl Fn(&Node), says: &[&str]) {
    let cluster = Cluster::builder().configure();
    let node = cluster.node(1);
    spoil(node);
    node.start();
    assert!(!node.wait_exit(SOON).success(), "it started");
    assert_says(&node.log(), says);
    assert!(!node.data_dir().exists(), "a refused configuration left data behind");
}

/// Returns a file that is required to open the store.
fn vital_file(data_dir: &Path, store: &str) -> PathBuf {
    match store {
        "log" => log_file(&data_dir.join(store)),
        _ => manifest(&data_dir.join(store)),
    }
}

/// Returns the first log file, which is the only log file of a new node.
fn log_file(log: &Path) -> PathBuf {
    log.join("00000001.log")
}

/// Searches the store's directory recursively for the MANIFEST, which lists RocksDB's other files.
fn manifest(below: &Path) -> PathBuf {
    let entries = fs::read_dir(below)
        .expect("the store is there")
        .map(|entry| entry.expect("the directory entry is readable").path());
    let mut paths: Vec<PathBuf> = entries.collect();
    paths.sort();
    let is_manifest =
        |path: &&PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("MANIFEST"));
    match paths.iter().rev().find(is_manifest) {
        Some(path) => path.clone(),
        None => manifest(paths.iter().rfind(|path| path.is_dir()).expect("a store lies below")),
    }
}

/// Changes a store's format version to simulate another release. Returns the previous version.
type ChangeFormat = fn(&Path, &dyn Fn(u8) -> u8) -> u8;

fn change_log_format(path: &Path, change: &dyn Fn(u8) -> u8) -> u8 {
    /// The offset of the version, which follows the marker at the start of every write.
    const AT: usize = 4;
    let mut bytes = fs::read(log_file(path)).expect("the file is readable");
    let original = bytes[AT];
    bytes[AT] = change(original);
    fs::write(log_file(path), bytes).expect("the file is writable");
    original
}

fn change_state_format(path: &Path, change: &dyn Fn(u8) -> u8) -> u8 {
    const KEY: &[u8] = b"identity";
    /// The offset of the version, which follows the record's encoding byte. A small version occupies one byte.
    const AT: usize = 1;

    let mut options = rocksdb::Options::default();
    options.set_compression_type(rocksdb::DBCompressionType::None);
    let families = rocksdb::DB::list_cf(&options, path).expect("the store is there");
    let families = families.into_iter().map(|name| (name, options.clone()));
    let store = rocksdb::DB::open_cf_with_opts(&options, path, families).expect("no process has it open");

    let meta = store.cf_handle("meta").expect("every store has this family");
    let mut record = store.get_cf(meta, KEY).expect("the store is readable").expect("every store has this record");
    let original = record[AT];
    record[AT] = change(original);
    store.put_cf(meta, KEY, record).expect("the store is writable");
    original
}

fn append(node: &Node, section: &str, line: &str) {
    let text = fs::read_to_string(node.config_path()).expect("the file is readable");
    let (before, after) = text.split_once(section).expect("the configuration has this section");
    fs::write(node.config_path(), format!("{before}{section}{line}{after}")).expect("the file is writable");
}

#[track_caller]
fn assert_says(text: &str, words: &[&str]) {
    let lower = text.to_lowercase();
    let missing: Vec<_> = words.iter().filter(|word| !lower.contains(&word.to_lowercase())).collect();
    assert!(missing.is_empty(), "it does not say {missing:?}: {text}");
}

fn unused_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").expect("a free port").local_addr().expect("an address").port()
}
