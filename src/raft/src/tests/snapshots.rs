//! Tests building, sending, verifying and installing snapshots, and the log purges that follow.

use std::{path::Path, sync::atomic::Ordering};

use futures::{StreamExt, future::try_join_all};
use openraft::storage::RaftSnapshotBuilder;
use raftq_core::rows::RowKey;
use raftq_types::command::CancelHow;

use super::*;
use crate::{
    snapshot::file,
    state::{replica::AppliedPosition, rows::FAMILIES},
    storage::{Batch, ClusterId, ColumnFamilySpec, DataDir, StoreSnapshot},
};

/// Limits that make snapshots and purges due after a few hundred kilobytes.
pub(super) fn small_logs() -> RaftOptions {
    RaftOptions { snapshot_bytes: 256 << 10, log_keep_bytes: 64 << 10, ..RaftOptions::for_tests() }
}

/// Writes until the entry at `known_index` is purged, which happens quickly with small log limits.
pub(super) async fn write_until_cut(leader: &Node, known_index: u64) {
    wait_until("the log is purged", async || {
        for _ in 0..16 {
            leader.propose(submit(20_000), test_deadline()).await.unwrap();
        }
        leader.status().purged.is_some_and(|purged| purged > known_index)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_behind_a_purged_log_catches_up_by_snapshot() {
    let mut cluster = TestCluster::bootstrapped(3, small_logs()).await;
    let leader = cluster.leader().await;
    let away = cluster.follower().await.id();
    let known_index = leader.propose(tick(), test_deadline()).await.unwrap().index;

    cluster.halt(away).await;
    write_until_cut(&leader, known_index).await;

    cluster.restart(away).await;
    let back = cluster.node(away);
    let index = leader.status().applied;
    back.view(Consistency::Local, index, test_deadline()).await.expect("catches up");
    wait_until("it came by a snapshot", async || back.status().snapshot.is_some()).await;
    cluster.wait_for_convergence().await;
    let rows = |node: &Node| node.local_rows();
    assert_eq!(rows(back), rows(&leader));

    // The installed state is still there after a restart.
    cluster.halt(away).await;
    cluster.restart(away).await;
    cluster.node(away).view(Consistency::Local, index, test_deadline()).await.expect("starts from it");

    cluster.shutdown().await;
}

/// Consecutive jobs are deleted with range tombstones, which here cover rows that are already in files.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_range_of_jobs_stays_deleted_after_snapshot_transfer_and_restart() {
    let mut cluster = TestCluster::bootstrapped(3, small_logs()).await;
    let leader = cluster.leader().await;
    let submitted = try_join_all((0..300).map(|_| leader.propose(submit(10), test_deadline()))).await;
    let mut jobs: Vec<_> = submitted.unwrap().iter().map(submitted_id).collect();
    jobs.sort_unstable();
    let known_index = leader.snapshot_now(test_deadline()).await.unwrap();
    let away = cluster.follower().await.id();
    cluster.halt(away).await;
    let ids = jobs[1..299].to_vec();
    let cancel = Command::Cancel { ids: ids.clone(), how: CancelHow::Waiting, reason: None };
    for command in [cancel, Command::Delete { ids }] {
        leader.propose(request(command), test_deadline()).await.unwrap();
    }
    write_until_cut(&leader, known_index + 2).await;
    let index = leader.status().applied;
    let leader_id = leader.id();
    drop(leader);

    cluster.restart(away).await;
    cluster.node(away).view(Consistency::Local, index, test_deadline()).await.expect("catches up");
    cluster.halt(leader_id).await;
    cluster.restart(leader_id).await;
    for node in cluster.running() {
        node.view(Consistency::Local, index, test_deadline()).await.expect("catches up");
        let store = node.core().replica.store();
        let has_spec = |job: &&JobId| {
            let (family, key) = rows::encode_key(&RowKey::Spec(**job));
            store.get(family, &key).unwrap().is_some()
        };
        let remaining: Vec<_> = jobs.iter().filter(has_spec).collect();
        assert_eq!(remaining, [&jobs[0], &jobs[299]], "node {}", node.id());
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_stays_bounded_for_any_workload() {
    let cluster = TestCluster::bootstrapped(1, small_logs()).await;
    let leader = cluster.leader().await;
    for _ in 0..200 {
        leader.propose(submit(20_000), test_deadline()).await.unwrap();
    }
    // The bound is four times the snapshot threshold, plus the retained entries and the writes during a snapshot.
    wait_until("the log is short", async || leader.log_bytes() <= 1536 << 10).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manual_snapshot_covers_applied_entries() {
    let cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let index = leader.propose(submit(10), test_deadline()).await.unwrap().index;
    assert!(leader.snapshot_now(test_deadline()).await.unwrap() >= index);
    assert!(leader.status().snapshot.is_some_and(|snapshot| snapshot >= index));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_snapshot_does_not_regress_flushed_index() {
    let cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let snapshots = leader.core().snapshots.clone();

    let mut early = snapshots.builder();
    leader.propose(submit(10), test_deadline()).await.unwrap();
    let newer = snapshots.builder().build_snapshot().await.unwrap();
    let older = early.build_snapshot().await.unwrap();

    assert!(older.meta.last_log_id < newer.meta.last_log_id);
    assert_eq!(snapshots.last_flushed(), newer.meta.last_log_id);

    cluster.shutdown().await;
}

/// Copies a directory as a power failure would leave it: only what was synced is there, without a last flush.
fn image_of(directory: &Path) -> TempDir {
    let image = TempDir::new().unwrap();
    copy_all(directory, image.path());
    image
}

fn copy_all(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).unwrap().flatten() {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            std::fs::create_dir(&target).expect("a directory can be created");
            copy_all(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_is_not_purged_beyond_flushed_state() {
    let never = RaftOptions { snapshot_bytes: 1 << 40, log_keep_bytes: 1, ..RaftOptions::for_tests() };
    let mut cluster = TestCluster::bootstrapped(1, never).await;
    let leader = cluster.leader().await;
    for _ in 0..200 {
        leader.propose(submit(20_000), test_deadline()).await.unwrap();
    }
    let written = leader.status().applied;

    let directory = cluster.directory(1);
    let image = image_of(&directory);
    drop(leader);
    cluster.halt(1).await;
    std::fs::remove_dir_all(&directory).unwrap();
    std::fs::create_dir(&directory).expect("a directory can be created");
    copy_all(image.path(), &directory);

    cluster.restart(1).await;
    let leader = cluster.leader().await;
    wait_until("the whole log is reapplied", async || leader.status().applied >= written).await;

    let core = leader.core();
    // Nothing has been flushed since the feature level was raised.
    let flushed = core.snapshots.last_flushed().map(|log_id| log_id.index);
    assert!(core.log.purge_point(1).is_some_and(|point| point > 1), "the size limit alone would purge the log");
    assert!(flushed < Some(10), "{flushed:?}");
    assert_eq!(core.purge_limit(), flushed);

    leader.snapshot_now(test_deadline()).await.unwrap();
    wait_until("the log is purged", async || leader.status().purged > flushed).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_is_retained_for_snapshot_receiver() {
    let cluster = TestCluster::bootstrapped(
        1,
        RaftOptions { snapshot_bytes: 1 << 10, log_keep_bytes: 1 << 20, ..RaftOptions::for_tests() },
    )
    .await;
    let leader = cluster.leader().await;

    let taken = leader.core().snapshots.current().expect("something was applied");
    let index = taken.meta.last_log_id.expect("the snapshot has entries").index;
    let retention = taken.snapshot.retain_log(&taken.meta);
    let sent = taken.snapshot.chunks().count().await;
    assert!(sent > 0, "the snapshot was sent but is not installed yet");

    wait_until("the log exceeds its retention limit", async || {
        leader.propose(submit(20_000), test_deadline()).await.unwrap();
        leader.log_bytes() > 3 << 20
    })
    .await;
    assert!(leader.status().purged.is_none_or(|purged| purged <= index), "the entries after the snapshot are retained");

    drop(retention);
    wait_until("the log is purged", async || leader.status().purged.is_some_and(|purged| purged > index)).await;
    cluster.shutdown().await;
}

/// Submits one job with a body of `bytes`.
pub fn bulky(bytes: usize) -> CommandRequest {
    let op = OpSpec::new("print", Payload::Text("b".repeat(bytes).into()));
    request(Command::Submit { jobs: vec![Ok(Arc::new(Spec::of_ops(vec![op])))], atomic: false })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_in_progress_at_shutdown_is_cleaned_up() {
    let mut cluster =
        TestCluster::bootstrapped(1, RaftOptions { snapshot_bytes: 1 << 40, ..RaftOptions::for_tests() }).await;
    let leader = cluster.leader().await;
    let mut job = JobId(0);
    for _ in 0..48 {
        job = submitted_id(&leader.propose(bulky(1_000_000), test_deadline()).await.unwrap());
    }

    let taken = leader.core().snapshots.current().expect("something was applied");
    drop(leader);
    let writing = tokio::spawn(taken.snapshot.into_file());
    let directory = cluster.directory(1).join("snapshot");
    let files = || std::fs::read_dir(&directory).unwrap().flatten();
    wait_until("it is written", async || files().any(|file| file.metadata().is_ok_and(|file| file.len() > 0))).await;

    cluster.halt(1).await;
    let given_up = writing.await.unwrap().expect_err("the node stopped");
    assert_eq!(given_up.to_string(), "the node is stopping");
    wait_until("nothing is left of it", async || files().count() == 0).await;

    cluster.restart(1).await;
    let view = cluster.leader().await.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
    assert!(view.with_state(|guard| live_jobs(guard.rows())).contains(&job));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_is_flushed_after_many_finished_jobs_are_removed() {
    let cluster =
        TestCluster::bootstrapped(1, RaftOptions { snapshot_bytes: 1 << 40, ..RaftOptions::for_tests() }).await;
    let leader = cluster.leader().await;
    let index = leader.propose(submit(10), test_deadline()).await.unwrap().index;
    let core = leader.core();

    core.replica.deleted_since_snapshot.fetch_add(crate::maintenance::DELETED_ROWS_MAX, Ordering::Relaxed);

    wait_until("it is flushed", async || core.snapshots.last_flushed().is_some_and(|flushed| flushed.index >= index))
        .await;
    assert_eq!(core.replica.deleted_since_snapshot.load(Ordering::Relaxed), 0);

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_is_flushed_when_disk_is_low() {
    let disk_reserve = Some(crate::storage::DiskReserve(u64::MAX));
    let cluster = TestCluster::bootstrapped(1, RaftOptions { disk_reserve, ..RaftOptions::for_tests() }).await;
    let leader = cluster.leader().await;
    let index = leader.propose(tick(), test_deadline()).await.unwrap().index;
    let core = leader.core();
    wait_until("it is flushed", async || core.snapshots.last_flushed().is_some_and(|flushed| flushed.index >= index))
        .await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_on_low_disk_does_not_wait_for_next_hash_mark() {
    let disk_reserve = Some(crate::storage::DiskReserve(u64::MAX));
    let options = RaftOptions { disk_reserve, hash_interval: Duration::from_secs(3_600), ..RaftOptions::for_tests() };
    let cluster = TestCluster::bootstrapped(1, options).await;
    let leader = cluster.leader().await;
    let replica = &leader.core().replica;
    let index = leader.propose(tick(), test_deadline()).await.unwrap().index;
    replica.set_rows_at_mark(Some(crate::state::replica::MarkedRows { index, rows: Arc::new(replica.store().pin()) }));

    leader.propose(tick(), test_deadline()).await.unwrap();
    replica.record_deleted_jobs(std::iter::once(JobId(1)), replica.store().write_position());

    wait_until("the rows at the mark are released", async || replica.rows_at_mark().is_none()).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_snapshot_is_canceled() {
    let cluster =
        TestCluster::bootstrapped(1, RaftOptions { snapshot_bytes: 1 << 40, ..RaftOptions::for_tests() }).await;
    let leader = cluster.leader().await;
    for _ in 0..48 {
        leader.propose(bulky(1_000_000), test_deadline()).await.unwrap();
    }

    let taken = leader.core().snapshots.current().expect("something was applied");
    let writing = tokio::spawn(taken.snapshot.into_file());
    let directory = cluster.directory(1).join("snapshot");
    let files = || std::fs::read_dir(&directory).unwrap().flatten();
    wait_until("it is written", async || files().any(|file| file.metadata().is_ok_and(|file| file.len() > 0))).await;

    writing.abort();
    assert!(writing.await.is_err_and(|error| error.is_cancelled()), "it was not at its end");
    wait_until("nothing is left of it", async || files().count() == 0).await;

    cluster.shutdown().await;
}

/// A state store with rows in several families, and a snapshot of it.
type Row = (ColumnFamilySpec, Vec<u8>, Vec<u8>);

fn snapshot_of_some_rows(directory: &TempDir) -> (PathBuf, Vec<Row>) {
    let stores = DataDir::new(directory.path()).open(1, FAMILIES, AppliedPosition::stored_index).unwrap();
    let mut batch = Batch::new();
    let mut rows = Vec::new();
    for family in FAMILIES.iter().filter(|family| family.name != "meta") {
        for number in 0..50_u8 {
            let row = (*family, vec![0, number], vec![number; usize::from(number) * 10]);
            batch.put(row.0, row.1.clone(), row.2.clone());
            rows.push(row);
        }
    }
    stores.state.write(batch).unwrap();
    let pinned: StoreSnapshot = stores.state.pin();
    let path = directory.path().join("snapshot").join("some.snapshot");
    let file = std::fs::File::create(&path).expect("a file can be created");
    file::write(file, ClusterId(7), &pinned).unwrap();
    (path, rows)
}

#[test]
fn read_snapshot_returns_every_row() {
    let directory = TempDir::new().unwrap();
    let (path, rows) = snapshot_of_some_rows(&directory);

    let mut read = Vec::new();
    let mut input = file::SnapshotDecoder::new(std::fs::File::open(&path).unwrap());
    let header = input.header().unwrap();
    let trailer = input
        .rows(&mut |family, key, value| {
            read.push((family, key.to_vec(), value.to_vec()));
            Ok(())
        })
        .unwrap();

    assert_eq!(header.cluster, ClusterId(7));
    assert_eq!(trailer.rows, rows.len() as u64);
    assert_eq!(read, rows);
}

#[test]
fn read_snapshot_with_any_byte_changed_or_missing_is_rejected() {
    let directory = TempDir::new().unwrap();
    let (path, _) = snapshot_of_some_rows(&directory);
    let whole = std::fs::read(&path).unwrap();
    let refused = |bytes: &[u8]| {
        let mut input = file::SnapshotDecoder::new(bytes);
        input.header().and_then(|_| input.rows(&mut |_, _, _| Ok(()))).is_err()
    };

    for at in (0..whole.len()).step_by(97).chain(whole.len() - 60..whole.len()) {
        let mut damaged = whole.clone();
        damaged[at] ^= 0x10;
        assert!(refused(&damaged), "a flipped bit at {at}");
    }
    for length in (0..whole.len()).step_by(211) {
        assert!(refused(&whole[..length]), "cut at {length}");
    }

    assert!(refused(&[&whole[..], &[0]].concat()), "a byte too many");
    assert!(!refused(&whole));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_entries_are_flushed_once_applying_has_taken_long() {
    let options = RaftOptions { snapshot_apply_time: Duration::from_millis(20), ..RaftOptions::for_tests() };
    let snapshot_bytes = options.snapshot_bytes;
    let cluster = TestCluster::bootstrapped(1, options).await;
    let leader = cluster.leader().await;

    let index = leader.propose(tick(), test_deadline()).await.unwrap().index;

    wait_until("the state is flushed", async || {
        try_join_all((0..100).map(|_| leader.propose(submit(10), test_deadline()))).await.unwrap();
        leader.core().snapshots.last_flushed().is_some_and(|flushed| flushed.index > index)
    })
    .await;
    assert!(leader.log_bytes() < snapshot_bytes / 2);

    cluster.shutdown().await;
}
