//! Tests of the status notifications that nodes and workers send to systemd. The tests provide the notification socket.

use std::{fs, net::TcpStream, os::unix::net::UnixDatagram, path::Path, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;

use crate::harness::{BINARY, Cluster, Node, Process, SETTLE, Session, eventually};

/// A notification socket like the one that systemd passes to a `Type=notify` service.
struct Manager {
    socket: UnixDatagram,
    path: String,
}

impl Manager {
    fn listen(cluster: &Cluster) -> Self {
        let path = cluster.directory().join("notify");
        let socket = UnixDatagram::bind(&path).expect("a socket can be made");
        socket.set_read_timeout(Some(SETTLE)).expect("a time-out can be set");
        Self { socket, path: path.to_str().expect("the path is UTF-8").to_owned() }
    }

    fn start(&self, cluster: &Cluster, arguments: &[&str]) -> Process {
        Process::start_with(cluster, "service", &[("NOTIFY_SOCKET", &self.path)], arguments)
    }

    /// Returns all received lines, up to the message with a line that starts with one of `beginnings`.
    fn hear(&self, beginnings: &[&str]) -> Vec<String> {
        let mut lines = Vec::new();
        let mut buffer = [0; 4096];
        loop {
            let length =
                self.socket.recv(&mut buffer).unwrap_or_else(|error| panic!("{beginnings:?}: {error}: {lines:?}"));
            let message = std::str::from_utf8(&buffer[..length]).expect("the bytes are UTF-8");
            lines.extend(message.lines().map(str::to_owned));
            if lines.iter().any(|line| beginnings.iter().any(|beginning| line.starts_with(beginning))) {
                return lines;
            }
        }
    }
}

/// Otherwise, the `Type=notify` unit of the first of three nodes would never finish starting.
#[test]
fn node_is_ready_before_there_is_a_leader() {
    let cluster = Cluster::builder().configure();
    let manager = Manager::listen(&cluster);
    let config = cluster.nodes[0].config_path();
    let node = manager.start(&cluster, &["node", "--init-if-new", "--config", config.to_str().unwrap()]);
    let lines = manager.hear(&["READY=1"]);
    assert!(lines[0].starts_with("EXTEND_TIMEOUT_USEC="), "loading may take time: {lines:?}");
    manager.hear(&["STATUS=cannot initialize the cluster yet"]);

    cluster.nodes[1..].iter().for_each(Node::start);
    manager.hear(&["STATUS=leading", "STATUS=following"]);
    // `systemctl reload` sends this signal. The configuration is unchanged, and the node keeps running.
    node.hang_up();
    assert_eq!(node.end_with(Signal::SIGTERM, Duration::from_secs(30)), Some(0));
    manager.hear(&["STOPPING=1"]);
}

#[test]
fn worker_notifies_systemd_of_readiness_and_outages() {
    let cluster = Cluster::of_one();
    let manager = Manager::listen(&cluster);
    let worker = manager.start(&cluster, &["worker", "--queue", "etl"]);
    manager.hear(&["READY=1"]);

    let session = Session::new(&cluster, "etl");
    let end = cluster.directory().join("end");
    let line = format!("echo ::raftq log begun; until test -e {}; do sleep 0.05; done", end.display());
    let log = format!("/v1/jobs/{}/log", session.submit(&json!({"queue": "etl", "shell": line})));
    eventually("the worker has told of it", SETTLE, || session.get(&log).ok()["log"][0].is_object().then_some(()));

    cluster.kill_all();
    // A report times out sooner than a claim, so let the job finish.
    fs::write(end, "").unwrap();
    manager.hear(&["STATUS=cannot reach"]);

    cluster.heal();
    manager.hear(&["STATUS=accepting jobs"]);

    assert_eq!(worker.end_with(Signal::SIGTERM, Duration::from_secs(30)), Some(0));
    manager.hear(&["STOPPING=1"]);
}

/// `script` runs the node in a terminal, as in interactive use.
#[test]
fn sighup_reloads_config_unless_terminal_is_closed() {
    let cluster = Cluster::builder().nodes(1).configure();
    let node = &cluster.nodes[0];
    let pid = cluster.directory().join("pid");
    let config = node.config_path();
    let command = format!("echo $$ > '{}'; exec '{BINARY}' node --config '{}'", pid.display(), config.display());
    let terminal = Process::start_version(Path::new("script"), &cluster, "terminal", &["-qfc", &command, "/dev/null"]);
    let log = cluster.directory().join("terminal.log");
    let says = |message: &str| {
        eventually(message, SETTLE, || {
            fs::read_to_string(&log).expect("the file exists").contains(message).then_some(())
        });
    };
    says("node serves");
    let pid: i32 = fs::read_to_string(&pid).expect("the file exists").trim().parse().unwrap();
    kill(Pid::from_raw(pid), Signal::SIGHUP).expect("it runs");
    says("configuration reloaded");

    terminal.end_with(Signal::SIGKILL, SETTLE);
    eventually("the node ends with its terminal", SETTLE, || TcpStream::connect(&node.api).is_err().then_some(()));
}
