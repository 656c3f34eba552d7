//! Tests of clusters that appear to be reachable from other machines. The nodes listen only on loopback, so nothing is
//! exposed.

use std::{fs, net::Ipv4Addr};

use crate::harness::{Cluster, Node, Process, SETTLE, eventually};

/// Prepares one node with an API address such as `0x7f000001:7401`. The C library resolves that form to loopback, but
/// raftq treats it as a hostname that could be public.
fn cluster_with_a_name() -> (Cluster, String) {
    let cluster = Cluster::builder().nodes(1).configure();
    let name = use_name(cluster.node(1));
    (cluster, name)
}

/// Rewrites the node's API address in that hexadecimal form, and returns the new address.
fn use_name(node: &Node) -> String {
    let (host, port) = node.api.split_once(':').expect("host and port");
    let host: Ipv4Addr = host.parse().expect("an address");
    let name = format!("0x{:08x}:{port}", host.to_bits());
    let text = fs::read_to_string(node.config_path()).expect("the file was written");
    fs::write(node.config_path(), text.replace(&node.api, &name)).expect("the file is writable");
    name
}

#[test]
fn bootstrap_exposed_cluster_requires_insecure() {
    let (cluster, name) = cluster_with_a_name();
    let node = cluster.node(1);
    node.start();
    let problem = eventually("the node says why it forms no cluster", SETTLE, || {
        let message = cluster.client_of(node).get("/readyz").body["problem"].as_str().map(str::to_owned);
        message.filter(|problem| problem.contains(&name))
    });
    assert!(problem.contains("`insecure = true`"), "{problem}");
    assert!(problem.contains("127.0.0.1:7401"), "{problem}");

    let (code, message) = Process::stderr(&cluster, &["cluster", "init"]);
    assert_eq!(code, Some(4), "{message}");
    assert!(message.contains("raftq cluster init --insecure"), "{message}");
    assert_eq!(Process::output(&cluster, &["cluster", "init", "--insecure"]).0, Some(0));
    cluster.settle();

    // An existing cluster restarts without the flag.
    node.terminate(SETTLE);
    node.start();
    cluster.settle();
    let (_, status) = Process::output(&cluster, &["cluster", "status"]);
    assert!(status.contains(&format!("anyone who can connect to {name}")), "{status}");
    assert!(cluster.client_of(node).get("/metrics").text.contains("\nraftq_insecure 1\n"));
    assert!(node.log().contains("this node is unsecured"));
}

#[test]
fn bootstrap_with_insecure_in_config_succeeds() {
    let (cluster, _) = cluster_with_a_name();
    let path = cluster.node(1).config_path();
    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, format!("insecure = true\n{text}")).unwrap();
    cluster.start_all();
    cluster.settle();
}

#[test]
fn restart_of_local_cluster_on_the_network_needs_insecure() {
    let cluster = Cluster::of_one();
    let node = cluster.node(1);
    node.terminate(SETTLE);
    let name = use_name(node);
    node.start();
    assert_eq!(node.wait_exit(SETTLE).code(), Some(2), "{}", node.log());
    let log = node.log();
    let last = log.lines().last().expect("it says why");
    assert!(last.contains(&name), "{last}");
    assert!(last.contains("--insecure"), "{last}");

    node.start_with(&["--insecure"]);
    cluster.settle();
    // The data directory now looks like that of an open cluster from an earlier release.
    node.terminate(SETTLE);
    node.start();
    cluster.settle();
}

#[test]
fn add_open_node_to_local_cluster_needs_insecure() {
    let mut cluster = Cluster::of_one();
    let name = use_name(cluster.configure_new_node(2));
    let first = cluster.node(1);
    let second = cluster.node(2);
    second.start();
    cluster.status(second);
    let add = ["cluster", "add", "2", "--api", &name, "--peer", &second.peer];
    let (code, message) = Process::stderr(&cluster, &add);
    assert_eq!(code, Some(4), "{message}");
    assert!(message.contains(&name), "{message}");
    assert!(message.contains("--insecure"), "{message}");

    first.terminate(SETTLE);
    first.start_with(&["--insecure"]);
    cluster.wait_ready(first);
    let (code, message) = Process::stderr(&cluster, &add);
    assert_eq!(code, Some(0), "{message}");
}
