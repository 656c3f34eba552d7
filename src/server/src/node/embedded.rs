//! Runs an embedded single-node cluster and a companion program in the same process.
//!
//! The program connects to the node like any other client. At shutdown, the program stops first.

use std::{net::TcpListener, path::PathBuf, time::Duration};

use futures::future::BoxFuture;
use raftq_common::{os::abort_on_panic::abort_on_panic, task};
use raftq_raft::Node;
use raftq_worker::SupervisorHandle;
use tokio::{sync::watch, time::sleep};

use super::{
    ServerError, ShutdownPhase, components::NodeComponents, listeners::Listeners, logging, reload::ReloadableSettings,
    start,
};
use crate::config::{Address, Addresses, Config};

/// The companion program. It exits when the phase is no longer [`ShutdownPhase::Serving`].
pub type Sidecar = Box<dyn FnOnce(EmbeddedNode) -> BoxFuture<'static, ()> + Send>;

/// The companion program's view of the node.
pub struct EmbeddedNode {
    /// The `host:port` at which the node serves clients.
    pub api: String,
    /// Becomes true when the node serves clients. The program can do other work while the node opens its data.
    pub serves: watch::Receiver<bool>,
    pub phase: watch::Receiver<ShutdownPhase>,
}

/// How often to check whether the node has become the leader, which takes tens of milliseconds.
const POLL: Duration = Duration::from_millis(1);

/// Runs a private node in `data_dir` for `sidecar` until the process receives a stop signal. Call this before any thread
/// is started.
///
/// # Errors
/// Returns an error if the node could not start or had to stop.
pub fn serve_embedded(data_dir: PathBuf, log_level: &str, sidecar: Sidecar) -> Result<(), ServerError> {
    let any: Address = "127.0.0.1:0".parse().expect("an address");
    let listeners = Listeners::open(&Addresses { api: any.clone(), peer: any })?;
    let address = |sockets: &[TcpListener]| sockets[0].local_addr().map_err(ServerError::Runtime);
    let config = Config::embedded(data_dir, address(&listeners.api)?, address(&listeners.peer)?, log_level);
    logging::start(&config.log);
    let same = config.clone();
    start(config, listeners, Box::new(move || Ok(same.clone())), Some(sidecar))
}

/// Runs the node and the companion program until shutdown, and stops the node last.
pub(crate) async fn run(
    config: &Config,
    listeners: Listeners,
    supervisor: SupervisorHandle,
    reloadable: ReloadableSettings,
    sidecar: Sidecar,
    phase: watch::Receiver<ShutdownPhase>,
) -> Result<(), ServerError> {
    let (serving, serves) = watch::channel(false);
    let (stop_node, node_phase) = watch::channel(ShutdownPhase::Serving);
    let companion = sidecar(EmbeddedNode { api: config.advertise.api.to_string(), serves, phase });
    let companion = task::spawn(async move {
        abort_on_panic("a service of the embedded node failed; exiting without data loss", companion).await;
        stop_node.send_replace(ShutdownPhase::Graceful);
    });

    let outcome = match NodeComponents::start(config, listeners, supervisor, reloadable).await {
        Ok(running) => {
            let node = running.node.clone();
            let announce_readiness = async {
                wait_until_leader(&node, &config.advertise).await;
                serving.send_replace(true);
                std::future::pending::<()>().await;
            };
            tokio::select! {
                outcome = running.run_until_shutdown(node_phase) => outcome,
                () = announce_readiness => Ok(()),
            }
        }
        Err(error) => Err(error),
    };

    companion.abort();
    outcome
}

/// Waits until the node can serve clients. The node's addresses change on every start, so this also updates them in the
/// membership.
async fn wait_until_leader(node: &Node, own: &Addresses) {
    while !node.has_taken_over() {
        sleep(POLL).await;
    }
    let is_known = node.member(node.id()).is_some_and(|member| member.api == own.api.as_str());
    if !is_known && let Err(error) = node.add_member(Some(node.id()), own.peer.as_str()).await {
        tracing::warn!(%error, "cannot update the embedded cluster's address");
    }
}
