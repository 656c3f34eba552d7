//! The parts of a running node, and how they stop.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use raftq_common::{
    clock::Clock,
    os::{
        rlimit::{self, DescriptorBudget},
        runtime_thread::RuntimeThread,
        systemd,
    },
    task,
    tls::{PortTlsMode, TlsPort, TlsPorts},
};
use raftq_raft::{
    Exposure, FatalError, InitialMember, Node, NodeMemory, NodeOptions, OpenError, RaftOptions, RecoveryPolicy,
};
use raftq_types::{
    access::AuthMode,
    command::PoolChange,
    ids::{JobId, LeaseId},
};
use raftq_worker::{ClusterAccess, Runner, SupervisorHandle, resources::ResourceInventory};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    ServerError, ShutdownPhase, TerminationSignals, admin_socket,
    bootstrap_token::{self, bootstrap_token},
    certificates,
    listeners::{self, Listeners},
    output_gc,
    reload::ReloadableSettings,
    scratch_access, service_status,
    shutdown_order::{self, JOBS_TIMEOUT},
    start_paused,
};
use crate::{
    config::Config,
    http, keyring_file,
    leader::{InitialSettings, LeaderConfig, LeaderTasks, PoolDrainHandle, pool},
    views::cluster::notes::security_notes,
};

/// How long to wait for another node to become leader. That takes milliseconds, or fails.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum time that a node takes to stop after a component has panicked.
const PANIC_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait for another leader after this node's leader term is over.
const DEPOSED_TIMEOUT: Duration = Duration::from_millis(500);

pub struct NodeComponents {
    pub(crate) node: Node,
    /// The security notes that applied at startup.
    pub(crate) notes: Vec<String>,
    data_dir: PathBuf,
    duties: LeaderTasks,
    runner: Runner,
    /// Runs the connection to the supervisor, so that no request can delay the renewal of the commands' deadline.
    _link_thread: Arc<RuntimeThread>,
    key_sharing: JoinHandle<()>,
    partition_watch: JoinHandle<()>,
    clients: JoinHandle<()>,
    clients_stop: CancellationToken,
}

impl NodeComponents {
    pub async fn start(
        config: &Config,
        listeners: Listeners,
        supervisor: SupervisorHandle,
        reloadable: ReloadableSettings,
    ) -> Result<Self, ServerError> {
        let link_thread = Arc::new(RuntimeThread::start("pool-link").map_err(ServerError::Runtime)?);
        let runner = Runner::with_runtime(link_thread.handle().clone(), supervisor);
        match Self::open(config, listeners, runner.clone(), Arc::clone(&link_thread), reloadable).await {
            Ok(running) => Ok(running),
            Err(error) => {
                runner.stop().await;
                Err(error)
            }
        }
    }

    async fn open(
        config: &Config,
        listeners: Listeners,
        runner: Runner,
        link_thread: Arc<RuntimeThread>,
        reloadable: ReloadableSettings,
    ) -> Result<Self, ServerError> {
        config.memory.unwrap_or_else(|| NodeMemory(runner.machine_capacity().ram_mb)).install();

        let resources = config.pool_machine.resources.detect().await;
        if resources.found_no_gpu() {
            tracing::warn!("pool.gpus is auto, but no GPU was found; the pool runs only jobs that request no GPU");
        }

        // Listen before the data is opened, so that a signal during that time also ends the wait for the pause.
        let pause_signals =
            config.start_paused.then(TerminationSignals::listen).transpose().map_err(ServerError::Runtime)?;

        let clock = reloadable.clock.clone();
        let descriptors = DescriptorBudget::from_limit(rlimit::limit());
        let api_address = listeners.api[0].local_addr().map_err(ServerError::Runtime)?;
        let peer = listeners::into_async(listeners.peer, descriptors.members).map_err(ServerError::Runtime)?;
        let api = listeners::into_async(listeners.api, descriptors.clients).map_err(ServerError::Runtime)?;

        let node = open_node(node_options(config, &reloadable, &runner)).await?;
        if let Err(error) = check_access(config, &node, &reloadable.tls, api_address) {
            node.halt().await;
            return Err(error);
        }
        if node.status().cluster.is_none() {
            prepare_for_new_cluster(config, &node).await?;
        }

        let tls = reloadable.tls;
        if config.commands.user.is_some() {
            scratch_access::allow_traversal(&config.data_dir, &config.scratch_dir);
        }
        let notes = startup_notes(config, &node, &tls);
        node.serve_peers(peer.with_local_users(Some(config.admitted_users())));
        node.start_cluster_discovery(config.init_if_new);

        if let Some(signals) = pause_signals {
            start_paused::pause_all_queues(&node, signals).await;
        }

        let key_sharing = certificates::share_keyring(node.clone(), tls.clone());
        let key_sharing = spawn_supervised(&node, "the task that shares the CA keys", key_sharing);
        let partition_watch = http::member_probe::watch_for_partition(node.clone(), Arc::clone(&tls.api));
        let partition_watch = spawn_supervised(&node, "the task that detects a partition", partition_watch);

        let duties = LeaderTasks::start(node.clone(), leader_config(config, clock, runner.clone(), resources, &tls));
        let pool = Box::new(LocalPoolHandle {
            handover: duties.drain_handle(),
            live: duties.live_output(),
            runner: runner.clone(),
            exposes_the_node: config.commands.exposes_node_files(),
        });

        let names = config.names.iter().cloned().collect();
        let administrators = admin_socket::open(&config.data_dir);
        let clients_stop = CancellationToken::new();
        let http_config = http::HttpConfig {
            node: node.clone(),
            pool,
            names,
            beginning: bootstrap_config(config, &tls),
            tls,
            administrators,
            waiters: duties.waiters(),
            test_clock: config.test_clock.then(|| duties.test_clock()),
        };
        let clients = http::run(api.with_local_users(Some(config.admitted_users())), http_config, clients_stop.clone());
        let clients = spawn_supervised(&node, "the client listener", clients);

        log_startup(config, &node, &notes);
        // Do not wait for a leader, because the first of three nodes would never become ready.
        systemd::notify("READY=1");

        Ok(Self {
            node,
            notes,
            data_dir: config.data_dir.clone(),
            duties,
            runner,
            _link_thread: link_thread,
            key_sharing,
            partition_watch,
            clients,
            clients_stop,
        })
    }

    /// Runs until the node receives a stop signal or must stop. Then stops all components in order.
    pub async fn run_until_shutdown(self, mut phase: watch::Receiver<ShutdownPhase>) -> Result<(), ServerError> {
        let node = &self.node;
        let mut stopped = node.watch_fatal_error();

        let shutdown_coordinator =
            shutdown_order::let_needed_members_stop(node.clone(), self.duties.drain_handle(), phase.clone());
        let shutdown_coordinator = spawn_supervised(node, "the shutdown coordination task", shutdown_coordinator);
        let output_cleanup = output_gc::clean_up(node.clone());
        let output_cleanup = spawn_supervised(node, "the task that deletes old output", output_cleanup);
        let output_replication = output_gc::replicate(node.clone());
        let output_replication = spawn_supervised(node, "the task that copies output", output_replication);
        let status_reporter = service_status::report_status(node.clone());
        let status_reporter = spawn_supervised(node, "the task that reports to systemd", status_reporter);

        let reason = tokio::select! {
            reason = stopped.wait_for(Option::is_some) => reason.ok().and_then(|reason| reason.clone()),
            _ = phase.wait_for(|phase| *phase >= ShutdownPhase::Graceful) => None,
        };
        if matches!(reason, Some(FatalError::Removed)) {
            keyring_file::delete(&self.data_dir);
        }

        status_reporter.abort();
        systemd::notify("STOPPING=1\nSTATUS=stopping: waiting for running jobs and transferring leadership");
        if reason.is_none() {
            self.drain_and_transfer(phase.clone()).await;
        }

        output_replication.abort();
        if reason.is_none() {
            tokio::select! {
                () = output_gc::flush(&self.node) => {}
                _ = phase.wait_for(|phase| *phase >= ShutdownPhase::Immediate) => {}
            }
        }

        output_cleanup.abort();
        shutdown_coordinator.abort();
        match reason {
            // The other components might be waiting for the failed component.
            Some(FatalError::TaskPanicked { .. }) => drop(timeout(PANIC_SHUTDOWN_TIMEOUT, self.stop()).await),
            _ => self.stop().await,
        }

        match reason {
            None => Ok(()),
            Some(FatalError::Removed) => {
                tracing::info!("removed from the cluster; this data directory can no longer be used");
                Ok(())
            }
            Some(reason) => Err(ServerError::Stopped(reason)),
        }
    }

    /// Waits for running jobs, on this node or on a leader that needs this node for its majority. Then transfers
    /// leadership.
    async fn drain_and_transfer(&self, mut phase: watch::Receiver<ShutdownPhase>) {
        let handover = self.duties.drain_handle();
        let drain_in_order = async {
            handover.drain(JOBS_TIMEOUT).await;
            shutdown_order::wait_for_permission(&self.node).await;
            // While this node waited, it may have become leader, and its pool may have claimed the jobs that the last
            // leader interrupted.
            handover.drain(JOBS_TIMEOUT).await;
        };
        tokio::select! {
            () = drain_in_order => {}
            _ = phase.wait_for(|phase| *phase >= ShutdownPhase::Immediate) => drop(handover.interrupt().await),
        }

        let leads_others = self.node.leader_term().is_some() && self.node.status().members.len() > 1;
        if !leads_others {
            return;
        }
        if !self.node.has_successor() {
            tracing::info!("skipping the leadership transfer: no other member is available");
            return;
        }

        tokio::select! {
            transferred = self.node.transfer_leadership(None, Instant::now() + TRANSFER_TIMEOUT) => match transferred {
                Ok(to) => tracing::info!(to, "leadership transferred"),
                Err(error) => tracing::warn!(%error, "cannot transfer leadership"),
            },
            // The other nodes are also stopping or are unreachable, so no node can take over.
            () = handover.wait_until_deposed(DEPOSED_TIMEOUT) => tracing::info!("no longer the leader"),
            _ = phase.wait_for(|phase| *phase >= ShutdownPhase::Immediate) => {}
        }
    }

    async fn stop(self) {
        let events = http::ShutdownRecorder::start(&self.node);
        self.key_sharing.abort();
        self.partition_watch.abort();
        self.duties.stop().await;
        self.clients_stop.cancel();
        if let Err(error) = self.clients.await {
            tracing::error!(%error, "the HTTP server failed");
        }
        self.node.halt().await;
        events.finish().await;
        self.runner.stop().await;
        tracing::info!("node stopped");
    }
}

/// Gives the HTTP API access to this node's pool.
struct LocalPoolHandle {
    handover: PoolDrainHandle,
    live: pool::LiveOutputTable,
    runner: Runner,
    exposes_the_node: bool,
}

impl http::LocalPool for LocalPoolHandle {
    fn exposes_node_files(&self) -> bool {
        self.exposes_the_node
    }

    fn output(&self, job: JobId, lease: LeaseId) -> BoxFuture<'_, Option<http::LiveOutput>> {
        Box::pin(async move {
            let tail = match self.runner.last_tail(lease) {
                Some(tail) => tail,
                None => self.live.tail(job, lease).await?,
            };
            let live =
                |output: raftq_worker::CapturedOutput| http::LiveText { text: output.text, total: Some(output.total) };
            let ram_mb = Some(tail.ram_mb).filter(|ram_mb| *ram_mb > 0);
            Some(http::LiveOutput { stdout: live(tail.stdout), stderr: live(tail.stderr), ram_mb })
        })
    }

    fn drain(&self, wait: Duration) -> BoxFuture<'_, Vec<JobId>> {
        Box::pin(async move { self.handover.drain(wait).await.interrupted })
    }

    fn interrupt(&self) -> BoxFuture<'_, Vec<JobId>> {
        Box::pin(async move { self.handover.interrupt().await.interrupted })
    }

    fn interruptions(&self) -> (Vec<JobId>, Duration) {
        let progress = self.handover.progress();
        (progress.interrupted, progress.longest_grace)
    }

    fn resume(&self) {
        self.handover.resume();
    }
}

async fn open_node(options: NodeOptions) -> Result<Node, OpenError> {
    let data_dir = options.data_dir.clone();
    let opened = systemd::with_extended_timeout(Node::open(options)).await;
    if matches!(opened, Err(OpenError::Removed { .. })) {
        keyring_file::delete(&data_dir);
    }
    opened
}

/// Checks that the node is safe to serve at its addresses, and that it can identify local users.
fn check_access(config: &Config, node: &Node, tls: &TlsPorts, api_address: SocketAddr) -> Result<(), ServerError> {
    node.check_exposure()?;

    // Tokens and node certificates protect both ports by themselves, also in a sandbox that hides the users.
    let is_protected = auth_mode(config, node, tls) == AuthMode::Require && tls.peer.mode() == PortTlsMode::Require;
    if config.local_users.is_some() || !is_protected {
        config.admitted_users().check_support(api_address)?;
    }
    Ok(())
}

/// Prepares a node that belongs to no cluster yet. Its data directory can still have the files of a previous cluster.
async fn prepare_for_new_cluster(config: &Config, node: &Node) -> Result<(), ServerError> {
    let is_founder = config.members.iter().any(|member| member.id == config.id);
    if is_founder {
        bootstrap_token::check().map_err(ServerError::BootstrapToken)?;
    }

    output_gc::quarantine(node).await;
    http::forget_history(&config.data_dir);
    Ok(())
}

/// Spawns a task whose panic stops the node.
fn spawn_supervised(
    node: &Node,
    name: &'static str,
    future: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    task::spawn(node.supervise(name, future))
}

fn log_startup(config: &Config, node: &Node, notes: &[String]) {
    if let Some(address) = node.status().open_address {
        tracing::warn!(%address, "this node is unsecured: anyone who can reach this address can run commands");
    }
    // Otherwise, the startup message shows the notes.
    if !config.greets {
        for note in notes {
            tracing::warn!("{note}");
        }
    }
    tracing::info!(node = config.id, api = %config.advertise.api, peer = %config.advertise.peer, "node serves");
}

fn startup_notes(config: &Config, node: &Node, tls: &TlsPorts) -> Vec<String> {
    security_notes(auth_mode(config, node, tls), tls).into_iter().map(|note| note.message).collect()
}

/// Returns the cluster's mode, or the mode with which a new cluster will start.
fn auth_mode(config: &Config, node: &Node, tls: &TlsPorts) -> AuthMode {
    if node.cluster().is_none() && bootstrap_config(config, tls).requires_tokens {
        return AuthMode::Require;
    }
    node.with_state(|reading| reading.state().access().mode)
}

fn node_options(config: &Config, reloadable: &ReloadableSettings, runner: &Runner) -> NodeOptions {
    let founders = config.members.iter().map(|member| InitialMember {
        id: member.id,
        api: member.addresses.api.to_string(),
        peer: member.addresses.peer.to_string(),
    });
    NodeOptions {
        id: config.id,
        data_dir: config.data_dir.clone(),
        api: config.advertise.api.to_string(),
        peer: config.advertise.peer.to_string(),
        founders: founders.collect(),
        exposure: Exposure { address: config.external_address().map(ToString::to_string), is_allowed: config.insecure },
        tls: reloadable.tls.clone(),
        level_max: reloadable.level_max.clone(),
        raft: RaftOptions {
            crash_hint: config.crash_hint,
            is_alone: config.is_alone || config.test_clock,
            program: RecoveryPolicy { leave_out_of: config.leave_out_of, ..RecoveryPolicy::default() },
            ..RaftOptions::with_timers(config.timing)
        },
        outputs: Arc::clone(runner.outputs().expect("a node's supervisor is started with them")),
        clock: reloadable.clock.clone(),
    }
}

fn leader_config(
    config: &Config,
    clock: Clock,
    runner: Runner,
    resources: ResourceInventory,
    tls: &TlsPorts,
) -> LeaderConfig {
    let others = config.members.iter().filter(|member| member.id != config.id).map(|member| &member.addresses.api);
    let servers: Vec<String> = std::iter::once(&config.advertise.api).chain(others).map(ToString::to_string).collect();
    let api_port = Arc::clone(&tls.api);
    let pool = pool::PoolOptions {
        worker: pool::name(config.id),
        host: raftq_worker::host_name().into(),
        cluster: Arc::new(move || command_access(&servers, &api_port)),
        read_spec: raftq_api::decode_spec,
        write_result: raftq_api::result_value,
        kinds: raftq_worker::claimable_kinds(&config.commands.kinds).into_iter().map(Arc::from).collect(),
        exposes_the_node: config.commands.exposes_node_files(),
        checks_local_users: config.admitted_users() != raftq_common::net::local_users::LocalUsers::Everyone,
        machine: runner.machine_capacity(),
        named_resources: resources.supplies,
        gpus: resources.gpus,
        free_disk_mb: {
            let runner = runner.clone();
            Arc::new(move || runner.free_disk_mb())
        },
    };

    let pool_settings = PoolChange {
        active: Some(config.pool.active),
        size: Some(config.pool.size),
        queues: Some(config.pool.queues.iter().map(|queue| Arc::from(queue.as_str())).collect()),
    };
    let requires_tokens = bootstrap_config(config, tls).requires_tokens;
    let seed = InitialSettings { pool: pool_settings, pool_timeout_ms: config.pool.timeout_ms, requires_tokens };
    LeaderConfig { clock, runner, pool, seed, first_token: bootstrap_token() }
}

/// The bootstrap requirements for a cluster that other machines can reach, unless the operator has set `insecure`.
fn bootstrap_config(config: &Config, tls: &TlsPorts) -> http::BootstrapConfig {
    let is_formed_here = config.external_address().is_some() && !config.insecure;
    let founders = config.members.iter().map(|member| member.addresses.peer.to_string()).collect();

    // Clients may already trust a node with the CA keys, so it must serve none of them before a restore is complete.
    let requires_tokens = (is_formed_here || tls.keyring.active().is_some()) && tls.requires_tls();
    http::BootstrapConfig { is_formed_here, founders, requires_tokens }
}

/// Returns the current connection settings for commands. A client that is given a CA uses TLS. Without a CA, the
/// addresses need an explicit scheme.
fn command_access(servers: &[String], port: &TlsPort) -> ClusterAccess {
    let terms = port.config();
    let ca = terms.credentials.as_ref().and_then(|credentials| credentials.authorities_path.as_deref());
    // Commands run in other directories.
    let ca = ca.map(|path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
    let scheme = if terms.mode != PortTlsMode::Off && ca.is_none() { "https://" } else { "" };
    let servers: Vec<String> = servers.iter().map(|server| format!("{scheme}{server}")).collect();
    ClusterAccess { servers: servers.join(","), ca }
}

#[cfg(test)]
mod tests {
    use raftq_common::tls::{
        CertReloader,
        testing::{Certificates, now},
    };

    use super::*;

    #[test]
    fn commands_use_tls_while_api_does() {
        let place = Certificates::new(&[1], now());
        let settings = |mode| place.settings(1, mode);
        let (ports, mut reloader) = CertReloader::open(settings(PortTlsMode::Off), 1, now()).unwrap();
        let servers = ["a:1".to_owned(), "b:2".to_owned()];
        let access = || command_access(&servers, &ports.api);
        assert_eq!(access(), ClusterAccess { servers: "a:1,b:2".to_owned(), ca: None });

        reloader.apply_settings(settings(PortTlsMode::Optional), now());
        let ca = place.path("node1/api-ca.pem");
        assert_eq!(access(), ClusterAccess { servers: "a:1,b:2".to_owned(), ca: Some(ca.clone()) });

        // Without a private CA, nodes and commands trust the system's CAs.
        let mut terms = (*ports.api.config()).clone();
        terms.credentials.as_mut().expect("it speaks TLS").authorities_path = None;
        let access = super::command_access(&servers, &TlsPort::new(terms));
        assert_eq!(access, ClusterAccess { servers: "https://a:1,https://b:2".to_owned(), ca: None });
    }
}
