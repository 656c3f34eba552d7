//! Replays Raft logs that a release recorded at each feature level, and compares the state hash with that release's hash.
//!
//! The hash covers every entry and its responses. A mismatch means that `apply` has changed at an existing level, so members
//! that run different versions would diverge. Gate the change with a new feature level instead of recording the log again.
//! The hash misses what only rows contain, such as steps and assigned GPUs, so a recording can also have views of jobs.
//! `scripts/dev/record-logs` records the fixtures in `tests/fixtures/logs/`.

use std::{collections::BTreeMap, fs};

use serde::Deserialize;
use serde_json::Value;

use crate::harness::{
    Cluster, LATEST_RELEASE_LEVEL, SETTLE, eventually,
    log_replica::{recorded_log, unpack_log, wait_for_startup},
    responses::compare_responses,
};

/// A node reports only its latest hash mark, and writes a new mark ten seconds after it starts. An overloaded machine can
/// therefore miss the recorded mark, in which case the replay is repeated. A wrong hash is never retried.
const ATTEMPTS: u32 = 5;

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
fn replay_of_each_recorded_level_reproduces_the_state_hash() {
    let mut mismatches = Vec::new();
    for level in 1..=LATEST_RELEASE_LEVEL {
        let json = fs::read(recorded_log(level, "json")).expect("each level has a recording");
        let RecordedLog { release, mark: expected, views } =
            serde_json::from_slice(&json).expect("the recording is valid");
        let mut replays = (0..ATTEMPTS).map(|_| replay(level, expected.index));
        let (cluster, actual) =
            replays.find(|(_, mark)| mark.index == expected.index).expect("the node reports the recorded mark");
        if actual != expected {
            mismatches
                .push(format!("level {level}: {release} computed {expected:?}, this version computed {actual:?}"));
        }
        let client = cluster.client();
        for (path, view) in &views {
            compare_responses(&format!("level {level}: {path}"), view, &client.get(path).ok(), &mut mismatches);
        }
    }

    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// Starts a node that has only the recorded log. Also returns the first hash mark that it reports at or after `index`.
fn replay(level: u32, index: u64) -> (Cluster, HashMark) {
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    unpack_log(&recorded_log(level, "tar.gz"), node);
    // The node must not run the recorded commands.
    node.start_with(&["--commands-kinds", "sleep"]);
    wait_for_startup(node);
    let mark = eventually(&format!("the log of level {level} is replayed"), SETTLE, || {
        assert_eq!(node.exited(), None, "the node exited while replaying level {level}");
        hash_mark(&cluster.status(node)).filter(|mark| mark.index >= index)
    });
    (cluster, mark)
}

fn hash_mark(status: &Value) -> Option<HashMark> {
    HashMark::deserialize(&status["mark"]).ok()
}
