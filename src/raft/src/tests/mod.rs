//! Runs several nodes in one process, over real sockets and disks.

mod addresses;
mod apply;
mod clocks;
mod clones;
mod cluster;
mod commits;
mod crash;
mod determinism;
mod disk;
mod every_row;
mod faults;
mod features;
mod handover;
mod large;
mod members;
mod nemesis;
mod old_levels;
mod output_evacuation;
mod permits;
mod pins;
mod recoveries;
mod restores;
mod snapshots;
mod suite;
mod tokens;
mod tombstones;

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use raftq_common::{clock::Clock, tls::TlsPorts};
use raftq_core::rows::live;
use raftq_output::{OutputLimits, OutputStore};
use raftq_types::{
    applied::CommandResponse,
    command::{Command, CommandRequest},
    ids::JobId,
    job::{Json, OpSpec, Payload, Spec},
};
use tempfile::TempDir;
use tokio::{net::TcpListener, time::Instant};

use self::addresses::new_listener;
use super::{
    state::{replica, rows},
    *,
};

/// Returns a command that runs one test of this binary in a child process. `module` is the test's `module_path!()`.
///
/// A filter that matches no test would exit successfully, so this function first checks that the test exists.
fn rerun_test(module: &str, test: &str) -> std::process::Command {
    let (_crate, module) = module.split_once("::").expect("the test is in a module");
    let name = format!("{module}::{test}");
    let command = || {
        let mut command = std::process::Command::new(std::env::current_exe().expect("the test binary"));
        command.args(["--exact", &name, "--nocapture"]);
        command
    };
    let listed = command().arg("--list").output().expect("the test binary starts");
    assert!(listed.stdout.starts_with(format!("{name}: test").as_bytes()), "there is no test {name}");
    command()
}

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn test_deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

fn request(command: Command) -> CommandRequest {
    CommandRequest { principal: Arc::from("test"), key: None, command }
}

fn tick() -> CommandRequest {
    request(Command::Tick { hold_wall: false })
}

/// Submits one job with a comment of `bytes`.
fn submit(bytes: usize) -> CommandRequest {
    let op = OpSpec::new("sleep", Payload::Args(Json("{\"seconds\":1}".into())));
    let spec = Spec { comment: Some("c".repeat(bytes).into()), ..Spec::of_ops(vec![op]) };
    request(Command::Submit { jobs: vec![Ok(Arc::new(spec))], atomic: false })
}

/// The id of the one job that was submitted.
fn submitted_id(committed: &CommittedResponse) -> JobId {
    match &committed.answer {
        CommandResponse::Submitted(jobs) => jobs[0].as_ref().unwrap().id,
        other => panic!("no submission: {other:?}"),
    }
}

fn live_jobs(rows: &PinnedRows) -> BTreeSet<JobId> {
    let mut jobs = BTreeSet::new();
    live::load(rows, |job| _ = jobs.insert(job.id));
    jobs
}

/// Polls until `check` returns true.
pub(crate) async fn wait_until(condition: &str, mut check: impl AsyncFnMut() -> bool) {
    let deadline = test_deadline();
    while !check().await {
        assert!(Instant::now() < deadline, "{condition} did not come about");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Nodes, their directories and their ports.
struct TestCluster {
    directory: TempDir,
    founders: Vec<InitialMember>,
    nodes: Vec<Option<Node>>,
    raft: RaftOptions,
    /// The feature level pin for nodes that are started from now on.
    level_max: LevelLimit,
    /// The wall clock offset for nodes that are opened from now on.
    wall_offset_ms: i64,
}

impl TestCluster {
    /// Starts `size` initial members and bootstraps their cluster.
    async fn bootstrapped(size: u64, raft: RaftOptions) -> Self {
        let cluster = Self::started(size, raft).await;
        cluster.node(1).bootstrap(InsecurePolicy::Reject).await.unwrap();
        cluster.leader().await;
        cluster
    }

    async fn started(size: u64, raft: RaftOptions) -> Self {
        let directory = TempDir::new().unwrap();
        let level_max = LevelLimit::default();
        let founders = Vec::new();
        let nodes = Vec::new();
        let mut cluster = Self { directory, founders, nodes, raft, level_max, wall_offset_ms: 0 };
        let mut listeners = Vec::new();
        for id in 1..=size {
            let (listener, peer) = new_listener().await;
            cluster.founders.push(InitialMember { id, api: format!("api{id}"), peer });
            listeners.push(listener);
        }
        for (id, listener) in (1..=size).zip(listeners) {
            let node = cluster.open(id).await.unwrap();
            node.serve_peers(listener);
            cluster.nodes.push(Some(node));
        }
        cluster
    }

    /// Starts a node that is not an initial member, on a new port.
    async fn join(&mut self, id: u64) -> Node {
        let (listener, peer) = new_listener().await;
        let options = NodeOptions { peer, founders: Vec::new(), ..self.options(id) };
        let node = Node::open(options).await.unwrap();
        node.serve_peers(listener);
        self.nodes.push(Some(node.clone()));
        node
    }

    fn directory(&self, id: u64) -> PathBuf {
        self.directory.path().join(format!("node{id}"))
    }

    fn options(&self, id: u64) -> NodeOptions {
        NodeOptions {
            id,
            data_dir: self.directory(id),
            api: format!("api{id}"),
            peer: self.founders.get(id as usize - 1).map_or_default(|founder| founder.peer.clone()),
            founders: self.founders.clone(),
            exposure: Exposure::default(),
            tls: TlsPorts::default(),
            raft: self.raft.clone(),
            outputs: Arc::new(OutputStore::new(self.directory(id).join("output"), OutputLimits::default())),
            level_max: self.level_max.clone(),
            clock: Clock::with_skew(self.wall_offset_ms),
        }
    }

    async fn open(&self, id: u64) -> Result<Node, OpenError> {
        Node::open(self.options(id)).await
    }

    fn node(&self, id: u64) -> &Node {
        self.running().find(|node| node.id() == id).unwrap()
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().flatten()
    }

    /// Stops a node without a leadership transfer, so that its peers must detect the failure.
    async fn halt(&mut self, id: u64) {
        let slot = self.nodes.iter_mut().find(|slot| slot.as_ref().is_some_and(|node| node.id() == id)).unwrap();
        let node = slot.take().expect("checked above");
        node.halt().await;
    }

    async fn restart(&mut self, id: u64) {
        let peer = self.options(id).peer;
        let listener = TcpListener::bind(&peer).await.expect("the port is free again");
        let node = self.open(id).await.expect("opens again");
        node.serve_peers(listener);
        self.nodes.push(Some(node));
    }

    /// Waits for a leader that can commit, and returns it.
    async fn leader(&self) -> Node {
        let deadline = test_deadline();
        loop {
            for node in self.running() {
                if node.status().role == RaftRole::Leader
                    && node.propose(tick(), Instant::now() + Duration::from_secs(1)).await.is_ok()
                {
                    return node.clone();
                }
            }
            assert!(Instant::now() < deadline, "there is no leader");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Transfers leadership to node `id`.
    async fn transfer_leadership_to(&self, id: u64) -> Node {
        wait_until("the target node is the leader", async || {
            drop(self.leader().await.transfer_leadership(Some(id), Instant::now() + Duration::from_secs(2)).await);
            self.leader().await.id() == id
        })
        .await;
        self.node(id).clone()
    }

    /// Returns a follower that knows the leader, and can therefore forward requests.
    async fn follower(&self) -> Node {
        let leader = self.leader().await.id();
        let follower = self.running().find(|node| node.id() != leader).expect("there are several").clone();
        wait_until("the follower knows a leader", async || follower.status().leader.is_some()).await;
        follower
    }

    /// Waits until all running nodes have the same index and the same hash.
    async fn wait_for_convergence(&self) {
        wait_until("agreement on the state", async || {
            let hashes: BTreeSet<_> = self.running().map(|node| node.status().hash).collect();
            hashes.len() == 1
        })
        .await;
    }

    async fn shutdown(mut self) {
        for node in self.nodes.iter_mut().filter_map(Option::take) {
            node.halt().await;
        }
    }
}

/// Every row of a state store, except the disk's own identity.
fn all_rows(pinned: &crate::storage::StoreSnapshot) -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    for family in rows::FAMILIES {
        let walked = pinned.scan(*family, &[], &[], &mut |key, value| {
            if family.name != "meta" || key == replica::APPLIED_KEY {
                rows.push((family.name, key.to_vec(), value.to_vec()));
            }
            true
        });
        walked.unwrap();
    }
    rows
}

impl Node {
    fn local_rows(&self) -> Vec<(&'static str, Vec<u8>, Vec<u8>)> {
        all_rows(self.core().replica.read().rows().pinned())
    }

    fn log_bytes(&self) -> u64 {
        self.core().log.bytes()
    }

    fn peer_address(&self) -> String {
        self.core().options.peer.clone()
    }

    fn own_disk(&self) -> crate::storage::DiskId {
        self.core().identity().disk
    }

    fn inner_clocks(&self) -> raftq_types::command::EntryClocks {
        self.core().replica.current().applied.clocks
    }
}
