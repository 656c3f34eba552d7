//! Edits the log of a stopped node, so that the node replays the end of the log by the rules of a chosen feature level.

use raftq_raft::storage::{Frame, Journal};
use raftq_types::{
    codec::{self, Format},
    feature_level::FeatureLevel,
};

use super::node::Node;

/// The variant indexes belong to the stored format of `src/raft/src/types.rs`, so they cannot change.
const NORMAL_PAYLOAD: u32 = 1;
const HASH_VERDICT: u8 = 2;
const FEATURE_LEVEL: u32 = 3;

/// The term, the leader and the index of an entry, the kind of its payload, and the payload.
type Record = (u64, u64, u64, u32, Vec<u8>);

/// Replaces the entry that contains `marker` with one that activates `level`. Later verdicts on the state hash are
/// replaced too, because any edit changes the hash, and the node would stop as diverged.
pub fn set_level_of_tail(node: &Node, marker: &str, level: FeatureLevel) {
    let journal = Journal::open(&node.data_dir().join("log")).expect("the log is valid");
    let mut tail = Vec::new();
    let mut visit = |index, bytes: &[u8]| {
        if !tail.is_empty() || bytes.windows(marker.len()).any(|window| window == marker.as_bytes()) {
            tail.push((index, bytes.to_vec()));
        }
        true
    };
    journal.read(journal.first(), u64::MAX, &mut visit).expect("the log is readable");
    let first = tail.first().expect("the log has the marker").0;

    let activation = codec::encode(Format::ENTRY, &(FEATURE_LEVEL, level));
    let mut frame = Frame::default();
    for (index, mut bytes) in tail {
        if let Ok((term, leader, _, NORMAL_PAYLOAD, payload)) = codec::decode::<Record>(Format::LOG, &bytes)
            && (index == first || payload[1] == HASH_VERDICT)
        {
            bytes = codec::encode(Format::LOG, &(term, leader, index, NORMAL_PAYLOAD, &activation));
        }
        frame.record(index, |record| record.extend(bytes));
    }
    journal.write(frame).expect("the log is writable");
}
