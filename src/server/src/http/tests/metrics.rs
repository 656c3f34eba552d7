//! /metrics, and the documentation and monitoring files that refer to metrics.

use std::{collections::BTreeMap, fs, path::Path};

use serde_json::json;

use super::*;

/// The extensions of the files that can refer to metrics.
const PAGES: [&str; 3] = ["md", "yml", "json"];
/// The name of a package in docs/clients/http.md.
const GENERATED_CLIENT: &str = "raftq_api";
/// The key in `meta` under which the Python client stores the index of an array job.
const ARRAY_INDEX_KEY: &str = "raftq_index";
const DJANGO_COMMAND: &str = "raftq_worker";
const RUST_CLIENT: &str = "raftq_client";
/// An attribute of the Python worker's log records, and a profiler label of the Go worker.
const WORKER_LABELS: [&str; 2] = ["raftq_event", "raftq_run"];
/// The attributes of the Python worker's log record for a failed attempt.
const FAILURE_FIELDS: [&str; 6] =
    ["raftq_attempt", "raftq_function", "raftq_is_final", "raftq_job_id", "raftq_queue", "raftq_reason"];
/// The crates that the manual names as examples of log targets.
const LOG_TARGETS: [&str; 2] = ["raftq_raft", "raftq_server"];

/// The metrics of a node, by name and labels.
async fn metrics(cluster: &TestCluster, at: usize) -> BTreeMap<String, f64> {
    let text = cluster.get(at, "/metrics").await.text;
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    let samples = samples.map(|line| line.rsplit_once(' ').expect("a name and a value"));
    samples.map(|(name, value)| (name.to_owned(), value.parse().expect("a number"))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_reports_reachable_members() {
    let mut cluster = TestCluster::formed(3).await;
    let (leader, lost) = (cluster.leader(), cluster.follower());
    let reachable = |at: usize| format!("raftq_member_reachable{{member=\"{}\"}}", at + 1);
    let answer = async || {
        let metrics = metrics(&cluster, leader).await;
        [0, 1, 2].map(|at| metrics.get(&reachable(at)).copied())
    };
    cluster.until("all answer", async || answer().await == [Some(1.0); 3]).await;
    assert!(!metrics(&cluster, lost).await.contains_key(&reachable(lost)), "only the leader tells");
    cluster.halt(lost).await;
    cluster.until("one is lost", async || metrics(&cluster, leader).await.get(&reachable(lost)) == Some(&0.0)).await;
    // Without a majority, the leader cannot determine which side is at fault.
    let last = (0..3).find(|at| ![leader, lost].contains(at)).expect("three nodes");
    cluster.halt(last).await;
    cluster.until("silence", async || !metrics(&cluster, leader).await.contains_key(&reachable(leader))).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_jobs_are_counted_by_reason() {
    let cluster = TestCluster::formed(1).await;
    let count = |reason: &str| format!("raftq_jobs_given_up_total{{reason=\"{reason}\"}}");
    let first = metrics(&cluster, 0).await[&count("lost_contact")];
    assert_eq!(first.to_string(), "0", "or its first rise could not be seen");
    let ends = [("lost_contact", "bury"), ("lost_contact", "error"), ("mine", "bury"), ("interrupted", "bury")];
    for (reason, on_failure) in ends {
        let ops = [json!({ "kind": "x" }), json!({ "kind": "x" })];
        let id = cluster.submit(&json!({ "ops": ops, "on_failure": on_failure, "lost_limit": 0 }).to_string()).await;
        let claim = r#"{"worker": {"id": "w1"}, "queues": ["default"], "start": true}"#;
        let lease = cluster.post(0, "/v1/claim", claim).await.ok()["jobs"][0]["lease"].clone();
        let finish = json!({ "job": id, "lease": lease, "do": "finish", "outcome": "failure", "fail_reason": reason });
        let finished = cluster.post(0, "/v1/leases", &json!({ "items": [finish] }).to_string()).await.ok();
        assert_eq!(finished["results"][0]["ok"], true, "{finished}");
    }
    let scrape = async || {
        let metrics = metrics(&cluster, 0).await;
        ["lost_contact", "other", "exit_nonzero"].map(|reason| metrics[&count(reason)].to_string())
    };
    cluster.until("all are counted", async || scrape().await == ["2", "1", "0"]).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_attempts_are_hidden_from_tokens_for_other_queues() {
    let cluster = SecuredCluster::start(1).await;
    let post = async |path: &str, body: Value| {
        cluster.request(&cluster.admin, Method::POST, path, &body.to_string()).await.ok()
    };
    for queue in ["build", "hushed"].repeat(3) {
        post("/v1/jobs", json!({ "kind": "x", "queue": queue, "name": queue, "retries": 1 })).await;
        let claimed = post("/v1/claim", json!({ "worker": { "id": "w" }, "queues": [queue], "start": true })).await;
        let (job, lease) = (&claimed["jobs"][0]["job"]["id"], &claimed["jobs"][0]["lease"]);
        let finish = json!({ "job": job, "lease": lease, "do": "finish", "outcome": "failure", "fail_reason": "mine" });
        post("/v1/leases", json!({ "items": [finish] })).await;
    }
    let builder = cluster.token("builder", &["read"], &["build"]).await;
    for path in ["/v1/health", "/metrics", "/v1/stats/activity", "/v1/stats/activity?by=queue"] {
        let is_reported = async || cluster.request(&cluster.admin, Method::GET, path, "").await.text.contains("hushed");
        cluster.until("the administrator sees both queues", is_reported).await;
        let seen = cluster.request(&builder, Method::GET, path, "").await.text;
        assert!(seen.contains("build") && !seen.contains("hushed"), "{path}: {seen}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_documented_metric_is_exported() {
    let cluster = TestCluster::formed(1).await;
    // The backup metric is reported only after a backup has been confirmed.
    assert_eq!(cluster.post(0, "/v1/cluster/backup/confirm", "").await.status, StatusCode::OK);
    let text = cluster.get(0, "/metrics").await.text;
    let mut exported: Vec<String> = Vec::new();
    for (name, kind) in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')) {
        let parts = match kind {
            "summary" => &["_sum", "_count"][..],
            "histogram" => &["_sum", "_count", "_bucket"],
            _ => &[],
        };
        exported.extend(parts.iter().map(|part| format!("{name}{part}")));
        exported.push(name.to_owned());
    }
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let folders = ["", "about", "clients", "guides", "monitoring", "operations", "reference"];
    let files = folders.map(|folder| fs::read_dir(docs.join(folder)).expect("the folder is there"));
    let pages = files.into_iter().flatten().map(|file| file.expect("a file").path());
    let pages: Vec<_> = pages.filter(|path| PAGES.iter().any(|kind| path.extension() == Some(kind.as_ref()))).collect();
    assert!(pages.len() > 15, "{pages:?}");
    for path in pages {
        let page = fs::read_to_string(&path).expect("the page can be read");
        let words = page.split(|char: char| !(char.is_ascii_alphanumeric() || char == '_'));
        let other_names =
            [&[GENERATED_CLIENT, ARRAY_INDEX_KEY, DJANGO_COMMAND, RUST_CLIENT][..], &FAILURE_FIELDS, &WORKER_LABELS]
                .concat();
        let words = words.filter(|word| !other_names.contains(word) && !LOG_TARGETS.contains(word));
        // In package names, a digit follows the prefix.
        let is_metric =
            |word: &&str| word.strip_prefix("raftq_").is_some_and(|rest| rest.starts_with(char::is_alphabetic));
        let unknown: Vec<_> =
            words.filter(is_metric).filter(|word| !exported.iter().any(|name| name == word)).collect();
        assert!(unknown.is_empty(), "{}: {unknown:?}", path.display());
    }
    cluster.end().await;
}

/// `promtool check metrics` enforces this rule.
#[tokio::test(flavor = "multi_thread")]
async fn metric_is_a_counter_only_if_its_name_ends_in_total() {
    let cluster = TestCluster::formed(1).await;
    let text = cluster.get(0, "/metrics").await.text;
    assert!(text.contains("# TYPE raftq_term gauge\n"), "{text}");
    for (name, kind) in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')) {
        assert_eq!(kind == "counter", name.ends_with("_total"), "{name} is a {kind}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn health_problem_is_exported_by_the_leader_while_it_lasts() {
    let cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();
    let series = r#"raftq_health_problems{code="queue_paused",level="warning",queue="mail"}"#;

    cluster.put(leader, "/v1/queues/mail", r#"{"paused": true}"#).await.ok();
    assert_eq!(metrics(&cluster, leader).await.get(series), Some(&1.0));
    assert!(!metrics(&cluster, cluster.follower()).await.contains_key(series));

    cluster.put(leader, "/v1/queues/mail", r#"{"paused": false}"#).await.ok();
    let is_quiet = async || !cluster.get(leader, "/metrics").await.text.contains("raftq_health_problems{");
    cluster.until("no problem is exported", is_quiet).await;
    cluster.end().await;
}
