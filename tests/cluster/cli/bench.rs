//! Tests of `raftq bench`. The loads are small, because the tests check counts and not performance.

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{Call, Cluster, Process, eventually};

fn bench(cluster: &Cluster, arguments: &[&str]) -> Value {
    let arguments = [&["--json", "--timeout", "60s", "bench"], arguments].concat();
    let (code, stdout) = Process::output(cluster, &arguments);
    assert_eq!(code, Some(0), "{arguments:?}: {stdout}");
    let report = stdout.lines().find(|line| line.starts_with('{')).unwrap_or_default();
    serde_json::from_str(report).unwrap_or_else(|error| panic!("{arguments:?}: {error}: {stdout}"))
}

fn live_jobs(cluster: &Cluster) -> Value {
    cluster.client().get("/v1/stats").ok()["live_jobs"].clone()
}

#[test]
fn bench_with_total_and_keep_stops_at_total_and_retains_jobs() {
    let cluster = Cluster::of_one();
    let report = bench(&cluster, &["submit", "--total", "60", "--per-request", "10", "--in-flight", "2", "--keep"]);
    assert_eq!(report["runs"][0]["missing"], json!(0), "{report}");
    // Requests that are in flight when the total is reached are also counted.
    let acknowledged = report["runs"][0]["acknowledged"].as_u64().unwrap();
    assert!((60..80).contains(&acknowledged), "{report}");
    assert_eq!(live_jobs(&cluster), json!(acknowledged));
}

#[test]
fn bench_with_waiting_requests_and_many_connections_loses_no_job() {
    let cluster = Cluster::of_one();
    let crowd = ["--waiting-claims", "20", "--waiting-jobs", "10", "--connections", "12", "--in-flight", "4"];
    let report = bench(&cluster, &[&["life", "--total", "40"], &crowd[..]].concat());
    assert_eq!(report["conditions"]["waiting_claims"], json!(20));
    assert_eq!(report["runs"][0]["missing"], json!(0), "{report}");
    assert_eq!(live_jobs(&cluster), json!(0));
}

#[test]
fn bench_reads_pages_and_statistics() {
    let cluster = Cluster::of_one();
    for workload in ["page", "stats"] {
        let report = bench(
            &cluster,
            &["read", "--what", workload, "--in-flight", "3", "--duration", "200ms", "--warm-up", "0s"],
        );
        assert!(report["runs"][0]["jobs_per_s"].as_f64().unwrap() > 0.0, "{report}");
    }
}

#[test]
fn bench_with_fewer_connections_than_requests_shares_them() {
    let cluster = Cluster::of_one();
    for load in [&["life", "--take-next"][..], &["life"], &["submit"]] {
        let report = bench(&cluster, &[load, &["--total", "60", "--connections", "2", "--in-flight", "7"]].concat());
        assert_eq!(report["conditions"]["connections"], json!(2));
        assert_eq!(report["runs"][0]["missing"], 0, "{report}");
        assert_eq!(report["runs"][0]["repeats"], 0, "{report}");
    }
    let reads = ["read", "--connections", "2", "--in-flight", "7", "--duration", "200ms", "--warm-up", "0s"];
    assert!(bench(&cluster, &reads)["runs"][0]["jobs_per_s"].as_f64().unwrap() > 0.0);
}

#[test]
fn bench_with_http_client_options_loses_no_job() {
    let cluster = Cluster::of_one();
    for manners in [&["--random-keys"][..], &["--reconnect"], &["--http2"], &["--http2", "--connections", "1"]] {
        let load = ["life", "--total", "30", "--in-flight", "5", "--usual-headers", "--keep"];
        let report = bench(&cluster, &[&load, manners].concat());
        assert_eq!(report["runs"][0]["missing"], 0, "{report}");
        assert!(report.to_string().contains(manners[0]), "{report}");
    }
    let (_, ended) = Process::output(&cluster, &["list", "--state", "succeeded", "-o", "id"]);
    assert!(ended.lines().count() >= 4 * 30, "{ended}");
}

#[test]
fn bench_with_zero_connections_or_read_total_is_rejected() {
    let cluster = Cluster::of_one();
    for invalid_flags in [&["submit", "--in-flight", "4", "--connections", "0"][..], &["read", "--total", "5"]] {
        let (code, stdout) = Process::output(&cluster, &[&["bench"], invalid_flags].concat());
        assert_eq!(code, Some(2), "{invalid_flags:?}: {stdout}");
    }
}

#[test]
fn bench_exec_with_failing_commands_exits_after_last_failure() {
    let cluster = Cluster::of_one();
    let arguments =
        ["--json", "bench", "exec", "--jobs", "5", "--patience", "20s", "--pool-size", "3", "--", "/bin/false"];

    let (code, stdout) = Process::output(&cluster, &arguments);
    assert_eq!(code, Some(1), "{stdout}");
    let report: Value = serde_json::from_str(stdout.lines().find(|line| line.starts_with('{')).unwrap()).unwrap();
    assert_eq!(report["failed"], json!(5), "it ended by itself, and not by its patience");
    assert_eq!(report["pool_size"], json!(3), "{stdout}");

    let (_, pool) = Process::output(&cluster, &["--json", "pool", "status"]);
    assert!(pool.contains("\"size\":2"), "as it was before: {pool}");
}

#[test]
fn interrupt_bench_exec_restores_pool_size() {
    let cluster = Cluster::of_one();
    let client = cluster.client();
    let time_limit = std::time::Duration::from_secs(20);
    let size = || client.get("/v1/pool").ok()["size"].clone();

    for (signal, code) in [(Signal::SIGINT, 130), (Signal::SIGTERM, 143)] {
        let arguments = ["bench", "exec", "--jobs", "100", "--pool-size", "3", "--", "/bin/sleep", "1"];
        let bench = Process::start(&cluster, "bench", &arguments);
        eventually("the pool is larger", time_limit, || (size() == 3).then_some(()));
        assert_eq!(bench.end_with(signal, time_limit), Some(code));
        assert_eq!(size(), 2, "as it was before");
    }
}

/// The benchmark can start right after a node, before the node knows the leader.
#[test]
fn bench_waits_for_a_leader() {
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    node.start_with(&[]);
    let client = cluster.client_of(node);

    let request_count = || {
        let metrics = client.once(&node.api, &Call::get("/metrics")).ok()?.text;
        metrics
            .lines()
            .any(|line| line.starts_with("raftq_http_requests_total") && line.contains("/v1/cluster\""))
            .then_some(())
    };

    std::thread::scope(|scope| {
        let running =
            scope.spawn(|| bench(&cluster, &["submit", "--total", "5", "--in-flight", "1", "--warm-up", "0s"]));
        eventually("it asks who leads", std::time::Duration::from_secs(20), request_count);
        client.call(Call::post("/v1/cluster/init", &json!({}))).ok();
        assert_eq!(running.join().expect("it ends well")["runs"][0]["missing"], json!(0));
    });
}
