//! /metrics, and the documentation and monitoring files that refer to metrics.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use super::*;

/// The extensions of the files that can refer to metrics.
const PAGE_EXTENSIONS: [&str; 3] = ["md", "yml", "json"];
/// The name of a package in docs/clients/http.md.
const GENERATED_CLIENT: &str = "raftq_api";
/// The key in `meta` under which the Python client stores the index of an array job.
const ARRAY_INDEX_KEY: &str = "raftq_index";
const DJANGO_COMMAND: &str = "raftq_worker";
const OUTBOX_TABLES: [&str; 2] = ["raftq_outbox", "raftq_outbox_identity"];
const RUST_CLIENT: &str = "raftq_client";
const JOB_CREDENTIAL: &str = "raftq_job";
/// An attribute of the Python worker's log records, and a profiler label of the Go worker.
const WORKER_LABELS: [&str; 2] = ["raftq_event", "raftq_run"];
/// The attributes of the Python worker's log record for a failed attempt.
const FAILURE_FIELDS: [&str; 6] =
    ["raftq_attempt", "raftq_function", "raftq_is_final", "raftq_job_id", "raftq_queue", "raftq_reason"];
/// The crates that the manual names as examples of log targets.
const LOG_TARGETS: [&str; 2] = ["raftq_raft", "raftq_server"];

/// Returns the samples of a node, by name and labels.
async fn scrape(cluster: &TestCluster, at: usize) -> BTreeMap<String, f64> {
    let text = cluster.get(at, "/metrics").await.text;
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| line.rsplit_once(' ').expect("a sample has a name and a value"))
        .map(|(name, value)| (name.to_owned(), value.parse().expect("the value is a number")))
        .collect()
}

/// Returns the name and the type of each metric.
fn metric_types(text: &str) -> Vec<(&str, &str)> {
    text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')).collect()
}

fn reachable_series(at: usize) -> String {
    format!("raftq_member_reachable{{member=\"{}\"}}", at + 1)
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_reports_reachable_members() {
    let mut cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();
    let follower = cluster.follower();
    let other_follower = (0..3).find(|at| ![leader, follower].contains(at)).expect("there are three nodes");

    // Only the leader exports the series.
    let are_all_reachable = async || {
        let samples = scrape(&cluster, leader).await;
        (0..3).all(|at| samples.get(&reachable_series(at)) == Some(&1.0))
    };
    cluster.until("all members to be reachable", are_all_reachable).await;
    assert!(!scrape(&cluster, follower).await.contains_key(&reachable_series(follower)));

    cluster.halt(follower).await;
    let is_unreachable = async || scrape(&cluster, leader).await.get(&reachable_series(follower)) == Some(&0.0);
    cluster.until("the stopped member to be unreachable", is_unreachable).await;

    // Without a majority, the leader cannot determine which side is at fault.
    cluster.halt(other_follower).await;
    let is_withdrawn = async || !scrape(&cluster, leader).await.contains_key(&reachable_series(leader));
    cluster.until("the series to disappear", is_withdrawn).await;
    cluster.end().await;
}

fn abandoned_series(reason: &str) -> String {
    format!("raftq_jobs_given_up_total{{reason=\"{reason}\"}}")
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_jobs_are_counted_by_reason() {
    let cluster = TestCluster::formed(1).await;
    // The series starts at zero, or its first increase would be invisible.
    assert_eq!(scrape(&cluster, 0).await.get(&abandoned_series("lost_contact")), Some(&0.0));

    for (reason, on_failure) in
        [("lost_contact", "bury"), ("lost_contact", "error"), ("mine", "bury"), ("interrupted", "bury")]
    {
        let spec = json!({ "ops": [{ "kind": "x" }, { "kind": "x" }], "on_failure": on_failure, "lost_limit": 0 });
        let id = cluster.submit(&spec.to_string()).await;
        let grants = cluster.claim(r#"{"worker": {"id": "w1"}, "queues": ["default"], "start": true}"#).await;
        cluster.finish(id, grants[0]["lease"].number(), json!({ "outcome": "failure", "fail_reason": reason })).await;
    }

    let are_all_counted = async || {
        let samples = scrape(&cluster, 0).await;
        let expected = [("lost_contact", 2.0), ("other", 1.0), ("exit_nonzero", 0.0)];
        expected.iter().all(|(reason, count)| samples.get(&abandoned_series(reason)) == Some(count))
    };
    cluster.until("the counts of all jobs", are_all_counted).await;
    cluster.end().await;
}

/// Submits a job to this queue, and fails the first attempt that a claim grants.
async fn fail_attempt(cluster: &SecuredCluster, queue: &str) {
    let spec = json!({ "kind": "x", "queue": queue, "name": queue, "retries": 1 });
    cluster.post_json_as(&cluster.admin, "/v1/jobs", &spec).await.ok();

    let claim = json!({ "worker": { "id": "w" }, "queues": [queue], "start": true });
    let claimed = cluster.post_json_as(&cluster.admin, "/v1/claim", &claim).await.ok();
    let grant = &claimed["jobs"][0];

    let finish = json!({
        "job": grant["job"]["id"], "lease": grant["lease"], "do": "finish", "outcome": "failure", "fail_reason": "mine",
    });
    cluster.post_json_as(&cluster.admin, "/v1/leases", &json!({ "items": [finish] })).await.ok();
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_attempts_are_hidden_from_tokens_for_other_queues() {
    let cluster = SecuredCluster::start(1).await;
    for queue in ["build", "payroll"].repeat(3) {
        fail_attempt(&cluster, queue).await;
    }
    let builder = cluster.token("builder", &["read"], &["build"]).await;

    for path in ["/v1/health", "/metrics", "/v1/stats/activity", "/v1/stats/activity?by=queue"] {
        let is_reported = async || cluster.get_as(&cluster.admin, path).await.text.contains("payroll");
        cluster.until("the administrator to see both queues", is_reported).await;

        let response = cluster.get_as(&builder, path).await;

        response.assert_contains("build");
        response.assert_lacks("payroll");
    }
    cluster.end().await;
}

/// Returns the name of every series, including the parts of summaries and histograms.
fn series_names(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    for (name, kind) in metric_types(text) {
        let suffixes: &[&str] = match kind {
            "summary" => &["", "_sum", "_count"],
            "histogram" => &["", "_sum", "_count", "_bucket"],
            _ => &[""],
        };
        names.extend(suffixes.iter().map(|suffix| format!("{name}{suffix}")));
    }
    names
}

fn documentation_pages() -> Vec<PathBuf> {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    ["", "about", "clients", "guides", "monitoring", "operations", "reference"]
        .into_iter()
        .flat_map(|directory| fs::read_dir(docs.join(directory)).expect("the directory exists"))
        .map(|entry| entry.expect("the directory is readable").path())
        .filter(|path| PAGE_EXTENSIONS.iter().any(|extension| path.extension() == Some(extension.as_ref())))
        .collect()
}

fn is_metric_name(word: &str) -> bool {
    // In package names, a digit follows the prefix.
    let has_prefix = word.strip_prefix("raftq_").is_some_and(|rest| rest.starts_with(char::is_alphabetic));
    has_prefix
        && ![GENERATED_CLIENT, ARRAY_INDEX_KEY, DJANGO_COMMAND, RUST_CLIENT, JOB_CREDENTIAL].contains(&word)
        && !OUTBOX_TABLES.contains(&word)
        && !FAILURE_FIELDS.contains(&word)
        && !WORKER_LABELS.contains(&word)
        && !LOG_TARGETS.contains(&word)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_documented_metric_is_exported() {
    let cluster = TestCluster::formed(1).await;
    // The backup metric is reported only after a backup has been confirmed.
    cluster.post(0, "/v1/cluster/backup/confirm", "").await.assert_status(200);
    let exported = series_names(&cluster.get(0, "/metrics").await.text);
    let pages = documentation_pages();
    assert!(pages.len() > 15, "{pages:?}");

    for path in pages {
        let page = fs::read_to_string(&path).expect("the page is readable");
        let unknown: Vec<&str> = page
            .split(|character: char| !(character.is_ascii_alphanumeric() || character == '_'))
            .filter(|word| is_metric_name(word) && !exported.iter().any(|name| name == word))
            .collect();

        assert!(unknown.is_empty(), "{}: {unknown:?}", path.display());
    }
    cluster.end().await;
}

/// `promtool check metrics` enforces this rule.
#[tokio::test(flavor = "multi_thread")]
async fn metric_is_a_counter_only_if_its_name_ends_in_total() {
    let cluster = TestCluster::formed(1).await;

    let response = cluster.get(0, "/metrics").await;

    response.assert_contains("# TYPE raftq_term gauge\n");
    for (name, kind) in metric_types(&response.text) {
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
    assert_eq!(scrape(&cluster, leader).await.get(series), Some(&1.0));
    assert!(!scrape(&cluster, cluster.follower()).await.contains_key(series));

    cluster.put(leader, "/v1/queues/mail", r#"{"paused": false}"#).await.ok();
    let is_healthy = async || !cluster.get(leader, "/metrics").await.text.contains("raftq_health_problems{");
    cluster.until("the problem to disappear", is_healthy).await;
    cluster.end().await;
}
