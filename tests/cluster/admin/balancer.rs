//! Tests with clients that can reach only one node, as through a load balancer, and cannot reach the advertised
//! addresses.

use std::fs;

use crate::harness::{Cluster, Node, Process, SETTLE};

/// An address without listeners, which simulates the nodes' private network.
const INNER_HOST: &str = "127.0.0.254";

/// Starts a cluster whose nodes advertise unreachable client addresses.
fn behind_a_balancer() -> Cluster {
    let cluster = Cluster::builder().configure();
    let inner = |node: &Node| format!("{INNER_HOST}:{}", node.api.rsplit(':').next().expect("a port"));
    for node in &cluster.nodes {
        let text = fs::read_to_string(node.config_path()).expect("the file was written");
        let (own, members) = text.split_once("[[member]]").expect("it has members");
        let with_inner_address = |text: String, member: &Node| text.replace(&member.api, &inner(member));
        let members = cluster.nodes.iter().fold(members.to_owned(), with_inner_address);
        let text = format!("{own}advertise_api = \"{}\"\n\n[[member]]{members}", inner(node));
        fs::write(node.config_path(), text).expect("the file is writable");
    }
    cluster.start_all();
    cluster.settle();
    cluster
}

#[test]
fn client_commands_through_follower_succeed() {
    let cluster = behind_a_balancer();
    let follower = cluster.followers()[0].api.clone();
    let run = |arguments: &[&str]| {
        let (code, stdout) = Process::output(&cluster, &[&["--server", &follower], arguments].concat());
        assert_eq!(code, Some(0), "{arguments:?}: {stdout}");
        stdout.trim().to_owned()
    };
    run(&["submit", "--wait", "--", "true"]);
    let later = run(&["submit", "--delay", "1h", "--", "false"]);
    run(&["edit", &later, "--set", r#"argv=["true"]"#]);
    run(&["edit", &later, "--priority", "high"]);
    run(&["retry", &later]);
    run(&["wait", &later]);
    run(&["cancel", &run(&["submit", "--delay", "1h", "--", "true"])]);

    let job = run(&["submit", "-q", "own", "--", "true"]);
    let worker = ["--server", &follower, "worker", "-q", "own", "--exit-when-idle"];
    assert_eq!(Process::start(&cluster, "worker", &worker).ended(SETTLE), Some(0));
    assert!(run(&["list", &job, "-o", "status"]).contains("success"));
}
