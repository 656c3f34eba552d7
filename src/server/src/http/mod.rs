//! The HTTP API (docs/clients/http.md): JSON over HTTP/1 and HTTP/2.
//!
//! ```text
//!   listener ─► hyper ─► middleware ─► router ─► handler: decode ─► one call ─► encode
//!                            └─ frequent calls ──►│                    │
//!                                             api types      Node::propose, Node::view
//!
//!   applied batches ─► waiters ─► waiting claims, waits for a job, event streams
//! ```
//!
//! A handler decodes the request, makes one call and encodes the response. Handlers contain no policy, so another API
//! can exist alongside this API. Response content is computed in [`crate::views`], which is independent of HTTP.
//! Handlers know the leader only in order to send writes there. [`crate::waiters`] wakes waiting requests when log
//! entries are applied, so ten thousand waiting requests cost nothing while the queue is idle.

mod apply_hooks;
mod auth;
mod conn;
mod error;
mod fast_routes;
mod handlers;
pub(crate) mod member_probe;
mod members_header;
mod metrics;
mod middleware;
mod output;
mod peers;
mod request;
mod response_body;
mod router;
mod state;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use hyper_util::service::TowerToHyperService;
use raftq_common::{net::Listener, task};
use tokio_util::sync::CancellationToken;

use self::conn::{admin_socket, listener};
use crate::{
    history,
    waiters::{self, ApplyHook},
};

pub use crate::history::delete_history as forget_history;
pub use crate::waiters::ShutdownRecorder;
pub use auth::bootstrap::BootstrapConfig;
pub use conn::admin_socket::SOCKET as ADMIN_SOCKET;
pub use output::local_pool::{LiveOutput, LiveText, LocalPool};
pub use state::{HttpConfig, HttpState};

/// Serves the API until `shutdown`, then lets in-flight requests complete.
pub async fn run(listener: impl Into<Listener>, mut config: HttpConfig, shutdown: CancellationToken) {
    let administrators = config.administrators.take();
    let port = Arc::clone(&config.tls.api);
    let listener: Listener = listener.into();
    let mut http = HttpState::new(config);
    http.local_users = listener.local_users().cloned();
    let http = Arc::new(http);

    // Load the tokens before the first request, which would otherwise be admitted without a token.
    http.refresh_authenticator();

    // The waiters outlive the listener, because in-flight requests may still depend on them.
    let waiters_stop = CancellationToken::new();
    let node = http.node.clone();
    let on_apply = {
        let http = Arc::clone(&http);
        move |hook: ApplyHook<'_>| http.handle_apply_hook(hook)
    };
    let batches = http.waiters.start(&node, |batch| http.activity.add_batch(batch));
    http.activity.end_replay();

    let waiters = waiters::run(node.clone(), Arc::clone(&http.waiters), batches, on_apply, waiters_stop.clone());
    let waiters = task::spawn(node.supervise("the task that wakes waiting requests", waiters));
    let history =
        history::run(node.clone(), Arc::clone(&http.waiters), Arc::clone(&http.history), waiters_stop.clone());
    let history = task::spawn(node.supervise("the record of the last day", history));
    let activity = Arc::clone(&http.activity).run(node.clone(), waiters_stop.clone());
    let activity = task::spawn(node.supervise("the task that counts attempts", activity));
    let long_polls = task::spawn(complete_long_polls(Arc::clone(&http), shutdown.clone()));

    let middleware = middleware::Middleware { router: TowerToHyperService::new(router::router(&http)), http };
    let admin_task = administrators.map(|socket| {
        let serving = admin_socket::serve(socket, middleware.clone(), shutdown.clone());
        task::spawn(node.supervise("the administrator's socket", serving))
    });
    listener::serve(listener, port, middleware, shutdown).await;

    waiters_stop.cancel();
    for task in [waiters, history, activity, long_polls].into_iter().chain(admin_task) {
        if let Err(error) = task.await {
            tracing::error!(%error, "a task of the HTTP server failed");
        }
    }
}

/// Completes long polls at shutdown, because they would delay it. Their clients retry on another node.
async fn complete_long_polls(http: Arc<HttpState>, shutdown: CancellationToken) {
    shutdown.cancelled().await;
    http.waiters.shut_down();
}
