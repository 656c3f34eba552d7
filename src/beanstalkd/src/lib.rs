//! A bridge that serves the beanstalkd protocol to clients and calls the cluster's HTTP API.
//!
//! ```text
//!   connection ─► wire (lines, bodies) ─► session ─┬─► lane of puts ────────► POST /v1/jobs
//!                                                  ├─► lane of lease calls ─► POST /v1/leases
//!                                                  ├─► waiters ─────────────► POST /v1/claim
//!                                                  └─► reads and the rest
//! ```
//!
//! A tube maps to a queue, a reservation maps to a lease, and job IDs are the same on both sides. A lease is bound only
//! to a deadline, whereas beanstalkd also binds a reservation to a connection. This module therefore tracks the
//! reserved jobs and releases them when their connection closes. If this process crashes, the jobs are requeued when
//! their leases expire.
//!
//! This module does not depend on node internals. `docs/coming-from.md` lists the differences from beanstalkd.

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

use self::session::state::Door;
pub use self::{
    backend::PATIENCE,
    session::{
        listener::{Address, Bound, Listener},
        state::Options,
        stats::VERSION,
    },
};
use raftq_client::Client;

/// Printed before the process aborts because a task panicked. The other tasks would otherwise wait indefinitely.
const FAILURE: &str = "a part of the bridge has failed; the process ends, and its jobs run again when their leases end";
/// How long shutdown waits for the remaining clients' jobs to be released.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay after a failed `accept`, which is usually caused by too many open connections.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves clients until `stop`, then closes their connections and releases their jobs. Commands received before the
/// cluster has `started` wait for startup to complete.
pub async fn serve(listener: Listener, client: Client, options: Options, events: Events) {
    let Events { started, drain, stop } = events;
    let door = Door::new(client, options);
    let sessions = TaskTracker::new();
    let accepting = async {
        loop {
            match listener.accept().await {
                Ok(stream) => stream.serve(&door, &sessions, &stop),
                Err(error) => {
                    tracing::warn!(%error, "a connection was not accepted");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    };
    tokio::select! {
        () = accepting => {}
        () = open_when_started(&door, started) => {}
        () = drain_when_told(&door, drain) => {}
        () = stop.cancelled() => {}
    }
    drop(listener);
    sessions.close();
    drop(tokio::time::timeout(STOP_TIMEOUT, sessions.wait()).await);
}

/// A future that resolves when a lifecycle event occurs.
pub type Event = futures::future::BoxFuture<'static, ()>;

/// The process's lifecycle events.
pub struct Events {
    pub started: Event,
    /// New jobs are rejected after this event.
    pub drain: Event,
    pub stop: CancellationToken,
}

async fn open_when_started(door: &Door, started: Event) {
    started.await;
    if door.options.owns_cluster {
        if let Err(trouble) = door.release_inherited().await {
            tracing::warn!(?trouble, "jobs that earlier clients held come back only when their ttr ends");
        }
        if let Err(trouble) = door.raise_limit().await {
            tracing::warn!(?trouble, "there is room for a million jobs only");
        }
    }
    door.cluster.open();
    std::future::pending::<()>().await;
}

async fn drain_when_told(door: &Arc<Door>, drain: Event) {
    drain.await;
    tracing::info!("new jobs are refused from now on");
    door.is_draining.store(true, Ordering::Relaxed);
    std::future::pending::<()>().await;
}
