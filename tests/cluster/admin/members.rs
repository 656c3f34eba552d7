//! Tests of bootstrapping, membership changes, cluster status and shutdown.

use std::{fs, path::Path, thread, time::Duration};

use serde_json::{Value, json};

use crate::harness::{
    Call, Cli, Cluster, Fault, Node, Process, Session, docs::examples::run_example, eventually, stays,
};

const SOON: Duration = Duration::from_secs(30);

/// Runs `raftq cluster status` against `nodes` in the given order. Returns the exit code, the JSON and standard error.
fn status_of(nodes: &[&Node]) -> (Option<i32>, Value, String) {
    let servers: Vec<&str> = nodes.iter().map(|node| node.api.as_str()).collect();
    let output = Cli::new(&["--json", "--server", &servers.join(","), "cluster", "status"]).run();
    (Some(output.code), serde_json::from_str(&output.stdout).unwrap_or(Value::Null), output.stderr)
}

fn add(cluster: &Cluster, node: &Node, more: &[&str]) -> (Option<i32>, String) {
    let id = node.id.to_string();
    let order = [&["cluster", "add", &id, "--api", &node.api, "--peer", &node.peer][..], more].concat();
    Process::stderr(cluster, &order)
}

/// Runs a command whose `--timeout` outlasts the test, so the command exits only if it reaches a result without waiting
/// for that timeout. Returns the exit code and the combined output.
fn run_without_timeout(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
    let code = Process::start(cluster, "command", &[&["--timeout", "10m"], arguments].concat()).ended(SOON);
    (code, fs::read_to_string(cluster.directory().join("command.log")).expect("the file is readable"))
}

/// Starts a cluster with one initial member, then adds two voters.
fn grown() -> Cluster {
    let mut cluster = Cluster::of_one();
    for id in [2, 3] {
        cluster.configure_new_node(id).start();
        eventually("it is taken in", SOON, || {
            (add(&cluster, cluster.node(id), &["--promote"]).0 == Some(0)).then_some(())
        });
    }
    cluster.settle();
    cluster
}

#[test]
fn start_without_config_file_serves_and_accepts_members() {
    // These nodes are never started. The cluster only provides free addresses, a directory and configured clients.
    let cluster = Cluster::builder().nodes(2).configure();
    let home = cluster.directory().join("home");
    let start = |name: &str, node: &Node, more: &[&str]| {
        let command = [&["node", "--api", &node.api, "--peer", &node.peer][..], more].concat();
        Process::start_with(&cluster, name, &[("XDG_DATA_HOME", home.to_str().unwrap())], &command)
    };
    let _first = start("first", cluster.node(1), &[]);
    cluster.wait_ready(cluster.node(1));
    let (code, printed) = Process::output(&cluster, &["submit", "--follow", "echo", "hello"]);
    assert_eq!(code, Some(0));
    assert_eq!(&*printed, "hello\n");
    assert!(home.join("raftq/node1").is_dir(), "its data is elsewhere");

    let _second = start("second", cluster.node(2), &["--id", "2"]);
    let hint = eventually("it says what to type", SOON, || {
        let log = fs::read_to_string(cluster.directory().join("second.log")).ok()?;
        let line = log.lines().map(str::trim).find(|line| line.starts_with("raftq cluster add 2 "))?;
        line.ends_with("--promote").then(|| line.to_owned())
    });
    run_example(&cluster, &hint);
    let members = cluster.status(cluster.node(1))["members"].clone();
    assert_eq!(members.as_array().map(Vec::len), Some(2), "{members}");
}

/// The log and the state were deleted from the data directory, but other files remain.
#[test]
fn bootstrap_in_old_directory_discards_history_and_backup_time() {
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    let point = json!({
        "at": 1_000, "submitted": 7, "succeeded": 7, "failed": 0, "waiting": 0, "oldest_ms": 0, "last_job": 7
    });
    fs::create_dir_all(node.data_dir()).unwrap();
    let charts = json!({"since": 1_000, "year": [point], "day": [point]});
    fs::write(node.data_dir().join("history.json"), charts.to_string()).unwrap();
    fs::write(node.data_dir().join("last-backup"), "1000\n").unwrap();

    cluster.start_all();
    cluster.settle();

    let client = cluster.client_of(node);
    let history = client.get("/v1/stats/history?range=year").ok();
    assert!(!history["at"].as_array().unwrap().contains(&json!(1_000)), "{history}");
    let metrics = client.get("/metrics").text;
    assert!(!metrics.contains("raftq_last_backup_seconds 1"), "{metrics}");
}

/// No other node could rerun the commands during the stall. That changes when a second voter joins.
#[test]
fn stall_of_sole_voter_does_not_stop_commands() {
    let mut cluster = Cluster::of_one();
    let begun = cluster.directory().join("begun");
    let line = format!("echo $$ >> {}; while :; do sleep 0.1; done", begun.display());
    assert_eq!(Process::output(&cluster, &["submit", "--shell", &line]).0, Some(0));
    let pids = || fs::read_to_string(&begun).unwrap_or_default();
    let pid = eventually("it runs", SOON, || pids().strip_suffix('\n').map(str::to_owned));
    let process = Path::new("/proc").join(pid);
    cluster.node(1).pause();
    stays("the command runs", Duration::from_secs(3), || process.exists());
    cluster.node(1).resume();

    cluster.configure_new_node(2).start();
    eventually("it is taken in", SOON, || (add(&cluster, cluster.node(2), &["--promote"]).0 == Some(0)).then_some(()));
    cluster.node(1).pause();
    eventually("the command ends", SOON, || (!process.exists()).then_some(()));
    cluster.node(1).resume();
}

#[test]
fn remove_member_needed_for_majority_is_rejected() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let down = cluster.followers()[0].id;
    let other = cluster.followers()[1].id;
    let leader = cluster.leader().id;
    cluster.node(down).kill();

    for id in [other, leader] {
        let (code, message) = run_without_timeout(&cluster, &["cluster", "remove", &id.to_string()]);
        let expect = format!("without node {id}, only node {} of the remaining two responds", leader + other - id);
        assert_eq!(code, Some(1), "{message}");
        assert!(message.contains(&expect), "{message}");
        session.submit(&session.task(1));
    }

    let (code, message) = Process::stderr(&cluster, &["cluster", "remove", &down.to_string()]);
    assert_eq!(code, Some(0), "{message}");
    session.submit(&session.task(1));

    // The message must suggest only what is possible: with two voters, neither can be removed while the other is down.
    cluster.node(other).kill();
    let (code, message) = Process::stderr(&cluster, &["cluster", "remove", &leader.to_string()]);
    assert_eq!(code, Some(1));
    assert_eq!(message, format!("raftq: without node {leader}, no voter responds; start node {other} first\n"));
}

#[test]
fn worker_after_replacement_of_all_nodes_keeps_running() {
    let mut cluster = Cluster::start();
    let given = cluster.node(1).api.clone();
    let _worker = Process::start(&cluster, "worker", &["--server", &given, "worker", "--queue", "remote"]);
    let run = ["submit", "--wait", "--timeout", "30s", "--queue", "remote", "--", "true"];
    assert_eq!(Process::stderr(&cluster, &run).0, Some(0));

    (4..=6).for_each(|id| cluster.configure_new_node(id).start());
    for old in 1..=3 {
        let new = cluster.node(old + 3);
        let old = old.to_string();
        let id = new.id.to_string();
        eventually("the new node replaces the old node", SOON, || {
            let replace = ["cluster", "replace", &old, &id, "--api", &new.api, "--peer", &new.peer];
            (Process::stderr(&cluster, &replace).0 == Some(0)).then_some(())
        });

        // The worker refreshes the member list every second and passes the list to its commands.
        let has_new_server = format!("[[ $RAFTQ_SERVER = *{}* ]]", new.api);
        let submit_remote = ["submit", "--wait", "--timeout", "30s", "--queue", "remote", "--shell", &has_new_server];
        eventually("the worker knows the new node", SOON, || {
            (Process::stderr(&cluster, &submit_remote).0 == Some(0)).then_some(())
        });
    }

    let (code, message) = Process::stderr(&cluster, &run);
    assert_eq!(code, Some(0), "{message}");
}

#[test]
fn start_wiped_initial_member_does_not_bootstrap_second_cluster() {
    let cluster = grown();
    let id = cluster.status(cluster.node(2))["cluster"].clone();
    let founder = cluster.node(1);
    founder.kill();
    founder.wipe();
    founder.start();
    // The disk might just be unmounted, so the exit code lets the service manager retry.
    assert_eq!(founder.wait_exit(SOON).code(), Some(1), "{}", founder.log());
    let log = founder.log();
    let (_, hint) = log.rsplit_once("expect node 1 with disk ").expect("the log names the missing node");
    assert!(hint.contains("raftq cluster replace 1 NEW_ID --peer"), "{hint}");
    assert!(log.contains(id.as_str().unwrap()), "it does not name the cluster");
    Session::new(&cluster, "q").submit(&json!({"body": "on"}));

    // A node that joined later gets the same error, even from a member that has no leader.
    let late = cluster.node(3);
    late.kill();
    late.wipe();
    late.start();
    assert_eq!(late.wait_exit(SOON).code(), Some(1), "{}", late.log());
    assert!(late.log().contains("raftq cluster replace 3 NEW_ID"), "{}", late.log());
}

#[test]
fn server_list_with_two_clusters_prints_warning() {
    let single_node = Cluster::of_one();
    let other = Cluster::of_one();
    let servers = format!("{},{}", single_node.node(1).api, other.node(1).api);

    for command in [&["queues"][..], &["cluster", "status"]] {
        let (code, message) = Process::stderr(&single_node, &[&["--server", &servers], command].concat());
        assert_eq!(code, Some(0), "{message}");
        for cluster in [&single_node, &other] {
            let id = cluster.status(cluster.node(1))["cluster"].as_str().unwrap().to_owned();
            assert!(message.contains("different clusters"), "{message}");
            assert!(message.contains(&id), "{message}");
        }
    }
}

#[test]
fn stop_all_nodes_lets_running_jobs_finish() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&json!({"sleep": 4, "rerun_on_loss": false}));
    session.wait_status(id, "running");

    thread::scope(|scope| {
        for node in &cluster.nodes {
            scope.spawn(|| assert!(node.terminate(SOON).success(), "{}", node.log()));
        }
    });
    for node in &cluster.nodes {
        assert!(!node.log().contains("without the leader's permission"), "{}", node.log());
    }

    cluster.heal();
    let job = session.job(id);
    assert_eq!(job["status"], "success", "{job}");
    assert_eq!(job["attempts"], 1, "{job}");
    assert_eq!(job["lost"], 0, "{job}");
}

#[test]
fn stop_follower_not_needed_for_majority_does_not_wait_for_jobs() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let end = cluster.directory().join("end");
    let line = format!("until test -e {}; do sleep 0.05; done", end.display());
    let id = session.submit(&json!({"shell": line, "rerun_on_loss": false}));
    session.wait_status(id, "running");

    let leader = cluster.leader().id;
    for node in cluster.nodes.iter().filter(|node| node.id != leader) {
        assert!(node.terminate(SOON).success());
        // If the follower waited for the leader, the leader would interrupt the blocked job first.
        assert_eq!(session.status(id), "running", "{}", node.log());
        node.start();
        cluster.settle();
    }

    fs::write(end, "").unwrap();
    let job = session.wait_status(id, "success");
    assert_eq!(job["attempts"], 1, "{job}");
    assert_eq!(job["lost"], 0, "{job}");
}

#[test]
fn cluster_status_reports_current_leader_and_unreachable_members() {
    let mut cluster = Cluster::builder().wired().start();
    let old = cluster.leader().id;
    let others: Vec<u64> = cluster.followers().iter().map(|node| node.id).collect();
    others.iter().for_each(|&id| cluster.wires.cut(old, id));
    let next = eventually("another leads", SOON, || {
        let (code, status, _) = status_of(&[cluster.node(old), cluster.node(others[0]), cluster.node(others[1])]);
        status["leader"]["id"].as_u64().filter(|id| code == Some(0) && *id != old)
    });
    assert!(others.contains(&next));
    eventually("the old one is told as missing", SOON, || {
        let (_, _, message) = status_of(&[cluster.node(old), cluster.node(next)]);
        message.contains(&format!("node {old} at ")).then_some(())
    });
    cluster.wires.heal();
    cluster.settle();

    // The first server in the list is uninitialized, and the second is down.
    cluster.configure_new_node(9).start();
    let down = cluster.followers().iter().map(|node| node.id).find(|id| *id != 9).expect("there are two");
    cluster.node(down).kill();
    let nodes: Vec<&Node> = [9, down, cluster.leader().id].iter().map(|&id| cluster.node(id)).collect();
    eventually("each is told", SOON, || {
        let (code, status, message) = status_of(&nodes);
        let hint = message.contains("node 9 at ")
            && message.contains(&format!("node {down} at "))
            && message.contains("refused");
        (code == Some(0) && !status["leader"].is_null() && hint).then_some(())
    });
}

#[test]
fn backup_without_leader_suggests_local_flag() {
    let cluster = Cluster::start();
    let alone = cluster.leader().id;
    cluster.nodes.iter().filter(|node| node.id != alone).for_each(Node::kill);
    let file = cluster.directory().join("backup.raftq");
    let file = file.to_str().unwrap();

    let (code, message) = Process::stderr(&cluster, &["--timeout", "4s", "cluster", "backup", "--out", file]);
    assert!(matches!(code, Some(3 | 6)), "{code:?}: {message}");
    assert!(message.contains("--local"), "{code:?}: {message}");

    let (code, message) = Process::stderr(&cluster, &["--local", "cluster", "backup", "--out", file]);
    assert_eq!(code, Some(0), "{message}");
    assert!(fs::exists(file).unwrap(), "{message}");

    let (code, message) = Process::stderr(&cluster, &["cluster", "status"]);
    assert_eq!(code, Some(3), "{message}");
    assert!(message.contains("is not responding"), "{message}");
}

#[test]
fn add_moved_member_updates_its_address() {
    let mut cluster = Cluster::start();
    let moved = cluster.followers()[0].id;
    let other = cluster.followers()[1].id;

    cluster.node(moved).kill();
    cluster.relocate(moved);
    cluster.node(moved).start();
    let node = cluster.node(moved);
    eventually("it is told where it is", SOON, || (add(&cluster, node, &[]).0 == Some(0)).then_some(()));

    let members = cluster.status(cluster.leader())["members"].clone();
    let known = members.as_array().unwrap().iter().find(|member| member["id"] == moved).unwrap();
    assert_eq!(known["api"], json!(node.api));
    assert_eq!(known["peer"], json!(node.peer));
    cluster.wait_ready(node);

    // The leader can't commit anything without the moved node.
    cluster.node(other).kill();
    Session::new(&cluster, "q").submit(&json!({"body": "on"}));
}

#[test]
fn verify_with_member_down_compares_the_rest_and_reports_it() {
    let cluster = Cluster::start();
    Session::new(&cluster, "q").submit(&json!({"body": "on"}));
    let down = cluster.followers()[0];
    down.kill();

    let (code, message) = run_without_timeout(&cluster, &["cluster", "verify"]);

    let names = message.contains(&format!("member {} at {}", down.id, down.api));
    assert_eq!(code, Some(6), "{message}");
    assert!(names, "{message}");
    assert!(message.contains("have the same state"), "{message}");
}

#[test]
fn lagging_follower_is_not_ready() {
    let cluster = Cluster::with_faults();
    let late = cluster.followers()[0];
    // The follower acknowledges no entries, so the leader sends one window of 16 MiB and never sends the rest.
    late.fail(Fault::HungDisk);

    let leader = cluster.client_of(cluster.leader());
    let job = json!({"body": "x".repeat(1_000_000)});
    (0..24).for_each(|_| drop(leader.post("/v1/jobs", &job).ok()));
    eventually("it is not ready", SOON, || {
        let response = cluster.client().once(&late.api, &Call::get("/readyz")).ok()?;
        (response.status == 503 && response.text.contains("catching up")).then_some(())
    });

    late.clear_fault(Fault::HungDisk);
    cluster.wait_ready(late);
}

#[test]
fn remove_leader_lets_running_jobs_finish() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    let id = session.submit(&json!({"sleep": 3, "rerun_on_loss": false}));
    session.wait_status(id, "running");

    let leader = cluster.leader();
    let (code, message) = Process::stderr(&cluster, &["cluster", "remove", &leader.id.to_string()]);
    assert_eq!(code, Some(0), "{message}");
    assert!(message.contains("running jobs on the leader have"), "{message}");

    assert_eq!(leader.wait_exit(SOON).code(), Some(0));
    let job = session.wait_status(id, "success");
    assert_eq!(job["attempts"], 1, "{job}");
    assert_eq!(job["lost"], 0, "{job}");
}

#[test]
fn interrupted_membership_change_completes_automatically() {
    // The leader crashes just after a membership change starts. The next leader completes any change that is in the
    // log.
    let cluster = Cluster::start();
    let leader = cluster.leader().id;
    let removed = cluster.followers()[0].id;

    let removal = Process::start(&cluster, "remove", &["cluster", "remove", &removed.to_string()]);
    thread::sleep(Duration::from_millis(30));
    cluster.node(leader).kill();
    drop(removal);
    cluster.node(leader).start();

    eventually("one list of voters is in force", SOON, || {
        let running = cluster.nodes.iter().filter(|node| node.exited().is_none());
        let settled = running.into_iter().all(|node| {
            let response = cluster.client().once(&node.api, &Call::get("/v1/cluster"));
            response.is_ok_and(|response| response.body["change"].is_null() && !response.body["leader"].is_null())
        });
        settled.then_some(())
    });
}
