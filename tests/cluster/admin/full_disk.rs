//! Follows the runbook for a full disk, on real file systems that the store itself has filled.

use std::{collections::VecDeque, path::Path, process::Command, time::Duration};

use serde_json::json;

use crate::harness::{
    BINARY, Cluster, LATEST_RELEASE, SETTLE, SmallDisk, eventually, raftq, raftq_ok, released_program,
    response_table_bytes, skip_outside_scripts, table_bytes, within,
};

const MB: u64 = 1 << 20;
const REQUEST_BYTES: u64 = 2 * MB;
/// Jobs are deleted by queue, and a disk holds about this many queues.
const QUEUES_PER_DISK: u64 = 12;
/// A disk counts as filled once a snapshot and a pause of this length no longer make room.
const RECOVERY: Duration = Duration::from_secs(2);
const COMPACTION: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
struct Layout {
    nodes: u64,
    disk_bytes: u64,
    other_file_bytes: u64,
    job_bytes: u64,
}

const SMALLEST: Layout = Layout { nodes: 1, disk_bytes: 900 * MB, other_file_bytes: 0, job_bytes: 200_000 };
const STANDARD: Layout = Layout { nodes: 1, disk_bytes: 4_200 * MB, other_file_bytes: 2_400 * MB, job_bytes: 20_000 };

struct Site {
    cluster: Cluster,
    disks: Vec<SmallDisk>,
    layout: Layout,
    /// The name and the number of jobs of each queue, oldest first.
    queues: VecDeque<(String, u64)>,
    queues_created: u64,
}

impl Site {
    fn start(layout: Layout, program: &Path) -> Self {
        let cluster = Cluster::builder().nodes(layout.nodes).configure();
        let disks: Vec<_> = cluster.nodes.iter().map(|node| SmallDisk::attach(node, program)).collect();
        disks.iter().for_each(|disk| disk.set_free(layout.disk_bytes));
        cluster.start_all();
        cluster.settle();

        for disk in disks.iter().filter(|_| layout.other_file_bytes > 0) {
            let mut allocate = Command::new("fallocate");
            allocate.arg(format!("--length={}", layout.other_file_bytes)).arg(disk.path().join("other"));
            assert!(allocate.status().expect("fallocate can be started").success());
        }
        Self { cluster, disks, layout, queues: VecDeque::new(), queues_created: 0 }
    }

    /// Adds finished jobs until the cluster keeps rejecting them.
    fn fill(&mut self) {
        loop {
            while self.add_queue() {}
            raftq_ok(&self.cluster, &["cluster", "snapshot"]);
            if within(RECOVERY, || self.has_space().then_some(())).is_none() {
                return;
            }
        }
    }

    /// Returns whether all jobs were accepted.
    fn add_queue(&mut self) -> bool {
        self.queues_created += 1;
        let queue = format!("q{}", self.queues_created);
        let Layout { disk_bytes, other_file_bytes, job_bytes, .. } = self.layout;
        let job = json!({"queue": queue, "kind": "task", "body": "x".repeat(job_bytes as usize)});
        let request = json!({"jobs": vec![job; (REQUEST_BYTES / job_bytes) as usize]});

        let client = self.cluster.client();
        let requests = (disk_bytes - other_file_bytes) / QUEUES_PER_DISK / REQUEST_BYTES;
        let responses = (0..requests).map(|_| client.post("/v1/jobs", &request));
        let mut accepted = 0;
        for response in responses.take_while(|response| response.status != 507) {
            response.ok();
            accepted += 1;
        }
        self.assert_no_node_exited();

        if accepted > 0 {
            raftq_ok(&self.cluster, &["cancel", "--queue", &queue, "--yes"]);
            self.queues.push_back((queue, accepted * (REQUEST_BYTES / job_bytes)));
        }
        accepted == requests
    }

    /// Deletes the oldest queues until at most `jobs` remain.
    fn delete_down_to(&mut self, jobs: u64) {
        while self.jobs() > jobs {
            let (queue, _) = self.queues.pop_front().expect("there are jobs");
            raftq_ok(&self.cluster, &["delete", "--queue", &queue, "--yes"]);
        }
    }

    fn jobs(&self) -> u64 {
        self.queues.iter().map(|(_, jobs)| jobs).sum()
    }

    fn has_space(&self) -> bool {
        self.cluster.status(self.cluster.leader())["space"] == "plenty"
    }

    /// Whether every store is about as large as its jobs. A node tolerates some garbage while it has room.
    fn is_compact(&self) -> bool {
        self.assert_no_node_exited();
        let allowed_bytes = self.jobs() * self.layout.job_bytes * 5 / 4 + 4 * MB;

        // The responses to the test's requests are live data until their idempotency keys expire, even without the jobs.
        let mut states = self.disks.iter().map(|disk| disk.path().join("state"));
        states
            .all(|state| response_table_bytes(&state).is_some_and(|bytes| table_bytes(&state) < allowed_bytes + bytes))
    }

    #[track_caller]
    fn await_freed_space(&self) {
        eventually("the space is free", COMPACTION, || (self.is_compact() && self.has_space()).then_some(()));
    }

    #[track_caller]
    fn assert_no_node_exited(&self) {
        for node in &self.cluster.nodes {
            assert_eq!(node.exited(), None, "{}", node.log());
        }
    }

    fn warnings(&self) -> String {
        raftq(&self.cluster, &["cluster", "status"]).stderr
    }

    /// Checks that no job is lost, and that the nodes can stop.
    fn finish(self) {
        assert_eq!(self.cluster.client().list("status=canceled&fields=id").len() as u64, self.jobs());
        self.assert_no_node_exited();
        self.cluster.followers().iter().for_each(|node| node.kill());
        for node in self.cluster.nodes.iter().filter(|node| node.is_running()) {
            assert_eq!(node.terminate(SETTLE).code(), Some(0), "{}", node.log());
        }
    }
}

fn follow_runbook_three_times(layout: Layout) -> Site {
    let mut site = Site::start(layout, BINARY.as_ref());
    for _ in 0..3 {
        site.fill();
        let filled_bytes = site.jobs() * layout.job_bytes;
        assert!(filled_bytes > (layout.disk_bytes - layout.other_file_bytes) / 3, "only {filled_bytes} bytes of jobs");

        site.delete_down_to(site.jobs() * 2 / 3);
        raftq_ok(&site.cluster, &["cluster", "snapshot"]);
        site.await_freed_space();
    }
    site
}

#[test]
fn start_on_tiny_disk_warns() {
    if !SmallDisk::is_supported() {
        return;
    }
    let site = Site::start(Layout { disk_bytes: 300 * MB, ..SMALLEST }, BINARY.as_ref());

    assert!(site.warnings().contains("use a disk of at least 1 GB"), "{}", site.warnings());
}

#[test]
fn runbook_on_small_disk_frees_space() {
    if !SmallDisk::is_supported() {
        return;
    }
    follow_runbook_three_times(Layout { other_file_bytes: 650 * MB, ..SMALLEST }).finish();
}

#[test]
fn runbook_on_smallest_supported_disks_frees_space() {
    if skip_outside_scripts() || !SmallDisk::is_supported() {
        return;
    }
    let site = follow_runbook_three_times(Layout { nodes: 3, ..SMALLEST });

    assert!(!site.warnings().contains("use a disk"), "{}", site.warnings());
    site.finish();
}

#[test]
fn runbook_on_standard_disk_frees_space() {
    if skip_outside_scripts() || !SmallDisk::is_supported() {
        return;
    }
    let mut site = follow_runbook_three_times(STANDARD);

    // No request tells a restarted node about the garbage.
    site.fill();
    site.delete_down_to(0);
    site.cluster.kill_all();
    site.cluster.start_all();
    site.cluster.settle();
    site.await_freed_space();
    site.finish();
}

#[test]
fn upgrade_on_full_disk_frees_space_or_says_how_much_it_needs() {
    if skip_outside_scripts() {
        return;
    }
    let Some(release) = released_program(LATEST_RELEASE).filter(|_| SmallDisk::is_supported()) else { return };
    let mut site = Site::start(STANDARD, &release);
    site.fill();
    site.delete_down_to(site.jobs() * 3 / 4);
    site.cluster.kill_all();

    let node = site.cluster.node(1);
    let disk = &site.disks[0];
    disk.set_free(150 * MB);
    disk.run(node, BINARY.as_ref());
    node.start();
    site.cluster.settle();

    // The figure changes while the node flushes and purges its log, so this grants whatever it currently asks for.
    eventually("the space is free", COMPACTION, || {
        let warnings = site.warnings();
        let missing = warnings.split_once("node 1 needs ").and_then(|(_, rest)| rest.split_once(" MB more"));
        if let Some((megabytes, _)) = missing {
            disk.set_free(disk.free_bytes() + megabytes.parse::<u64>().unwrap() * MB);
            within(RECOVERY, || site.is_compact().then_some(()));
        }
        site.is_compact().then_some(())
    });
    site.finish();
}
