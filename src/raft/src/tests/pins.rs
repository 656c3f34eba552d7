//! Readers that pin deleted rows while the disk is low.

use std::panic::{AssertUnwindSafe, catch_unwind};

use futures::StreamExt;
use raftq_types::command::CancelHow;

use super::{restores::download, snapshots::bulky, *};
use crate::{snapshot::sender::CHUNK_BYTES, storage::DiskReserve};

/// A node whose disk is always low, with more stored jobs than a backup buffers. Returns the IDs of those jobs.
async fn low_disk_with_jobs() -> (TestCluster, Vec<JobId>) {
    let mut cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let mut ids = Vec::new();
    for _ in 0..16 {
        ids.push(submitted_id(&leader.propose(bulky(CHUNK_BYTES - 1_000), test_deadline()).await.unwrap()));
    }
    leader.snapshot_now(test_deadline()).await.unwrap();
    drop(leader);

    cluster.halt(1).await;
    cluster.raft.disk_reserve = Some(DiskReserve(u64::MAX));
    cluster.restart(1).await;
    (cluster, ids)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delete_on_low_disk_ends_only_reads_that_pin_the_deleted_rows() {
    let (cluster, ids) = low_disk_with_jobs().await;
    let leader = cluster.leader().await;
    let store = leader.core().replica.store();
    let backup = async || leader.backup(Consistency::Local, test_deadline()).await.unwrap();
    let unread = backup().await;
    let mut slow = backup().await;
    slow.chunks.next().await.unwrap().unwrap();
    let mut snapshot = leader.core().snapshots.current().unwrap().snapshot.chunks();
    snapshot.next().await.unwrap().unwrap();
    let view = leader.view(Consistency::Local, 0, test_deadline()).await.unwrap().guarded(|_| Ok::<_, ()>(()));
    let rows = view.with_state(|reading| Arc::clone(reading.rows()));

    let ids = ids[..8].to_vec();
    let cancel = Command::Cancel { ids: ids.clone(), how: CancelHow::Waiting, reason: None };
    for command in [cancel, Command::Delete { ids }] {
        leader.propose(request(command), test_deadline()).await.unwrap();
    }
    // This backup is outdated too by the time that the node notices the deletion, but it pins no deleted job.
    let later = backup().await;
    leader.propose(tick(), test_deadline()).await.unwrap();

    let scan = || catch_unwind(AssertUnwindSafe(|| live_jobs(&rows)));
    wait_until("the scan is ended", async || scan().is_err_and(|payload| payload.is::<PinRevoked>())).await;
    drop(rows);
    wait_until("the space is freed", async || store.stored_bytes() < 12 * CHUNK_BYTES as u64).await;
    assert!(leader.was_backup_revoked(slow.index));
    for chunks in [unread.chunks, slow.chunks, snapshot] {
        let last = chunks.collect::<Vec<_>>().await.pop().unwrap();
        let error = last.expect_err("the transfer is incomplete").to_string();
        assert!(error.contains("disk is low"), "{error}");
    }
    download(later).await.unwrap();

    drop((view, store, leader));
    cluster.shutdown().await;
}
