//! Replays Raft logs that a release recorded at each feature level, and compares the state hash with that release's hash.
//!
//! The hash covers every entry and its responses. A mismatch means that `apply` has changed at an existing level, so members
//! that run different versions would diverge. Gate the change with a new feature level instead of recording the log again.
//! The hash misses what only rows contain, such as steps and assigned GPUs, so a recording can also have views of jobs, and
//! the latest release must write the same rows. `scripts/dev/record-logs` records the fixtures in `tests/fixtures/logs/`.

use std::{collections::BTreeMap, fs};

use serde::Deserialize;
use serde_json::Value;

use crate::harness::{
    Cluster, LATEST_RELEASE, LATEST_RELEASE_LEVEL,
    log_replica::{LogReplica, recorded_log, unpack_log, wait_for_startup},
    released_program,
    responses::compare_responses,
};

#[derive(Deserialize)]
struct RecordedLog {
    release: String,
    /// The last hash mark in the log.
    mark: HashMark,
    /// The release's responses for finished jobs, by path.
    #[serde(default)]
    views: BTreeMap<String, Value>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct HashMark {
    index: u64,
    value: String,
}

#[test]
fn replay_of_each_recorded_level_reproduces_the_state_hash_and_rows() {
    let released = released_program(LATEST_RELEASE);
    let mut mismatches = Vec::new();
    for level in 1..=LATEST_RELEASE_LEVEL {
        let json = fs::read(recorded_log(level, "json")).expect("each level has a recording");
        let RecordedLog { release, mark: expected, views } =
            serde_json::from_slice(&json).expect("the recording is valid");

        let archive = recorded_log(level, "tar.gz");
        let replica = match &released {
            Some(program) => LogReplica::replay_and_compare(&archive, 100, program),
            None => LogReplica::replay(&archive, 100, None),
        };

        let actual = HashMark::deserialize(&replica.status()["mark"]).expect("the log has a mark");
        if actual != expected {
            mismatches
                .push(format!("level {level}: {release} computed {expected:?}, this version computed {actual:?}"));
        }
        if !views.is_empty() {
            compare_views(level, &views, &mut mismatches);
        }
    }

    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// A node serves no jobs at an old level, so this replay uses the log's own node, which elects itself and raises the level.
fn compare_views(level: u32, views: &BTreeMap<String, Value>, mismatches: &mut Vec<String>) {
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    unpack_log(&recorded_log(level, "tar.gz"), node);
    // The node must not run the recorded commands.
    node.start_with(&["--commands-kinds", "sleep"]);
    wait_for_startup(node);

    let client = cluster.client();
    for (path, view) in views {
        compare_responses(&format!("level {level}: {path}"), view, &client.get(path).ok(), mismatches);
    }
}
