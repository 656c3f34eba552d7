//! Tests with corrupt state store files. A restart cannot repair these files, so the node must exit with the code for a
//! permanent error.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::Duration,
};

use serde_json::json;

use crate::harness::{Call, Cluster, Process, Session, eventually, raftq_ok};

const SOON: Duration = Duration::from_secs(20);
/// Lengths of a truncated MANIFEST, which RocksDB accepts as complete. With the shorter file RocksDB finds no rows, and
/// with the longer file it misses the rows from the backup.
const MANIFEST_BYTES: [u64; 2] = [1_000, 400];

/// Returns a single-node cluster that was restored from a backup. Its log starts at the backup's last index.
fn restored() -> Cluster {
    let old = Cluster::of_one();
    let session = Session::new(&old, "q");
    session.submit_each(&vec![session.task(1); 3]);
    let file = old.directory().join("queue.raftq");
    let file = file.to_str().expect("the path is UTF-8");
    raftq_ok(&old, &["cluster", "backup", "--out", file]);

    let new = Cluster::builder().nodes(1).configure();
    let node = new.node(1);
    node.start_with(&[]);
    eventually("it can be reached", SOON, || new.client_of(node).once(&node.api, &Call::get("/healthz")).ok());
    raftq_ok(&new, &["cluster", "restore", file]);
    new.settle();
    new
}

fn files(directory: &Path, beginning_or_end: &str) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(directory)
        .expect("the file exists")
        .map(|entry| entry.expect("the directory entry is readable").path());
    let is_meant =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().contains(beginning_or_end));
    paths.filter(is_meant).collect()
}

#[test]
fn start_with_corrupt_state_fails_permanently_and_deletes_no_file() {
    let cluster = restored();
    let node = cluster.node(1);
    assert!(node.terminate(SOON).success());

    let state = node.data_dir().join("state/00000002");
    let manifest = files(&state, "MANIFEST").pop_last().expect("a manifest exists");
    let tables = files(&state, ".sst");
    let whole: Vec<_> = tables.iter().chain([&manifest]).map(|path| (path, fs::read(path).unwrap())).collect();

    let assert_start_fails = |expected_parts: &[&str]| {
        node.start_with(&[]);
        assert_eq!(node.wait_exit(SOON).code(), Some(2), "{}", node.log());
        let log = node.log();
        let last = log.lines().last().expect("it says why");
        for part in expected_parts.iter().chain(&["nothing was deleted", "`A file is corrupt`"]) {
            assert!(last.contains(part), "{part}: {last}");
        }
    };

    for bytes in MANIFEST_BYTES {
        let file = fs::File::options().write(true).open(&manifest).unwrap();
        file.set_len(bytes).unwrap();
        assert_start_fails(&[manifest.to_str().unwrap(), "it is truncated"]);
        assert_eq!(files(&state, ".sst"), tables, "RocksDB has deleted what the MANIFEST no longer names");
    }

    whole.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    for (path, mut bytes) in whole.iter().filter(|(path, _)| **path != manifest).cloned() {
        // Corrupt the first rows. The store still opens, because RocksDB reads them lazily.
        bytes[10] ^= 0x55;
        fs::write(path, bytes).unwrap();
    }
    assert_start_fails(&[".sst"]);
}

#[test]
fn delete_data_of_running_followers_stops_them() {
    let cluster = Cluster::start();
    let followers = cluster.followers();

    fs::rename(followers[0].data_dir(), cluster.directory().join("moved")).unwrap();
    fs::remove_dir_all(followers[1].data_dir().join("log")).unwrap();

    for node in followers {
        assert_eq!(node.wait_exit(SOON).code(), Some(2), "{}", node.log());
        let log = node.log();
        let last = log.lines().last().expect("it says why");
        assert!(last.contains("was deleted or moved while the node was running"), "{last}");
        assert!(last.contains(node.data_dir().to_str().unwrap()), "{last}");
    }
}

#[test]
fn backup_from_corrupt_node_stops_it_and_uses_the_next_node() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    session.submit_each(&vec![session.task(1); 100]);
    let node = cluster.node(1);
    let client = cluster.client_of(node);
    // The read waits until this node has applied the jobs, so that the flush includes them.
    client.get("/v1/stats").ok();
    client.post("/v1/cluster/snapshot", &json!({})).ok();
    for path in files(&node.data_dir().join("state/00000001"), ".sst") {
        // A compaction may have removed the file.
        let Ok(file) = fs::File::options().write(true).open(path) else { continue };
        file.write_all_at(b"corrupt", 10).unwrap();
    }

    let backup = cluster.directory().join("queue.raftq");
    let (code, stderr) = Process::stderr(&cluster, &["cluster", "backup", "--out", backup.to_str().unwrap()]);
    assert_eq!(code, Some(0), "{stderr}");
    assert_eq!(node.wait_exit(SOON).code(), Some(2), "{}", node.log());
    assert!(node.log().contains("`A file is corrupt`"), "{}", node.log());
}
