//! A bridge that serves the beanstalkd protocol to clients and calls the cluster's HTTP API.
//!
//! ```text
//!   connection ─► protocol ─► session ─┬─► backend: batched puts ────────► SubmitJobs
//!                                      ├─► backend: batched lease calls ─► UpdateLeases
//!                                      ├─► reserve: waiting sessions ────► Claim
//!                                      └─► backend: all other requests
//! ```
//!
//! A tube maps to a queue, a reservation maps to a lease, and job IDs are the same on both sides. A lease is bound only
//! to a deadline, whereas beanstalkd also binds a reservation to a connection. This crate therefore tracks the
//! reserved jobs and releases them when their connection closes. If this process crashes, the jobs are requeued when
//! their leases expire.
//!
//! This crate does not depend on node internals. `docs/reference/beanstalkd.md` lists the differences from
//! beanstalkd.

mod backend;
mod protocol;
mod reserve;
mod session;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::sleep;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::session::state::BridgeState;
pub use self::{
    backend::LEADER_TIMEOUT,
    session::{
        listener::{BoundSocket, ListenAddress, Listener},
        state::BridgeOptions,
        stats::VERSION,
    },
};
use raftq_client::Client;

/// Printed before the process aborts because a task panicked. The other tasks would otherwise wait indefinitely.
const PANIC_MESSAGE: &str = "a bridge task failed; exiting. Reserved jobs are requeued when their leases expire";
/// How long shutdown waits for the remaining clients' jobs to be released.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay after a failed `accept`, which is usually caused by too many open connections.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Serves clients until `stop`, then closes their connections and releases their jobs. Commands received before the
/// cluster has `started` wait for startup to complete.
pub async fn serve(listener: Listener, client: Client, options: BridgeOptions, events: LifecycleEvents) {
    let LifecycleEvents { started, drain, stop } = events;
    let bridge = BridgeState::new(client, options);
    let sessions = TaskTracker::new();

    let accepting = async {
        loop {
            match listener.accept().await {
                Ok(stream) => stream.serve(&bridge, &sessions, &stop),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    };
    tokio::select! {
        () = accepting => {}
        () = mark_ready_on_start(&bridge, started) => {}
        () = drain_on_event(&bridge, drain) => {}
        () = stop.cancelled() => {}
    }

    drop(listener);
    sessions.close();
    drop(tokio::time::timeout(STOP_TIMEOUT, sessions.wait()).await);
}

/// A future that resolves when a lifecycle event occurs.
pub type LifecycleEvent = futures::future::BoxFuture<'static, ()>;

/// The process's lifecycle events.
pub struct LifecycleEvents {
    pub started: LifecycleEvent,
    /// New jobs are rejected after this event.
    pub drain: LifecycleEvent,
    pub stop: CancellationToken,
}

async fn mark_ready_on_start(bridge: &BridgeState, started: LifecycleEvent) {
    started.await;
    if bridge.options.owns_cluster {
        if let Err(error) = bridge.release_inherited().await {
            tracing::warn!(?error, "jobs that earlier clients reserved are requeued only when their TTR expires");
        }
        if let Err(error) = backend::calls::raise_job_limit(&bridge.cluster).await {
            tracing::warn!(?error, "cannot raise the job limit above one million");
        }
    }
    bridge.cluster.mark_ready();
    std::future::pending::<()>().await;
}

async fn drain_on_event(bridge: &Arc<BridgeState>, drain: LifecycleEvent) {
    drain.await;
    tracing::info!("rejecting new jobs");
    bridge.is_draining.store(true, Ordering::Relaxed);
    std::future::pending::<()>().await;
}
