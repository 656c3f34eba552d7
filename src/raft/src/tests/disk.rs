//! Tests disks that are corrupt, swapped, used by another process, or written by a newer version.

use std::{fs, os::unix::fs::FileExt, path::Path};

use raftq_types::codec::{self, Format};

use super::*;
use crate::{
    log::cache::VOTE,
    storage::{DiskFault, Frame, Journal, StorageError, delayed_writes, set_disk_fault},
    types::Vote,
};

async fn one_node_with_jobs(jobs: usize) -> TestCluster {
    let mut cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    for _ in 0..jobs {
        leader.propose(submit(300), test_deadline()).await.unwrap();
    }
    drop(leader);
    cluster.halt(1).await;
    cluster
}

/// The log's newest file.
fn newest_log(directory: &Path) -> PathBuf {
    let files = fs::read_dir(directory.join("log")).unwrap().map(|entry| entry.unwrap().path());
    let mut logs: Vec<_> = files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect();
    logs.sort();
    logs.pop().expect("a log file exists")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_log_with_a_flipped_bit_is_rejected_and_nothing_is_deleted() {
    let cluster = one_node_with_jobs(40).await;
    let path = newest_log(&cluster.directory(1));
    let whole = fs::read(&path).unwrap();
    let end = whole.iter().rposition(|&byte| byte != 0).expect("not empty");

    for part in 1..10 {
        // Stay well before the last record, where corruption would look like a torn, unacknowledged write.
        let at = end * part / 12;
        let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(&[whole[at] ^ 0x04], at as u64).unwrap();
        let error =
            cluster.open(1).await.err().unwrap_or_else(|| panic!("the bit flip at {at} of {end} was not detected"));
        assert!(matches!(error, OpenError::Storage(StorageError::Corrupt { .. })), "{error}");
        assert!(error.to_string().contains("cluster replace"), "{error}");
        fs::write(&path, &whole).unwrap();
    }

    cluster.open(1).await.expect("opens after the repair").halt().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_log_with_torn_tail_keeps_earlier_entries() {
    let mut cluster = one_node_with_jobs(20).await;
    let path = newest_log(&cluster.directory(1));

    // The first block after everything that was written.
    let end = fs::read(&path).unwrap().iter().rposition(|byte| *byte != 0).expect("not empty") as u64;
    let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
    file.write_all_at(b"rqlg\x01", end.next_multiple_of(Journal::BLOCK_BYTES)).expect("half a header");

    cluster.restart(1).await;
    let view = cluster.leader().await.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
    assert_eq!(view.with_state(|guard| live_jobs(guard.rows())).len(), 20);

    cluster.shutdown().await;
}

/// A flipped bit in the last record looks like a torn write, though the record was acknowledged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_with_truncated_log_recovers_from_same_leader() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let follower = (1..=3).find(|id| *id != leader.id()).expect("there are three");
    for _ in 0..5 {
        leader.propose(submit(300), test_deadline()).await.unwrap();
    }
    wait_until("the follower has caught up", async || {
        cluster.node(follower).status().applied == leader.status().applied
    })
    .await;
    let term = leader.status().term;

    cluster.halt(follower).await;
    let journal = Journal::open(&cluster.directory(follower).join("log")).unwrap();
    let mut newest = 0;
    let read = journal.read(0, u64::MAX, &mut |index, _| {
        newest = index;
        true
    });
    read.unwrap();

    let mut frame = Frame::default();
    frame.truncate(newest - 2);
    journal.write(frame).unwrap();
    drop(journal);

    cluster.restart(follower).await;
    leader.propose(submit(300), test_deadline()).await.unwrap();
    wait_until("the node has caught up", async || cluster.node(follower).status().applied == leader.status().applied)
        .await;
    assert_eq!(leader.status().term, term);
    drop(leader);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_log_with_lost_vote_is_rejected() {
    let cluster = one_node_with_jobs(5).await;
    let node = cluster.open(1).await.unwrap();
    node.snapshot_now(test_deadline()).await.expect("the state is on disk");
    node.halt().await;

    let journal = Journal::open(&cluster.directory(1).join("log")).unwrap();
    let mut frame = Frame::default();
    frame.set_metadata(VOTE, &codec::encode(Format::META, &Vote::new(0, 1)));
    journal.write(frame).unwrap();
    drop(journal);

    let error = cluster.open(1).await.err().expect("it is truncated");
    assert!(error.to_string().contains("it is truncated"), "{error}");
}

/// The Raft library reports a panic only to callers that send it a request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_panic_is_fatal_but_shutdown_is_not() {
    let cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let node = cluster.leader().await;
    let mut stopped = node.watch_fatal_error();
    let failed = node.core().raft.with_raft_state::<_, ()>(|_| panic!("a test wants it")).await;
    failed.expect_err("no node responds");
    let reason = tokio::time::timeout(TEST_TIMEOUT, stopped.wait_for(Option::is_some)).await.expect("in time");
    assert_eq!(*reason.expect("the node exists"), Some(FatalError::RaftPanicked));
    drop(node);
    cluster.shutdown().await;

    let cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let stopped = cluster.node(1).watch_fatal_error();
    cluster.shutdown().await;
    assert_eq!(*stopped.borrow(), None);
}

/// The other two nodes form a majority, even if the slow disk is the leader's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_slow_disk_of_three_delays_no_write_and_deposes_no_leader() {
    const WRITES: u32 = 10;
    let slow = Duration::from_secs(1);
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let term = leader.status().term;
    let follower = cluster.follower().await;

    for node in [&leader, &follower] {
        let log = cluster.directory(node.id()).join("log");
        set_disk_fault(&log, Some(DiskFault::Slow(slow)));
        // A proposal that waits for the slow disk cannot commit before that disk has finished another write.
        for _ in 0..WRITES {
            wait_until("a commit ahead of the slow disk", async || {
                let before = delayed_writes(&log);
                leader.propose(submit(300), test_deadline()).await.unwrap();
                delayed_writes(&log) == before
            })
            .await;
        }
        set_disk_fault(&log, None);
    }

    assert_eq!(leader.status().term, term);
    drop((leader, follower));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_data_of_another_node_is_rejected() {
    let cluster = one_node_with_jobs(1).await;
    let options = NodeOptions { id: 2, data_dir: cluster.directory(1), ..cluster.options(1) };
    let error = Node::open(options).await.err().expect("not its own");
    assert!(matches!(error, OpenError::Storage(StorageError::NodeIdMismatch { found: 1, wanted: 2, .. })), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_data_in_use_is_rejected() {
    let cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let error = cluster.open(1).await.err().expect("in use");
    assert!(matches!(error, OpenError::Storage(StorageError::Locked { .. })), "{error}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_log_with_an_entry_of_a_newer_format_is_rejected_and_kept() {
    let cluster = one_node_with_jobs(3).await;
    let change_last = |change: &dyn Fn(&mut Vec<u8>)| {
        let journal = Journal::open(&cluster.directory(1).join("log")).unwrap();
        let mut last = None;
        let read = journal.read(0, u64::MAX, &mut |index, entry| {
            last = Some((index, entry.to_vec()));
            true
        });
        read.unwrap();
        let (index, mut entry) = last.expect("the log has entries");
        change(&mut entry);
        let mut frame = Frame::default();
        frame.record(index, |bytes| bytes.extend_from_slice(&entry));
        journal.write(frame).unwrap();
        entry
    };

    let newer = change_last(&|value| value[0] += 1);
    let error = cluster.open(1).await.err().expect("the format is too new");
    assert!(matches!(error, OpenError::Storage(StorageError::NewerFormat { .. })), "{error}");
    assert!(error.to_string().contains("Run that version"), "{error}");
    assert_eq!(change_last(&|_| {}), newer, "the unreadable entry was modified");

    change_last(&|value| value[0] -= 1);
    cluster.open(1).await.expect("opens with a supported format").halt().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_stores_from_different_disks_is_rejected() {
    let first = one_node_with_jobs(1).await;
    let second = one_node_with_jobs(1).await;
    fs::remove_dir_all(first.directory(1).join("state")).unwrap();
    fs::rename(second.directory(1).join("state"), first.directory(1).join("state")).unwrap();
    let error = first.open(1).await.err().expect("not one disk");
    assert!(matches!(error, OpenError::Storage(StorageError::Mismatched { .. })), "{error}");
}
