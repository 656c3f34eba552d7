//! Inspects the output of commands, and the files in which nodes store it.

use std::{fs, path::PathBuf};

use super::{
    cluster::{Cluster, SETTLE},
    metrics::metric,
    node::Node,
    wait::eventually,
};

/// Returns what `seq COUNT` prints.
pub fn seq_output(count: u32) -> String {
    (1..=count).map(|number| format!("{number}\n")).collect()
}

/// Like `assert_eq!`, but reports the first difference instead of printing megabytes of text.
#[track_caller]
pub fn assert_same_text(text: &str, expected: &str, description: &str) {
    let same_to = || text.bytes().zip(expected.bytes()).position(|(one, other)| one != other);
    assert!(
        text == expected,
        "{description}: {} bytes of {}, the same up to {:?}",
        text.len(),
        expected.len(),
        same_to()
    );
}

/// Returns the output directory of job 1 on `node`.
pub fn output_directory(node: &Node) -> PathBuf {
    node.data_dir().join("output/0/1")
}

/// The total length of a job's files on a node.
pub fn stored_bytes(node: &Node, job: u64) -> u64 {
    let files = fs::read_dir(node.data_dir().join(format!("output/0/{job}"))).into_iter().flatten().flatten();
    files.map(|file| file.metadata().map_or(0, |metadata| metadata.len())).sum()
}

/// Waits until a follower has a complete copy of job 1's output, and returns that follower.
pub fn wait_for_output_copy(cluster: &Cluster) -> &Node {
    let leader = cluster.leader();
    let has_copy = || cluster.nodes.iter().find(|node| node.id != leader.id && output_directory(node).exists());
    let holder = eventually("another member has a copy", SETTLE, has_copy);
    let is_verified = || metric(cluster, leader, "raftq_output_unreplicated") == Some(0);
    let is_whole = || stored_bytes(holder, 1) == stored_bytes(leader, 1);
    eventually("the copy is complete", SETTLE, || (is_whole() && is_verified()).then_some(()));
    holder
}
