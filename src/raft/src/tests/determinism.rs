//! The same log produces the same rows, however it is split into chunks (docs/about/guarantees.md, P9).

use std::sync::Arc;

use openraft::EntryPayload;
use raftq_types::{
    command::{EntryClocks, QueueEntry},
    ids::{ClusterMs, WallMs},
    job::LeaderTerm,
};

use super::*;
use crate::{
    fatal::FatalErrorSlot,
    state::{
        apply::Applier,
        panic_recovery::RecoveryPolicy,
        replica::{AppliedPosition, Replica},
        rows::FAMILIES,
    },
    storage::DataDir,
    types::{EntryBody, LeaderId, LogEntry, LogId, Payload as EntryBytes},
};

fn log(entries: u64) -> Vec<LogEntry> {
    let leader_id = LeaderId { term: 1, node_id: 1 };
    (0..entries)
        .map(|index| {
            let clocks = EntryClocks { cluster: ClusterMs(index * 700), wall: WallMs(1_000_000 + index * 700) };
            let requests = (0..index % 4).map(|part| if part == 3 { tick() } else { submit(index as usize) }).collect();
            let entry = QueueEntry { clocks, leader_term: LeaderTerm { term: 1, node: 1, incarnation: 1 }, requests };
            let payload = match index {
                0 => EntryPayload::Blank,
                _ => EntryPayload::Normal(EntryBytes::new(EntryBody::Queue(entry))),
            };
            LogEntry { log_id: LogId { leader_id, index }, payload }
        })
        .collect()
}

/// Applies the log in chunks of the given sizes, which repeat, and returns every row.
async fn applied(log: &[LogEntry], sizes: &[usize]) -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
    let directory = TempDir::new().unwrap();
    let stores = DataDir::new(directory.path()).open(1, FAMILIES, AppliedPosition::stored_index).unwrap();
    let replica =
        Arc::new(Replica::load(Arc::clone(&stores.state), FeatureLevel::NEWEST, FatalErrorSlot::new()).unwrap());
    let (applier, thread) =
        Applier::start(Arc::clone(&replica), None, 1, RecoveryPolicy::default(), FatalErrorSlot::new()).unwrap();
    let mut rest = log;
    let mut sizes = sizes.iter().cycle();
    while !rest.is_empty() {
        let size = sizes.next().unwrap().min(&rest.len()).to_owned();
        let (chunk, after) = rest.split_at(size);
        applier.apply(chunk.iter().cloned().map(|entry| (entry, None)).collect()).await.unwrap();
        rest = after;
    }
    tokio::task::spawn_blocking(move || thread.join()).await.unwrap();
    all_rows(&stores.state.pin())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_with_different_chunking_yields_same_bytes() {
    let log = log(200);
    let whole = applied(&log, &[200]).await;
    assert!(whole.len() > 200);
    assert_eq!(applied(&log, &[1]).await, whole);
    assert_eq!(applied(&log, &[3, 17, 1]).await, whole);
}
