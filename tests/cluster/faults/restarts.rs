//! What a node knows after a crash, before it has heard from a leader (docs/about/guarantees.md, P1).

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::PathBuf,
};

use crate::harness::{
    Call, Cluster, LATEST_RELEASE, LATEST_RELEASE_LEVEL, Node, Process, SETTLE, Session, eventually, released_program,
};

/// The log is written in blocks of this size. A record starts with `rqlg`, and the marker after it with `rqmk`.
const BLOCK: usize = 4096;

/// The end of a log that fits in one file.
struct LogTail {
    file: File,
    last_record: u64,
    marker: u64,
}

impl LogTail {
    fn of(node: &Node) -> Self {
        let path: PathBuf = node.data_dir().join("log/00000001.log");
        let bytes = fs::read(&path).expect("the log is readable");
        let last =
            |magic: &[u8]| bytes.chunks(BLOCK).rposition(|block| block.starts_with(magic)).expect("the block exists");
        let file = File::options().read(true).write(true).open(path).expect("the log is writable");
        Self { file, last_record: (last(b"rqlg") * BLOCK) as u64, marker: (last(b"rqmk") * BLOCK) as u64 }
    }

    fn read(&self, offset: u64, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset).expect("the log is readable");
        bytes
    }

    fn write(&self, offset: u64, bytes: &[u8]) {
        self.file.write_all_at(bytes, offset).expect("the log is writable");
    }

    fn flip_bit_in_last_record(&self) {
        let offset = self.last_record + 60;
        self.write(offset, &[self.read(offset, 1)[0] ^ 1]);
    }

    /// Leaves the beginning of another record in place of the marker, as a power failure during a write does.
    fn tear_next_record(&self) {
        const NUMBER: std::ops::Range<usize> = 24..32;
        let mut sector = self.read(self.last_record, 512);
        let number = u64::from_le_bytes(sector[NUMBER].try_into().expect("eight bytes"));
        sector[NUMBER].copy_from_slice(&(number + 1).to_le_bytes());
        self.write(self.marker, &sector);
    }
}

/// Kills one follower, submits a job that only the other two nodes acknowledge, and kills those too. Returns the job,
/// and the leader, the follower that has the job and the follower that lacks it.
fn submit_to_majority_and_crash(cluster: &Cluster) -> (u64, [&Node; 3]) {
    let leader = cluster.leader();
    let followers = cluster.followers();
    followers[1].kill();
    let session = Session::new(cluster, "q");
    let job = session.submit(&session.task(1));
    cluster.kill_all();
    (job, [leader, followers[0], followers[1]])
}

#[test]
fn backup_of_node_that_restarted_alone_has_every_committed_job() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "q");
    for _ in 0..5 {
        session.submit_each(&vec![session.task(1); 100]);
    }
    // A linearizable read waits until the node knows that the jobs are committed.
    cluster.nodes.iter().for_each(|node| drop(cluster.client_of(node).get("/v1/stats").ok()));
    cluster.kill_all();

    for node in &cluster.nodes {
        node.start();
        let last = Call::get("/v1/jobs/500").header("raftq-consistency", "local");
        eventually("the node responds", SETTLE, || cluster.client().once(&node.api, &last).ok()).ok();

        let file = cluster.directory().join(format!("backup{}", node.id));
        let file = file.to_str().expect("a path of these tests is UTF-8");
        let backup = ["--server", &node.api, "--local", "--json", "cluster", "backup", "--out", file];
        let (code, printed) = Process::output(&cluster, &backup);

        assert_eq!(code, Some(0), "{printed}");
        let summary: serde_json::Value = serde_json::from_str(&printed).expect("the output is JSON");
        assert_eq!(summary["live_jobs"], 500, "node {}: {printed}", node.id);
        node.kill();
    }
}

#[test]
fn start_with_damaged_last_record_fails_and_loses_no_acknowledged_write() {
    let cluster = Cluster::start();
    let (job, [leader, damaged, behind]) = submit_to_majority_and_crash(&cluster);

    LogTail::of(damaged).flip_bit_in_last_record();
    behind.start();
    damaged.start();

    assert_eq!(damaged.wait_exit(SETTLE).code(), Some(2), "{}", damaged.log());
    assert!(damaged.log().contains("`A file is corrupt`"), "{}", damaged.log());

    leader.start();
    let session = Session::new(&cluster, "q");
    assert_eq!(session.status(job), "queued");
    assert_eq!(session.submit(&session.task(1)), job + 1);
}

#[test]
fn start_with_torn_write_elects_a_leader_while_another_node_is_down() {
    let cluster = Cluster::start();
    let (job, [_, torn, behind]) = submit_to_majority_and_crash(&cluster);
    LogTail::of(torn).tear_next_record();
    behind.start();
    torn.start();
    assert_eq!(Session::new(&cluster, "q").status(job), "queued");
    assert!(torn.log().contains("skipping the last log record"), "{}", torn.log());
}

#[test]
fn rollback_after_kill_at_the_released_level_opens_the_log() {
    let Some(released) = released_program(LATEST_RELEASE) else { return };
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    let session = Session::new(&cluster, "q");
    for (job, program) in (1..).zip([Some(&released), None, Some(&released), None]) {
        node.set_program(program.map(PathBuf::as_path));
        node.start_with(&["--init-if-new", "--feature-level-max", &LATEST_RELEASE_LEVEL.to_string()]);
        cluster.settle();
        assert_eq!(session.submit(&session.task(1)), job);
        node.kill();
    }
    assert!(!node.log().contains("skipping the last log record"), "{}", node.log());
}
