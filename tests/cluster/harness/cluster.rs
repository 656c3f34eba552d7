//! A cluster of node processes in a temporary directory.

use std::{fmt::Write, fs, path::Path, time::Duration};

use raftq_types::feature_level::FeatureLevel;
use serde_json::Value;
use tempfile::TempDir;

use super::{
    client::{Call, Client},
    node::Node,
    slots::reserve_slot,
    wait::eventually,
    wires::Wires,
};

/// The deadline for a cluster to become ready, even on an overloaded machine. A healthy cluster needs about a second.
pub const SETTLE: Duration = Duration::from_secs(30);
/// How many lines of each log are printed when a test fails.
const LOG_LINES_SHOWN: usize = 40;
/// The maximum number of starts. A start is retried only if another program took a port before a node could bind the
/// port.
const START_ATTEMPTS: u32 = 3;

/// Cluster options. The defaults are raftq's defaults with the `test` timer profile.
#[derive(Clone)]
pub struct Builder {
    nodes: u64,
    pool_size: u32,
    pool_queues: Vec<&'static str>,
    wired: bool,
    host: Option<&'static str>,
    runtime_threads: Option<u32>,
}

impl Default for Builder {
    fn default() -> Self {
        Self { nodes: 3, pool_size: 2, pool_queues: vec!["default"], wired: false, host: None, runtime_threads: None }
    }
}

impl Builder {
    pub fn nodes(self, nodes: u64) -> Self {
        Self { nodes, ..self }
    }

    pub fn pool_size(self, pool_size: u32) -> Self {
        Self { pool_size, ..self }
    }

    /// Sets the number of runtime threads per node. On two cores, the default is one thread.
    pub fn runtime_threads(self, threads: u32) -> Self {
        Self { runtime_threads: Some(threads), ..self }
    }

    /// Routes peer traffic through proxies, so that a test can partition the cluster.
    pub fn wired(self) -> Self {
        Self { wired: true, ..self }
    }

    /// Uses `host` and fixed ports. Stored clusters require both, because their data contains the member addresses.
    pub fn on_host(self, host: &'static str) -> Self {
        Self { host: Some(host), ..self }
    }

    /// Starts the cluster and waits until every node is ready and has the newest feature level.
    pub fn start(self) -> Cluster {
        let cluster = self.start_on_free_ports();
        // A new cluster is ready before it raises its level, and it cannot raise its level while a member is down.
        for node in &cluster.nodes {
            eventually(&format!("node {} has the newest feature level", node.id), SETTLE, || {
                status(node).filter(|view| view["feature_level"] == FeatureLevel::NEWEST.0)
            });
        }
        cluster
    }

    fn start_on_free_ports(&self) -> Cluster {
        for _ in 1..START_ATTEMPTS {
            let cluster = self.configure();
            cluster.start_all();
            if cluster.settles_unless_a_port_was_taken() {
                return cluster;
            }
        }
        let cluster = self.configure();
        cluster.start_all();
        cluster.settle();
        cluster
    }

    /// Writes the configurations without starting the nodes.
    pub fn configure(&self) -> Cluster {
        reserve_slot();

        let directory = tempfile::Builder::new().prefix("raftq-").tempdir().expect("a directory can be created");
        let node = |id| match self.host {
            Some(host) => {
                Node::at(id, format!("{host}:{}", 7400 + id), format!("{host}:{}", 7500 + id), directory.path())
            }
            None => Node::new(id, directory.path()),
        };
        let mut nodes: Vec<Node> = (1..=self.nodes).map(node).collect();
        nodes.iter_mut().for_each(|node| node.runtime_threads = self.runtime_threads);
        let wires = Wires::default();
        if self.wired {
            nodes.iter_mut().for_each(|node| node.wire(&wires));
        }
        for node in &nodes {
            fs::write(node.config_path(), self.config(node, &nodes)).expect("a file can be written");
        }
        Cluster { nodes, wires, builder: self.clone(), directory: Some(directory) }
    }

    fn config(&self, own: &Node, founders: &[Node]) -> String {
        let mut text = format!("id = {}\ndata_dir = \"{}\"\n", own.id, own.data_dir().display());
        write!(text, "api = \"{}\"\npeer = \"{}\"\n", own.api, own.peer).expect("a string can be written to");
        write!(text, "advertise_peer = \"{}\"\n\n", own.advertised_peer()).expect("a string can be written to");
        for node in founders {
            write!(
                text,
                "[[member]]\nid = {}\napi = \"{}\"\npeer = \"{}\"\n\n",
                node.id,
                node.api,
                node.advertised_peer()
            )
            .expect("a string can be written to");
        }

        let size = self.pool_size;
        let queues = &self.pool_queues;
        write!(text, "[pool]\nsize = {size}\nqueues = {queues:?}\n\n[raft]\nprofile = \"test\"\n")
            .expect("a string can be written to");
        text
    }
}

pub struct Cluster {
    pub nodes: Vec<Node>,
    pub wires: Wires,
    builder: Builder,
    /// `None` only during `drop`, when a failed test preserves the directory.
    directory: Option<TempDir>,
}

impl Cluster {
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Starts three nodes, for tests of replication and failover.
    pub fn start() -> Self {
        Self::builder().start()
    }

    /// Starts one node, which is enough for most tests of commands, workers and the CLI.
    pub fn of_one() -> Self {
        Self::builder().nodes(1).start()
    }

    pub fn directory(&self) -> &Path {
        self.directory.as_ref().expect("kept only when dropped").path()
    }

    pub fn node(&self, id: u64) -> &Node {
        self.nodes.iter().find(|node| node.id == id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    /// Configures a new node at the addresses of the permanently stopped node `old`. The caller adds the node to the
    /// cluster.
    pub fn configure_replacement(&mut self, id: u64, old: u64) {
        let place =
            self.nodes.iter().position(|node| node.id == old).unwrap_or_else(|| panic!("there is no node {old}"));
        let old_node = &self.nodes[place];
        assert!(!old_node.is_running(), "node {old} still has the addresses");
        let node = Node::at(id, old_node.api.clone(), old_node.peer.clone(), self.directory());
        fs::write(node.config_path(), self.builder.config(&node, &[])).expect("a file can be written");
        self.nodes[place] = node;
    }

    /// Configures an additional node that is not an initial member.
    pub fn configure_new_node(&mut self, id: u64) -> &Node {
        let node = Node::new(id, self.directory());
        fs::write(node.config_path(), self.builder.config(&node, &[])).expect("a file can be written");
        self.nodes.push(node);
        self.node(id)
    }

    /// Assigns new addresses to a stopped node and preserves its data.
    pub fn relocate(&mut self, id: u64) {
        let place = self.nodes.iter().position(|node| node.id == id).unwrap_or_else(|| panic!("there is no node {id}"));
        assert!(!self.nodes[place].is_running(), "node {id} still runs where it was");
        self.nodes.remove(place);
        self.configure_new_node(id);
    }

    pub fn start_all(&self) {
        self.nodes.iter().for_each(Node::start);
    }

    pub fn kill_all(&self) {
        self.nodes.iter().for_each(Node::kill);
    }

    /// Starts all stopped nodes and waits until every node is ready.
    pub fn heal(&self) {
        self.nodes.iter().filter(|node| !node.is_running()).for_each(Node::start);
        self.settle();
    }

    /// Waits until every running node is ready.
    pub fn settle(&self) {
        for node in self.nodes.iter().filter(|node| node.is_running()) {
            self.wait_ready(node);
        }
    }

    pub fn wait_ready(&self, node: &Node) {
        eventually(&format!("node {} is ready", node.id), SETTLE, || {
            if let Some(code) = node.exited() {
                panic!("node {} exited unexpectedly with {code}", node.id);
            }
            is_ready(node).then_some(())
        });
    }

    fn settles_unless_a_port_was_taken(&self) -> bool {
        eventually("the cluster is ready, or a port was taken", SETTLE, || {
            let taken = |node: &Node| node.exited().is_some() && node.log().to_lowercase().contains("in use");
            if self.nodes.iter().any(taken) {
                return Some(false);
            }
            self.nodes.iter().all(is_ready).then_some(true)
        })
    }

    /// Waits for a leader. If several nodes report that role, returns the node with the highest term.
    pub fn leader(&self) -> &Node {
        eventually("there is a leader", SETTLE, || self.leader_now())
    }

    fn leader_now(&self) -> Option<&Node> {
        let views = self.nodes.iter().filter(|node| node.is_running()).filter_map(|node| Some((node, status(node)?)));
        let leading = views.filter(|(_, view)| view["role"] == "leader");
        leading.max_by_key(|(_, view)| view["term"].as_u64()).map(|(node, _)| node)
    }

    pub fn followers(&self) -> Vec<&Node> {
        let leader = self.leader().id;
        self.nodes.iter().filter(|node| node.id != leader && node.is_running()).collect()
    }

    /// Kills the leader and waits for a new leader. Returns the ID of the killed node.
    pub fn kill_leader(&self) -> u64 {
        let dead = self.leader();
        dead.kill();
        self.settle();
        self.leader();
        dead.id
    }

    /// Returns the status that `node` reports from its local replica.
    pub fn status(&self, node: &Node) -> Value {
        eventually(&format!("node {} tells its status", node.id), SETTLE, || status(node))
    }

    /// Waits until the leader has activated the newest feature level that its version knows. [`Builder::start`] already
    /// does this, so only a cluster that was started in another way needs it.
    pub fn wait_for_newest_level(&self) {
        eventually("the cluster reaches the newest feature level", SETTLE, || {
            let status = self.status(self.leader());
            (status["feature_level"].is_u64() && status["feature_level"] == status["feature_level_known"]).then_some(())
        });
    }

    /// Waits until all nodes report the same state hash at the same index (guarantee P9).
    pub fn wait_for_equal_hashes(&self, limit: Duration) {
        eventually("all nodes report one hash at one index", limit, || {
            let hashes: Vec<Value> = self.nodes.iter().map(|node| self.status(node)["hash"].clone()).collect();
            let same_index = hashes.iter().all(|hash| hash["index"] == hashes[0]["index"] && !hash["index"].is_null());
            if same_index {
                assert!(hashes.iter().all(|hash| hash == &hashes[0]), "replicas differ: {hashes:?}");
            }
            same_index.then_some(())
        });
    }

    pub fn servers(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.api.clone()).collect()
    }

    /// Returns a client for all nodes, with a unique idempotency key prefix.
    pub fn client(&self) -> Client {
        Client::new(self.servers())
    }

    /// Returns a client that connects only to `node`.
    pub fn client_of(&self, node: &Node) -> Client {
        Client::new(vec![node.api.clone()])
    }

    /// Returns a client for every node except node `id`.
    pub fn client_without(&self, id: u64) -> Client {
        Client::new(self.nodes.iter().filter(|node| node.id != id).map(|node| node.api.clone()).collect())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill_all();
        self.wires.tear_down();
        if !std::thread::panicking() {
            return;
        }
        let directory = self.directory.take().expect("taken only here").keep();
        eprintln!("\nkept: {}", directory.display());
        for node in &self.nodes {
            let log = node.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- the end of {}", node.log_path().display());
            lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].iter().for_each(|line| eprintln!("{line}"));
        }
    }
}

fn is_ready(node: &Node) -> bool {
    let call = Call::get("/readyz").within(Duration::from_secs(2));
    Client::new(vec![]).once(&node.api, &call).is_ok_and(|response| response.status == 200)
}

fn status(node: &Node) -> Option<Value> {
    let call = Call::get("/v1/cluster").header("raftq-consistency", "local").within(Duration::from_secs(2));
    let response = Client::new(vec![]).once(&node.api, &call).ok()?;
    (response.status == 200).then_some(response.body)
}
