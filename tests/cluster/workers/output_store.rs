//! The output store under stress: full disks, corrupt files, lost copies and stopping nodes.

use std::{fs, os::unix::fs::FileExt, time::Duration};

use nix::sys::statvfs::statvfs;
use serde_json::json;

use crate::harness::{
    Call, Cluster, Fault, Node, Process, Session, eventually,
    metrics::metric,
    output::{assert_same_text, output_directory, seq_output, stored_bytes, wait_for_output_copy},
};

const SOON: Duration = Duration::from_secs(60);
const LINES: u32 = 200_000;

fn run_verbose_job(cluster: &Cluster) -> String {
    assert_eq!(Process::output(cluster, &["submit", "--wait", "--shell", &format!("seq {LINES}")]).0, Some(0));
    seq_output(LINES)
}

/// The number of `nodes` that store all `length` bytes of the first job.
fn copies<'a>(nodes: impl IntoIterator<Item = &'a Node>, length: usize) -> usize {
    nodes.into_iter().filter(|node| stored_bytes(node, 1) == length as u64).count()
}

/// Less free space than output needs, and more than the queue needs.
fn little_space(cluster: &Cluster) -> Fault {
    let disk = statvfs(cluster.directory()).expect("the directory exists");
    Fault::LowSpace((1_u64 << 30).min(disk.blocks() * disk.fragment_size() / 4) / 3 * 2)
}

#[test]
fn running_stream_on_a_disk_that_fills_up_stops_growing() {
    let cluster = Cluster::with_faults();
    let session = Session::new(&cluster, "default");
    let line = "seq 5000; until test -e go; do sleep 0.05; done; seq 2000000";
    let id = session.submit(&json!({ "shell": line, "cwd": cluster.directory() }));
    let leader = cluster.leader();
    let length = seq_output(5000).len() as u64;
    eventually("the first lines are stored", SOON, || (stored_bytes(leader, 1) == length).then_some(()));

    leader.fail(little_space(&cluster));
    fs::write(cluster.directory().join("go"), "").unwrap();
    session.wait_status(id, "success");

    let lost = Some(seq_output(2_000_000).len() as u64);
    eventually("the rest is dropped", SOON, || {
        (metric(&cluster, leader, "raftq_output_lost_bytes_total") == lost).then_some(())
    });
}

#[test]
fn idle_node_with_little_space_evicts_output_and_accepts_jobs() {
    let cluster = Cluster::with_faults();
    run_verbose_job(&cluster);
    wait_for_output_copy(&cluster);
    cluster.nodes.iter().for_each(|node| node.fail(little_space(&cluster)));
    let is_evicted = |node: &Node| !node.data_dir().join("output/0").exists();
    eventually("the output is evicted", SOON, || cluster.nodes.iter().all(is_evicted).then_some(()));
    assert_eq!(Process::output(&cluster, &["submit", "--wait", "true"]).0, Some(0));
}

#[test]
fn corrupt_file_is_never_served_and_is_repaired() {
    let cluster = Cluster::start();
    let expected = run_verbose_job(&cluster);
    wait_for_output_copy(&cluster);

    let path = fs::read_dir(output_directory(cluster.leader())).unwrap().flatten().next().unwrap().path();
    for node in &cluster.nodes {
        let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(b"X", 500_001).unwrap();
        let range = Call::get("/v1/jobs/1/output/stdout").header("range", "bytes=500000-500009");
        assert_eq!(cluster.client_of(node).call(range).text, expected[500_000..500_010]);
        assert_same_text(&Process::output(&cluster, &["logs", "1", "--server", &node.api]).1, &expected, "logs");
        let is_repaired = || fs::read(&path).is_ok_and(|bytes| bytes == expected.as_bytes());
        eventually("the file is repaired", SOON, || is_repaired().then_some(()));
    }
}

#[test]
fn deleted_second_copy_is_recreated() {
    let cluster = Cluster::start();
    let expected = run_verbose_job(&cluster);
    fs::remove_dir_all(wait_for_output_copy(&cluster).data_dir().join("output")).unwrap();
    eventually("there are two copies", SOON, || (copies(&cluster.nodes, expected.len()) >= 2).then_some(()));
}

#[test]
fn graceful_stop_copies_output_that_finishes_during_it() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "default");
    let leader = cluster.leader();
    let line = format!(
        "touch started; until grep -q 'stopping gracefully' {}; do sleep 0.05; done; seq {LINES}",
        leader.log_path().display()
    );
    session.submit(&json!({ "shell": line, "cwd": cluster.directory() }));
    eventually("the command starts", SOON, || cluster.directory().join("started").exists().then_some(()));

    assert!(leader.terminate(SOON).success());

    // The remaining members can already have replaced the copy on the stopped node.
    let running = cluster.nodes.iter().filter(|node| node.is_running());
    assert!(copies(running, seq_output(LINES).len()) >= 1);
}

#[test]
fn new_member_receives_the_output_of_a_sole_node() {
    let mut cluster = Cluster::of_one();
    let expected = run_verbose_job(&cluster);
    let unreplicated = |cluster: &Cluster| metric(cluster, cluster.node(1), "raftq_output_unreplicated");
    eventually("the gauge counts it", SOON, || (unreplicated(&cluster) == Some(1)).then_some(()));

    cluster.configure_new_node(2).start_with(&[]);
    let new = cluster.node(2);
    let add = ["cluster", "add", "2", "--api", &new.api, "--peer", &new.peer, "--server", &cluster.node(1).api];
    eventually("the node is added", SOON, || (Process::stderr(&cluster, &add).0 == Some(0)).then_some(()));

    eventually("the gauge falls", SOON, || (unreplicated(&cluster) == Some(0)).then_some(()));
    assert_eq!(copies(&cluster.nodes, expected.len()), 2);
}

#[test]
fn usage_after_restart_and_deletion_is_accurate() {
    let cluster = Cluster::of_one();
    let node = cluster.node(1);
    let length = run_verbose_job(&cluster).len() as u64;
    eventually("the output is stored", SOON, || (stored_bytes(node, 1) == length).then_some(()));

    node.kill();
    node.start();
    cluster.wait_ready(node);
    let usage = || metric(&cluster, node, "raftq_output_bytes");
    eventually("the files are counted", SOON, || (usage() > Some(0)).then_some(()));

    assert_eq!(Process::output(&cluster, &["delete", "1"]).0, Some(0));
    let is_empty = || usage() == Some(0) && !node.data_dir().join("output/0").exists();
    eventually("nothing remains", SOON, || is_empty().then_some(()));
}

#[test]
fn job_with_many_retries_retains_the_files_of_ten_attempts() {
    let cluster = Cluster::of_one();
    let spec = json!({ "shell": "seq 5000; exit 1", "retries": 24, "backoff": { "base_ms": 1, "cap_ms": 1 } });
    let id = Session::new(&cluster, "default").submit(&spec).to_string();
    Process::output(&cluster, &["wait", &id]);
    let count = || fs::read_dir(output_directory(cluster.node(1))).map_or(0, Iterator::count);
    eventually("ten files remain", SOON, || (count() == 10).then_some(()));
    assert_same_text(
        &Process::output(&cluster, &["logs", &id, "--attempt", "16"]).1,
        &seq_output(5000),
        "the oldest attempt",
    );
}
