//! A cluster whose nodes come and go, and whose machines, disks and links have faults.

use std::collections::BTreeMap;

use super::{super::*, client::SharedState, outputs::WrittenOutput, restarts::ServedState, timeouts::TimeBudget};
use crate::{
    storage::{self, DiskFault, StorageError},
    transport::drop_injection::{self, DropKind},
    types::LogId,
};

pub struct NemesisCluster {
    /// An address that no other test uses, so that a node finds its port free when it starts again.
    address: std::net::Ipv4Addr,
    pub hosts: BTreeMap<u64, Host>,
    /// IDs are never reused.
    last_id: u64,
    pub shared: SharedState,
    /// The links that drop messages, as pairs of sender and recipient.
    pub cuts: BTreeSet<(u64, u64)>,
    pub backups: Vec<Vec<u8>>,
    pub outputs: Vec<WrittenOutput>,
    /// Whether operators retry until their requests succeed.
    pub retries_actions: bool,
    /// The newest membership that any node has known.
    membership: ObservedMembership,
    /// Declared last, so that the stores are closed before their files are deleted.
    directory: TempDir,
}

#[derive(Default)]
struct ObservedMembership {
    /// The newest entry that the reporting node is known to have. A node can miss that a later term has overwritten its
    /// uncommitted membership, so the membership's own index does not tell which node is right.
    as_of: Option<LogId>,
    /// The active voter sets. There are two during a change.
    voters: Vec<BTreeSet<u64>>,
    /// Voters and learners.
    all: BTreeSet<u64>,
}

/// A machine with its disk, and the node on it if it runs.
pub struct Host {
    pub options: NodeOptions,
    pub node: Option<Node>,
    /// What the node that last ran here had acted on. `None` if its disk was broken.
    pub served: Option<ServedState>,
    /// The state store of the node that last ran here. A client can still be using that store.
    last_store: Option<Arc<storage::Store>>,
    pub disk_fault: Option<DiskFault>,
    /// Whether the disk has been broken since the node started.
    has_broken: bool,
    pub clock_minutes: i64,
}

fn raft() -> RaftOptions {
    RaftOptions {
        snapshot_bytes: 64 << 10,
        log_keep_bytes: 16 << 10,
        hash_interval: Duration::from_secs(1),
        // Neither a slow disk nor a busy machine should stop a node.
        stall_ms: 20_000,
        // A wiped node must listen for its cluster, which `for_tests` would skip.
        ..RaftOptions::with_timers(crate::Timers::TEST)
    }
}

impl NemesisCluster {
    /// Forms a cluster of `size` initial members that support feature level `level`. Seeds that run concurrently use
    /// different addresses.
    pub async fn bootstrapped(seed: u64, size: u64, level: FeatureLevel) -> Self {
        let [low, high] = (seed as u16 ^ std::process::id() as u16).to_le_bytes();
        let mut cluster = Self {
            directory: TempDir::new().unwrap(),
            address: std::net::Ipv4Addr::new(127, 77, low, high),
            hosts: BTreeMap::new(),
            last_id: size,
            shared: SharedState::default(),
            cuts: BTreeSet::new(),
            backups: Vec::new(),
            outputs: Vec::new(),
            retries_actions: false,
            membership: ObservedMembership::default(),
        };

        let founder = |id| InitialMember { id, api: format!("api{id}"), peer: cluster.peer(id) };
        let founders: Vec<_> = (1..=size).map(founder).collect();
        for id in 1..=size {
            cluster.add_host(id, founders.clone(), level);
            cluster.start(id).await.expect("a new node starts");
        }

        let first = cluster.node(1).expect("the node was started").clone();
        let mut budget = TimeBudget::new();
        // On a busy machine, a member may respond too late.
        while let Err(error) = first.bootstrap(InsecurePolicy::Reject).await {
            assert!(budget.pause().await, "no cluster is formed: {error}");
        }

        // A member that crashes before it learns of the cluster would restart as a new node.
        while !cluster.running().all(|(_, node)| node.core().is_bootstrapped()) {
            assert!(budget.pause().await, "an initial member did not learn of its cluster");
        }
        cluster
    }

    pub fn peer(&self, id: u64) -> String {
        format!("{}:{}", self.address, 7000 + id)
    }

    /// Adds a machine with an empty disk.
    pub fn new_host(&mut self) -> u64 {
        self.last_id += 1;
        self.add_host(self.last_id, Vec::new(), FeatureLevel::NEWEST);
        self.last_id
    }

    fn add_host(&mut self, id: u64, founders: Vec<InitialMember>, level: FeatureLevel) {
        let options = NodeOptions {
            id,
            data_dir: self.directory.path().join(format!("node{id}")),
            api: format!("api{id}"),
            peer: self.peer(id),
            founders,
            exposure: Exposure::default(),
            tls: TlsPorts::default(),
            raft: RaftOptions { feature_level: level, ..raft() },
            outputs: Arc::new(OutputStore::new(
                self.directory.path().join(format!("node{id}/output")),
                OutputLimits::default(),
            )),
            level_max: LevelLimit::default(),
            clock: Clock::with_skew(0),
        };
        storage::lose_unflushed_on_close(&options.data_dir);

        let host = Host {
            options,
            node: None,
            served: None,
            last_store: None,
            disk_fault: None,
            has_broken: false,
            clock_minutes: 0,
        };
        self.hosts.insert(id, host);
    }

    pub fn node(&self, id: u64) -> Option<&Node> {
        self.hosts.get(&id)?.node.as_ref()
    }

    pub fn running(&self) -> impl Iterator<Item = (u64, &Node)> {
        self.hosts.iter().filter_map(|(id, host)| Some((*id, host.node.as_ref()?)))
    }

    /// # Errors
    /// The node does not start, and was not removed from its cluster either.
    pub async fn start(&mut self, id: u64) -> Result<(), String> {
        if self.node(id).is_some() {
            return Ok(());
        }
        if self.hosts[&id].disk_fault == Some(DiskFault::Broken) {
            // An operator would repair the disk before starting the node.
            self.set_disk_fault(id, None);
        }

        let host = self.hosts.get_mut(&id).expect("the host exists");
        host.options.clock = Clock::with_skew(host.clock_minutes * 60_000);
        let options = host.options.clone();
        let mut budget = TimeBudget::new();

        // A real process has closed its store before the next one starts. RocksDB rotates its log files before it takes
        // its lock, so an overlapping open can fail on a file that the other instance has just deleted.
        while host.last_store.as_ref().is_some_and(|store| Arc::strong_count(store) > 1) {
            if !budget.pause().await {
                return Err(format!("node {id} does not start: its state store is still in use"));
            }
        }
        (host.last_store, host.has_broken) = (None, false);

        let (listener, node) = loop {
            let listener = TcpListener::bind(&options.peer).await;
            // A client may still hold a part of the node that ran here.
            match (listener, Node::open(options.clone()).await) {
                (Ok(listener), Ok(node)) => break (listener, node),
                (_, Err(OpenError::Removed { .. })) if !self.members().contains(&id) => {
                    self.hosts.remove(&id);
                    return Ok(());
                }
                (Err(_), Ok(node)) => node.halt().await,
                (_, Err(OpenError::Storage(StorageError::Locked { .. }))) => {}
                (_, Err(error)) => return Err(format!("node {id} does not start: {error}")),
            }
            if !budget.pause().await {
                return Err(format!("node {id} does not start: its data or its port is in use"));
            }
        };

        let restarted = self.hosts[&id].served.as_ref().map_or(Ok(()), |served| served.check_restarted(&node));
        node.serve_peers(listener);
        node.start_cluster_discovery(false);
        self.shared.running.lock().expect("no holder of this lock panics").insert(id, node.clone());
        self.hosts.get_mut(&id).expect("the host exists").node = Some(node);
        self.apply_partitions();
        restarted
    }

    /// Takes a node out of its host and out of the clients' list of running nodes.
    pub fn take(&mut self, id: u64) -> Option<Node> {
        self.observe_members();
        self.shared.running.lock().expect("no holder of this lock panics").remove(&id);
        let host = self.hosts.get_mut(&id)?;
        let node = host.node.take()?;
        host.served = (!host.has_broken).then(|| ServedState::of(&node));
        host.last_store = Some(node.core().replica.store());
        Some(node)
    }

    /// Upgrades a host to the newest version at its next start.
    pub fn upgrade(&mut self, id: u64) {
        self.hosts.get_mut(&id).expect("the host exists").options.raft.feature_level = FeatureLevel::NEWEST;
    }

    pub fn set_clock(&mut self, id: u64, minutes: i64) {
        let host = self.hosts.get_mut(&id).expect("the host exists");
        host.clock_minutes = minutes;
        host.options.clock.set_skew(minutes * 60_000);
    }

    pub fn set_disk_fault(&mut self, id: u64, fault: Option<DiskFault>) {
        let host = self.hosts.get_mut(&id).expect("the host exists");
        host.disk_fault = fault;
        host.has_broken |= fault == Some(DiskFault::Broken);
        storage::set_disk_fault(&host.options.data_dir.join("log"), fault);
    }

    /// Drops messages on exactly the links in `cuts`.
    pub fn apply_partitions(&self) {
        for (id, node) in self.running() {
            let requests = self.cuts.iter().filter(|(_, to)| *to == id).map(|(from, _)| (*from, DropKind::Request));
            let answers = self.cuts.iter().filter(|(from, _)| *from == id).map(|(_, to)| (*to, DropKind::Response));
            drop_injection::set_drop_rules(node.own_disk(), requests.chain(answers));
        }
    }

    /// The active voter sets.
    pub fn voters(&mut self) -> Vec<BTreeSet<u64>> {
        self.observe_members();
        self.membership.voters.clone()
    }

    fn observe_members(&mut self) {
        for node in self.hosts.values().filter_map(|host| host.node.as_ref()) {
            let metrics = node.core().metrics();
            let known = &metrics.membership_config;
            let as_of = metrics.last_applied.max(*known.log_id());
            let all: BTreeSet<u64> = known.membership().nodes().map(|(id, _)| *id).collect();
            if as_of >= self.membership.as_of && !all.is_empty() {
                self.membership =
                    ObservedMembership { as_of, voters: known.membership().get_joint_config().clone(), all };
            }
        }
    }

    /// Voters and learners.
    pub fn members(&mut self) -> BTreeSet<u64> {
        self.observe_members();
        self.membership.all.clone()
    }
}
