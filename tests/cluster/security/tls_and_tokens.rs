//! Tests of the load generator and a worker against a cluster that requires TLS and tokens.

use std::{fs, path::PathBuf};

use serde_json::{Value, json};

use crate::harness::{
    Cluster, Process,
    tls::{ca_file, start_tls_cluster},
    tokens::{create_admin_token, save_token},
};

struct SecureCluster {
    cluster: Cluster,
    ca: PathBuf,
    /// The file with an administrator's token.
    ops: PathBuf,
}

impl SecureCluster {
    fn start() -> Self {
        let cluster = start_tls_cluster();
        let ops = create_admin_token(&cluster, cluster.node(1));
        let fixture = Self { ca: ca_file(&cluster), ops, cluster };
        assert_eq!(fixture.run(&["auth", "require", "--same-user"]).0, Some(0));
        fixture
    }

    fn run(&self, arguments: &[&str]) -> (Option<i32>, String) {
        let [ca, ops] = [&self.ca, &self.ops].map(|path| path.to_str().expect("the path is UTF-8"));
        Process::output_with(&self.cluster, &[("RAFTQ_CA", ca), ("RAFTQ_TOKEN_FILE", ops)], arguments)
    }

    fn report(&self, arguments: &[&str]) -> Value {
        let (code, printed) = self.run(&[&["--json", "--timeout", "60s"], arguments].concat());
        assert_eq!(code, Some(0), "{arguments:?}: {printed}");
        let report = printed.lines().find(|line| line.starts_with('{')).expect("a report");
        serde_json::from_str(report).expect("the text is JSON")
    }
}

#[test]
fn bench_and_drill_work_with_tls_and_token() {
    let fixture = SecureCluster::start();

    let crowd = ["--total", "60", "--waiting-claims", "5", "--waiting-jobs", "5"];
    for load in [&["life", "--in-flight", "4"][..], &["submit", "--connections", "2", "--in-flight", "7"]] {
        let report = fixture.report(&[&["bench"], load, &crowd].concat());
        let run = &report["runs"][0];
        assert_eq!(run["missing"], 0, "{report}");
        assert_eq!(run["repeats"], 0, "{report}");
    }

    let drill = fixture.report(&["drill", "--rounds", "1", "--pause", "500ms"]);
    let faults = ["missing", "granted_twice", "broken_promises"].map(|fault| &drill[fault]);
    assert_eq!(faults, [&json!(0); 3], "{drill}");
    assert!(drill["finished"].as_u64() > Some(0), "{drill}");
}

#[test]
fn commands_never_get_their_workers_token() {
    let fixture = SecureCluster::start();
    let cluster = &fixture.cluster;
    let worker_token = save_token(
        cluster,
        "builder",
        fixture.run(&["token", "create", "builder", "--role", "work", "--expires", "10d"]),
    );

    let token = fs::read_to_string(&worker_token).expect("the file exists");
    let environment = [
        ("RAFTQ_CA", fixture.ca.to_str().unwrap()),
        ("RAFTQ_TOKEN_FILE", worker_token.to_str().unwrap()),
        ("RAFTQ_TOKEN", token.trim()),
    ];
    let _worker = Process::start_with(cluster, "worker", &environment, &["worker", "-q", "remote", "--slots", "1"]);

    let submit = ["submit", "-q", "remote", "--env-inherit", "--follow", "--timeout", "60s", "--shell", "env"];
    let (code, printed) = fixture.run(&submit);
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("RAFTQ_CA="), "{printed}");
    assert!(!printed.contains("RAFTQ_TOKEN"), "{printed}");

    let worker_log = fs::read_to_string(cluster.directory().join("worker.log")).unwrap();
    assert_eq!(worker_log.matches("expires on").count(), 1, "the token expires soon: {worker_log}");
}
