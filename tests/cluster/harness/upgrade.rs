//! Runs a cluster on a released version, and replaces the versions of its nodes.

use std::path::{Path, PathBuf};

use super::{
    cluster::{Cluster, SETTLE},
    node::Node,
    releases::released_program,
};

/// Starts three nodes of a release, and returns the cluster and the binary. Returns `None` if the binary is not cached.
pub fn released_cluster(release: &str) -> Option<(Cluster, PathBuf)> {
    let released = released_program(release)?;
    let cluster = Cluster::builder().configure();
    cluster.nodes.iter().for_each(|node| node.set_program(Some(&released)));
    cluster.start_all();
    cluster.settle();
    Some((cluster, released))
}

/// Like [`released_cluster`], for a single node with additional flags.
pub fn released_node(release: &str, flags: &[&str]) -> Option<(Cluster, PathBuf)> {
    let released = released_program(release)?;
    let cluster = Cluster::builder().nodes(1).configure();
    cluster.node(1).set_program(Some(&released));
    cluster.node(1).start_with(&[&["--init-if-new"], flags].concat());
    cluster.settle();
    Some((cluster, released))
}

/// Restarts each node with the binary under test, and waits for its feature level.
pub fn upgrade_all(cluster: &Cluster) {
    cluster.nodes.iter().for_each(|node| restart_with(cluster, node, None));
    cluster.wait_for_newest_level();
}

/// Restarts the node with `program`, or with the binary under test if `program` is `None`.
pub fn restart_with(cluster: &Cluster, node: &Node, program: Option<&Path>) {
    let ended = node.terminate(SETTLE);
    assert!(ended.success(), "node {} ended with {ended}", node.id);
    node.set_program(program);
    node.start();
    cluster.wait_ready(node);
}
