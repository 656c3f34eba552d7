//! The admin socket in the data directory. A user who can open the socket owns the node's files, and is therefore an
//! administrator without a token. The socket is used to create the first token and to replace a lost token.

use std::{pin::pin, sync::Arc, time::Duration};

use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    client_connection::ClientConnection,
    disconnect::{DisconnectWatcher, Transport},
};
use crate::http::middleware::Middleware;

/// The name of the socket in the data directory.
pub const SOCKET: &str = "admin.sock";
/// The delay after a failed accept, because an immediate retry would fail again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long in-flight requests have to complete at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// Serves requests until `shutdown`. There is no connection limit, so an administrator can connect regardless of the
/// number of clients.
pub async fn serve(listener: UnixListener, middleware: Middleware, shutdown: CancellationToken) {
    let connections = TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) => drop(connections.spawn(serve_connection(stream, middleware.clone(), shutdown.clone()))),
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection on the admin socket");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }

    connections.close();
    // Requests that outlast the grace period are dropped when the process exits.
    _ = tokio::time::timeout(SHUTDOWN_GRACE, connections.wait()).await;
}

async fn serve_connection(stream: UnixStream, middleware: Middleware, shutdown: CancellationToken) {
    let uid = stream.peer_cred().map(|peer| peer.uid()).ok();
    tracing::info!(?uid, "accepted a connection on the admin socket");
    let connection = Arc::new(ClientConnection::from_admin_socket(uid));
    let watcher = DisconnectWatcher::unwatched(Transport::Plaintext, connection);
    let service = service_fn(move |request| middleware.handle(request, watcher.clone()));
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new());

    let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let served = tokio::select! {
        served = serving.as_mut() => served,
        () = shutdown.cancelled() => {
            // The request in flight can be the removal that is stopping this node, and its client has no other node.
            serving.as_mut().graceful_shutdown();
            tokio::time::timeout(SHUTDOWN_GRACE, serving).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = served {
        tracing::debug!(%error, "a connection to the admin socket failed");
    }
}
