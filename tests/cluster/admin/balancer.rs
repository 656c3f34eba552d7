//! Clients that reach one node only, as through a load balancer, and nodes whose addresses for clients nobody reaches.

use std::fs;

use crate::harness::{Cluster, Node, Process, SETTLE};

/// Nobody listens there. It stands for the inner network of the nodes.
const INNER_HOST: &str = "127.0.0.254";

/// A cluster whose nodes tell clients addresses that lead nowhere.
fn behind_a_balancer() -> Cluster {
    let cluster = Cluster::builder().lay_out();
    let inner = |node: &Node| format!("{INNER_HOST}:{}", node.api.rsplit(':').next().expect("a port"));
    for node in &cluster.nodes {
        let text = fs::read_to_string(node.config_path()).expect("written");
        let (own, members) = text.split_once("[[member]]").expect("it has members");
        let told = |text: String, member: &Node| text.replace(&member.api, &inner(member));
        let members = cluster.nodes.iter().fold(members.to_owned(), told);
        let text = format!("{own}advertise_api = \"{}\"\n\n[[member]]{members}", inner(node));
        fs::write(node.config_path(), text).expect("writable");
    }
    cluster.start_all();
    cluster.settle();
    cluster
}

#[test]
fn whatever_a_client_asks_works_through_a_node_that_follows() {
    let cluster = behind_a_balancer();
    let follower = cluster.followers()[0].api.clone();
    let run = |arguments: &[&str]| {
        let (code, said) = Process::output(&cluster, &[&["--server", &follower], arguments].concat());
        assert_eq!(code, Some(0), "{arguments:?}: {said}");
        said.trim().to_owned()
    };
    run(&["submit", "--wait", "--", "true"]);
    let later = run(&["submit", "--delay", "1h", "--", "false"]);
    run(&["edit", &later, "--set", r#"argv=["true"]"#]);
    run(&["priority", &later, "--to", "high"]);
    run(&["kick", &later]);
    run(&["wait", &later]);
    run(&["cancel", &run(&["submit", "--delay", "1h", "--", "true"])]);

    let job = run(&["submit", "-q", "own", "--", "true"]);
    let worker = ["--server", &follower, "worker", "-q", "own", "--exit-when-idle"];
    assert_eq!(Process::start(&cluster, "worker", &worker).ended(SETTLE), Some(0));
    assert!(run(&["list", &job, "-o", "status"]).contains("success"));
}
