//! Tests of a node's operating system environment: unwritable logs, file permissions and open file limits.

use std::{
    fs::{self, File, Permissions},
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use nix::{
    sys::{
        signal::{Signal, kill},
        stat::Mode,
    },
    unistd::{Pid, mkfifo},
};
use serde_json::json;

use crate::harness::{Call, Cluster, Node, Process, SETTLE, Session, eventually, metrics::metric_or_zero};

/// One node logs to a full disk. The other nodes log to pipes whose readers close after the first few bytes.
#[test]
fn node_with_unwritable_log_leads_and_runs_commands() {
    let cluster = Cluster::builder().configure();
    let (full, piped) = cluster.nodes.split_first().expect("three nodes");
    symlink("/dev/full", full.log_path()).unwrap();
    let open = |node: &Node| {
        mkfifo(&node.log_path(), Mode::S_IRUSR | Mode::S_IWUSR).unwrap();
        File::options().read(true).write(true).open(node.log_path()).unwrap()
    };
    let mut pipes: Vec<File> = piped.iter().map(open).collect();
    cluster.start_all();
    pipes.iter_mut().for_each(|pipe| pipe.read_exact(&mut [0; 20]).unwrap());
    drop(pipes);
    cluster.nodes.iter().for_each(|node| fs::remove_file(node.log_path()).unwrap());

    cluster.settle();
    for node in &cluster.nodes {
        let transfer = ["cluster", "transfer", &node.id.to_string()];
        eventually("the node leads", SETTLE, || {
            (Process::output(&cluster, &transfer).0 == Some(0) && cluster.leader().id == node.id).then_some(())
        });
        assert_eq!(Process::output(&cluster, &["submit", "--wait", "--timeout", "30s", "--", "true"]).0, Some(0));
        let metrics = cluster.client_of(node).get("/metrics").text;
        let dropped = metrics.lines().find_map(|line| line.strip_prefix("raftq_log_lines_dropped_total "));
        assert_ne!(dropped, Some("0"), "node {}", node.id);
        assert!(dropped.is_some(), "{metrics}");
    }
}

#[test]
fn worker_with_unwritable_log_exits_cleanly() {
    let cluster = Cluster::of_one();
    symlink("/dev/full", cluster.directory().join("worker.log")).unwrap();
    let worker = Process::start(&cluster, "worker", &["worker", "--queue", "remote"]);
    let submit = ["submit", "--queue", "remote", "--wait", "--timeout", "30s", "--", "true"];
    assert_eq!(Process::output(&cluster, &submit).0, Some(0));
    assert_eq!(worker.end_with(Signal::SIGTERM, SETTLE), Some(0), "it remarks that it ends");
}

/// Environments of jobs may contain secrets.
#[test]
fn data_directory_is_private_and_commands_inherit_umask() {
    let cluster = Cluster::of_one();
    let node = &cluster.nodes[0];
    let umask = || {
        let file = cluster.directory().join("umask");
        let line = format!("umask > {}", file.display());
        let submitted = Process::output(&cluster, &["submit", "--wait", "--timeout", "30s", "--shell", &line]);
        assert_eq!(submitted.0, Some(0));
        fs::read_to_string(file).unwrap()
    };
    let own = Command::new("sh").args(["-c", "umask"]).output().unwrap().stdout;
    let own = String::from_utf8(own).unwrap();
    assert_eq!(umask(), own);
    assert_eq!(open_to_others(&node.data_dir()), Vec::<PathBuf>::new());

    let supervisor = fs::read_to_string(format!("/proc/{0}/task/{0}/children", node.pid().expect("it runs")));
    let supervisor = supervisor.expect("Linux tells").trim().parse().expect("it has one child");
    kill(Pid::from_raw(supervisor), Signal::SIGKILL).unwrap();
    assert_eq!(umask(), own, "another supervisor was started by a node that has a stricter one");

    node.terminate(SETTLE);
    for path in [node.data_dir(), node.data_dir().join("log"), node.data_dir().join("state")] {
        fs::set_permissions(path, Permissions::from_mode(0o755)).expect("the test owns the file");
    }
    cluster.heal();
    assert_eq!(open_to_others(&node.data_dir()), Vec::<PathBuf>::new(), "as an older version left it");
}

/// Starts a cluster with a low limit on open files.
fn with_few_files() -> Cluster {
    let cluster = Cluster::builder().configure();
    cluster.nodes.iter().for_each(|node| node.set_shell_prelude("ulimit -n 256"));
    cluster.start_all();
    cluster.settle();
    cluster
}

/// Faulty clients leak idle connections, and a node exits if it cannot open its next log file.
#[test]
fn idle_connections_do_not_exhaust_file_descriptors() {
    /// More connections than a listener accepts.
    const IDLE: usize = 150;
    let cluster = with_few_files();
    let ports = cluster.nodes.iter().flat_map(|node| [&node.api, &node.peer]);
    let connect = |address: &String| TcpStream::connect(address).expect("the port listens");
    let idle: Vec<TcpStream> = ports.flat_map(|port| (0..IDLE).map(move |_| connect(port))).collect();

    let session = Session::new(&cluster, "q");
    let large = json!({"queue": session.queue, "kind": "task", "body": "x".repeat(900_000)});
    let ids: Vec<u64> = (0..40).map(|_| session.submit(&large)).collect();

    assert!(ids.is_sorted());
    assert!(cluster.nodes.iter().all(|node| node.exited().is_none()));
    cluster.wait_for_equal_hashes(SETTLE);
    drop(idle);
}

#[test]
fn connection_limit_evicts_idle_keep_alive_connection_but_not_stream() {
    /// More connections than a listener accepts.
    const IDLE: usize = 150;
    /// Less than the 30 seconds after which a node closes an idle connection anyway.
    const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

    let cluster = with_few_files();
    let node = cluster.leader();
    let get = |path: &str| {
        let mut stream = TcpStream::connect(&node.api).expect("the port listens");
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("the socket is open");
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("the socket is open");
        stream.read_exact(&mut [0]).expect("the node responds");
        stream
    };

    let mut events = get("/v1/events");
    let idle: Vec<TcpStream> = (0..IDLE).map(|_| get("/healthz")).collect();

    events.set_nonblocking(true).expect("the socket is open");
    let error = events.read_to_end(&mut Vec::new()).expect_err("the event stream is still open");
    assert_eq!(error.kind(), ErrorKind::WouldBlock);
    drop(idle);
}

/// Each forwarded request needs a connection to the leader. Without a limit, the node would run out of file
/// descriptors.
#[test]
fn forward_with_low_file_limit_caps_concurrent_requests() {
    /// One eighth of the 256 file descriptors is available for forwarding.
    const FORWARDED_MAX: usize = 32;
    let cluster = with_few_files();
    let leader = cluster.leader();
    let follower = cluster.followers()[0];
    let send = |call: Call| {
        let call = call.header("raftq-forward", "1").within(SETTLE);
        cluster.client_of(follower).once(&follower.api, &call).expect("the node answers")
    };
    let claim = Call::post("/v1/claim", &json!({"worker": {"id": "w"}, "queues": ["none"], "wait_ms": 10_000}));
    let submit = Call::post("/v1/jobs", &json!({"sleep": 0}));

    thread::scope(|scope| {
        let claims: Vec<_> = (0..FORWARDED_MAX).map(|_| scope.spawn(|| send(claim.clone()))).collect();
        eventually("all claims wait at the leader", SETTLE, || {
            (metric_or_zero(&cluster, leader, "raftq_waiting_claims") == FORWARDED_MAX).then_some(())
        });

        let response = send(submit.clone().header("raftq-timeout-ms", "500"));
        assert!(response.text.contains(&format!("send the request to {}", leader.api)), "{}", response.text);
        response.assert_error(429, "busy");
        send(Call::get("/v1/stats")).ok();

        // Submit one job per claim, so that every claim completes.
        let jobs = vec![json!({"queue": "none", "kind": "task"}); FORWARDED_MAX];
        cluster.client_of(leader).post("/v1/jobs", &json!({"jobs": jobs})).ok();
        claims.into_iter().for_each(|claim| drop(claim.join().expect("it is answered").ok()));
    });

    send(submit).ok();
}

fn open_to_others(path: &Path) -> Vec<PathBuf> {
    // This directory holds only the binary, which the commands of any user can run.
    if path.ends_with("raftq-worker-bin") {
        return Vec::new();
    }
    // Ignore files that are deleted during the check.
    let Ok(metadata) = fs::metadata(path) else { return Vec::new() };
    let below = fs::read_dir(path).into_iter().flatten().flatten().flat_map(|entry| open_to_others(&entry.path()));
    let own = (metadata.permissions().mode() & 0o077 != 0).then(|| path.to_owned());
    own.into_iter().chain(below).collect()
}
