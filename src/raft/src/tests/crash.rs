//! A process that dies at any of its writes loses nothing that it acknowledged (docs/about/guarantees.md, P1).
//!
//! The test runs itself as a child process that writes and aborts, and then opens the child's data directory.

use std::{
    io::{BufRead, BufReader, Write},
    path::Path,
    process::Stdio,
};

use super::{
    restores::{AT_ONCE, backup_of, sent_to},
    *,
};
use crate::storage::abort_at_write;

const DIRECTORY: &str = "RAFTQ_CRASH_DIRECTORY";
const ABORT_AT: &str = "RAFTQ_CRASH_AT";
const BACKUP: &str = "RAFTQ_CRASH_BACKUP";

fn options(directory: PathBuf, peer: String) -> NodeOptions {
    let founders = vec![InitialMember { id: 1, api: "api1".to_owned(), peer: peer.clone() }];
    // Small enough that snapshots, flushes and purges are among the writes.
    let raft = RaftOptions { snapshot_bytes: 8 << 10, log_keep_bytes: 1, ..RaftOptions::for_tests() };
    let api = "api1".to_owned();
    let exposure = Exposure::default();
    let clock = Clock::system();
    let tls = TlsPorts::default();
    let level_max = LevelLimit::default();
    let outputs = Arc::new(OutputStore::new(directory.join("output"), OutputLimits::default()));
    NodeOptions { id: 1, data_dir: directory, api, peer, founders, exposure, tls, raft, outputs, level_max, clock }
}

async fn start(directory: PathBuf) -> Node {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer = listener.local_addr().unwrap().to_string();
    let node = Node::open(options(directory, peer)).await.expect("opens whatever was interrupted");
    node.serve_peers(listener);
    if node.status().role == RaftRole::Pristine {
        node.bootstrap(InsecurePolicy::Reject).await.unwrap();
    }
    wait_until("the node is the leader", async || node.propose(tick(), test_deadline()).await.is_ok()).await;
    node
}

/// The child process: prints each acknowledged job until it aborts.
#[test]
fn crash_child() {
    let Some(directory) = std::env::var_os(DIRECTORY) else { return };
    let abort_at: u64 = std::env::var(ABORT_AT).expect("the parent sets it").parse().unwrap();
    abort_at_write(abort_at);

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let node = start(directory.into()).await;
        loop {
            let job = submitted_id(&node.propose(submit(2_000), test_deadline()).await.unwrap());
            let mut out = std::io::stdout().lock();
            writeln!(out, "acknowledged {job}").and_then(|()| out.flush()).expect("the parent reads");
        }
    });
}

/// The child process that restores a backup: prints the job that is acknowledged afterwards, until it aborts.
#[test]
fn restore_child() {
    let Some(backup) = std::env::var_os(BACKUP) else { return };
    let directory = std::env::var_os(DIRECTORY).expect("the parent sets it");
    let abort_at: u64 = std::env::var(ABORT_AT).expect("the parent sets it").parse().unwrap();
    abort_at_write(abort_at);

    let backup = std::fs::read(backup).unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        let node = start_restored(directory.into(), &backup).await;
        loop {
            let job = submitted_id(&node.propose(submit(2_000), test_deadline()).await.unwrap());
            let mut out = std::io::stdout().lock();
            writeln!(out, "acknowledged {job}").and_then(|()| out.flush()).expect("the parent reads");
        }
    });
}

/// Opens the node, and restores the backup if that has not happened yet.
async fn start_restored(directory: PathBuf, backup: &[u8]) -> Node {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer = listener.local_addr().unwrap().to_string();
    let node = Node::open(options(directory, peer)).await.expect("opens whatever was interrupted");
    node.serve_peers(listener);
    if node.status().role == RaftRole::Pristine {
        if node.core().restore_was_interrupted() {
            assert_eq!(
                node.bootstrap(InsecurePolicy::Reject).await,
                Err(MembershipError::RestoreInProgress),
                "an empty cluster in place of a restored one"
            );
        }
        let incoming = sent_to(&node, backup).await;
        node.restore(incoming, AT_ONCE).await.unwrap();
    }
    wait_until("the node is the leader", async || node.propose(tick(), test_deadline()).await.is_ok()).await;
    node
}

#[test]
fn crash_at_each_write_of_restore_is_atomic() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let old = TempDir::new().unwrap();
    let (backup, job) = runtime.block_on(async {
        let node = start(old.path().to_path_buf()).await;
        let job = submitted_id(&node.propose(submit(2_000), test_deadline()).await.unwrap());
        let backup = backup_of(&node).await;
        node.halt().await;
        (backup, job)
    });
    let file = old.path().join("backup");
    std::fs::write(&file, &backup).unwrap();

    let mut last = BTreeSet::new();
    for abort_at in (1..30).chain([40]) {
        let directory = TempDir::new().unwrap();
        let acknowledged = run_child("restore_child", directory.path(), abort_at, &file);
        runtime.block_on(async {
            let node = start_restored(directory.path().to_path_buf(), &backup).await;
            let view = node.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
            let jobs = view.with_state(|guard| live_jobs(guard.rows()));
            assert!(jobs.contains(&job), "aborted at write {abort_at}: {job} was in the backup");
            assert!(acknowledged.is_subset(&jobs), "aborted at write {abort_at}: {acknowledged:?} {jobs:?}");

            let next = submitted_id(&node.propose(submit(10), test_deadline()).await.unwrap());
            assert!(
                next.0 > job.0 + 1_000_000_000,
                "aborted at write {abort_at}: id {next} may have been given before"
            );
            drop(view);
            node.halt().await;
        });
        last = acknowledged;
    }
    assert!(!last.is_empty(), "the last crash happens after the restore");
}

fn run_child(child: &str, directory: &Path, abort_at: u64, backup: &Path) -> BTreeSet<JobId> {
    let mut child = super::rerun_test(module_path!(), child)
        .env(DIRECTORY, directory)
        .env(ABORT_AT, abort_at.to_string())
        .env(BACKUP, backup)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let acknowledged =
        lines.map_while(Result::ok).filter_map(|line| line.strip_prefix("acknowledged ")?.parse().ok().map(JobId));
    let acknowledged = acknowledged.collect();
    let status = child.wait().unwrap();
    assert!(!status.success(), "it was to abort");
    acknowledged
}

#[test]
fn crash_at_each_write_loses_nothing_acknowledged() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    for abort_at in (1..16).chain((16..70).step_by(6)) {
        let directory = TempDir::new().unwrap();
        let acknowledged = run_child("crash_child", directory.path(), abort_at, Path::new(""));

        runtime.block_on(async {
            let node = start(directory.path().to_path_buf()).await;
            let view = node.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
            let jobs = view.with_state(|guard| live_jobs(guard.rows()));
            let missing: Vec<_> = acknowledged.difference(&jobs).collect();
            assert!(missing.is_empty(), "aborted at write {abort_at}: {missing:?} were acknowledged and are gone");
            assert!(jobs.len() <= acknowledged.len() + 1, "aborted at write {abort_at}: one was on its way");
            drop(view);
            node.halt().await;
        });
    }
}
