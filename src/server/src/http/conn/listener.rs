//! The listener: HTTP/1 and HTTP/2 on one port, with a connection limit and graceful shutdown.

use std::{io, pin::Pin, sync::Arc, time::Duration};

use hyper::{
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use raftq_common::{
    net::Listener,
    tls::{self, MaybeTlsStream, PortTlsMode, TlsPort},
};
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    time::{Instant, interval},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    client_connection::ClientConnection,
    disconnect::{DisconnectWatcher, Transport},
    http1_stream::Http1Stream,
    self_wake::absorb_self_wakes,
    tls_required,
};
use crate::http::middleware::Middleware;

/// The maximum number of in-flight requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 4_096;
const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// The first bytes of every HTTP/2 connection.
const HTTP2_PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The delay before peeking again if too few bytes have arrived. The first bytes normally arrive together.
const PEEK_RETRY_DELAY: Duration = Duration::from_millis(10);
/// A client that has not sent a complete request head within this time is disconnected.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long in-flight requests have to complete at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// How often the listener checks for unauthenticated connections that have timed out.
const ANONYMOUS_SWEEP_INTERVAL: Duration = Duration::from_secs(1);
const HEAD_TOO_LARGE: &[u8] =
    b"HTTP/1.1 431 Request Header Fields Too Large\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

/// Serves until `shutdown`, then lets in-flight requests complete. `port` determines whether TLS is allowed or
/// required.
pub async fn serve(listener: Listener, port: Arc<TlsPort>, middleware: Middleware, shutdown: CancellationToken) {
    let connections = TaskTracker::new();
    let mut plain_shutdown = shutdown.child_token();
    let mut tls_changes = port.watch_config();
    let http = Arc::clone(&middleware.http);
    let mut sweep_timer = interval(ANONYMOUS_SWEEP_INTERVAL);

    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            Ok(()) = tls_changes.changed() => {
                // Plaintext connections that are already open must not outlast the change.
                if port.mode() == PortTlsMode::Require {
                    std::mem::replace(&mut plain_shutdown, shutdown.child_token()).cancel();
                }
                continue;
            }
            accepted = listener.accept() => accepted,
            _ = sweep_timer.tick() => {
                http.strangers.close_expired(Instant::now());
                http.refusals.roll_window(Instant::now());
                continue;
            }
        };

        let (stream, address, permit) = accepted;
        let connection = Arc::new(http.new_connection(&stream, address).with_permit(permit));
        let signals = ShutdownSignals { plain: plain_shutdown.clone(), secure: shutdown.clone() };
        let task = serve_connection(stream, Arc::clone(&connection), Arc::clone(&port), middleware.clone(), signals);
        // The connection limits evict a client by aborting its task.
        connection.register_task(connections.spawn(task).abort_handle());
    }

    // Each connection enforces the grace period itself. The longer timeout is only a backstop.
    connections.close();
    if tokio::time::timeout(SHUTDOWN_GRACE * 2, connections.wait()).await.is_err() {
        tracing::warn!("some connections did not close in time");
    }
}

/// The shutdown signals for plaintext and TLS connections. The first bytes determine which signal applies.
struct ShutdownSignals {
    /// Also canceled when the port starts to require TLS.
    plain: CancellationToken,
    secure: CancellationToken,
}

async fn serve_connection(
    stream: TcpStream,
    connection: Arc<ClientConnection>,
    port: Arc<TlsPort>,
    middleware: Middleware,
    shutdown: ShutdownSignals,
) {
    // The kernel would otherwise hold megabytes for each slow reader, and charge them to the node's cgroup.
    let limited = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
    if let Err(error) = limited.and(stream.set_nodelay(true)) {
        tracing::debug!(%error, "connection closed immediately");
        return;
    }

    // The connection stays open, because a token or a probe can still be accepted, and other requests get an
    // explanation.
    if let Some(users) = &middleware.http.local_users
        && let Err(rejection) = users.admit(&stream).await
    {
        connection.reject_local_user(rejection);
    }

    let protocol = tokio::select! {
        protocol = tokio::time::timeout(HEAD_TIMEOUT, DetectedProtocol::detect(&stream)) => protocol,
        () = shutdown.secure.cancelled() => return,
    };
    let ShutdownSignals { plain, secure } = shutdown;
    let is_plain = matches!(protocol, Ok(Ok(DetectedProtocol::Http1 | DetectedProtocol::Http2)));
    let _plaintext_guard = is_plain.then(|| port.track_plaintext(&stream));

    // All branches except plaintext HTTP/1 are boxed, so that its many connections do not reserve memory for them.
    match protocol {
        // A load balancer is checking whether this port is open.
        Ok(Ok(DetectedProtocol::Closed)) => {}
        Ok(Ok(DetectedProtocol::Tls)) => Box::pin(serve_tls(stream, connection, port, middleware, secure)).await,
        Ok(Ok(_)) if port.mode() == PortTlsMode::Require => Box::pin(tls_required::reject_plaintext(stream)).await,
        Ok(Ok(DetectedProtocol::Http1)) => serve_http1(stream.into(), connection, middleware, plain).await,
        Ok(Ok(DetectedProtocol::Http2)) => Box::pin(serve_http2(stream.into(), connection, middleware, plain)).await,
        Ok(Err(error)) => tracing::debug!(%error, "connection closed immediately"),
        Err(_) => tracing::debug!("no request was received"),
    }
}

/// The protocol of a connection, detected from the first bytes.
#[derive(Debug, PartialEq, Eq)]
enum DetectedProtocol {
    /// The connection closed before sending any bytes.
    Closed,
    Tls,
    Http2,
    /// Any other bytes. hyper rejects them if they are not a request.
    Http1,
}

impl DetectedProtocol {
    /// Peeks, so the bytes stay in the socket. Bytes that were read would have to be prepended to the rest of the
    /// stream, and each connection would keep a buffer of twice the size.
    async fn detect(stream: &TcpStream) -> io::Result<Self> {
        let mut bytes = [0; HTTP2_PREFACE.len()];
        loop {
            let length = stream.peek(&mut bytes).await?;
            let bytes = &bytes[..length];
            if length == 0 {
                return Ok(Self::Closed);
            }
            if tls::is_client_hello(bytes) {
                return Ok(Self::Tls);
            }
            if !HTTP2_PREFACE.starts_with(bytes) {
                return Ok(Self::Http1);
            }
            if length == HTTP2_PREFACE.len() {
                return Ok(Self::Http2);
            }

            // The peeked bytes keep the socket readable, so waiting for readiness would spin.
            tokio::time::sleep(PEEK_RETRY_DELAY).await;
        }
    }
}

async fn serve_tls(
    socket: TcpStream,
    connection: Arc<ClientConnection>,
    port: Arc<TlsPort>,
    middleware: Middleware,
    shutdown: CancellationToken,
) {
    let Some(config) = port.config().server.clone() else {
        let client =
            socket.peer_addr().map_or_else(|_| "somewhere".to_owned(), |from| from.ip().to_canonical().to_string());
        let error = io::Error::new(io::ErrorKind::InvalidData, "the client uses TLS, but this port does not");
        port.log_rejection(&format!("rejected a client at {client}"), &error);
        return tls::send_no_tls_alert(socket).await;
    };

    let accepted = tokio::select! {
        accepted = tls::accept(config, socket) => accepted,
        () = shutdown.cancelled() => return,
    };
    match accepted {
        Ok(stream) if stream.is_http2() => serve_http2(stream, connection, middleware, shutdown).await,
        Ok(stream) => serve_http1(stream, connection, middleware, shutdown).await,
        Err(error) => tracing::debug!(%error, "the TLS handshake failed"),
    }
}

async fn serve_http1(
    stream: MaybeTlsStream,
    connection: Arc<ClientConnection>,
    middleware: Middleware,
    shutdown: CancellationToken,
) {
    let transport = Transport::of(&stream);
    let mut stream = Http1Stream::new(stream, Arc::clone(&connection));
    let watcher = DisconnectWatcher::new(stream.clone(), transport, Arc::clone(&connection));

    // A client that closes its sending side still receives the response. Waiting handlers detect the half-close through
    // `watcher`. `pipeline_flush` stays off, because it would withhold a response while a later pipelined request waits.
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).half_close(true);

    let service = service_fn(move |request| middleware.handle(request, watcher.clone()));
    serve_until_shutdown(
        builder.serve_connection(TokioIo::new(stream.clone()), service),
        |served| served.graceful_shutdown(),
        shutdown,
    )
    .await;

    // hyper saw an exhausted budget only as a read error, and has sent no response.
    if connection.read_budget() == Some(0) {
        // The connection closes whether or not the client receives this response.
        _ = stream.write_all(HEAD_TOO_LARGE).await.and(stream.shutdown().await);
    }
}

async fn serve_http2(
    stream: MaybeTlsStream,
    connection: Arc<ClientConnection>,
    middleware: Middleware,
    shutdown: CancellationToken,
) {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).max_concurrent_streams(STREAMS_MAX);

    connection.mark_multiplexed();
    let watcher = DisconnectWatcher::unwatched(Transport::of(&stream), connection);
    let service = service_fn(move |request| middleware.handle(request, watcher.clone()));
    serve_until_shutdown(
        builder.serve_connection(TokioIo::new(stream), service),
        |served| served.graceful_shutdown(),
        shutdown,
    )
    .await;
}

async fn serve_until_shutdown<C: Future<Output = hyper::Result<()>>>(
    connection: C,
    shut_down_gracefully: impl FnOnce(Pin<&mut C>),
    shutdown: CancellationToken,
) {
    tokio::pin!(connection);
    let result = tokio::select! {
        result = absorb_self_wakes(connection.as_mut()) => Some(result),
        () = shutdown.cancelled() => None,
    };

    let result = match result {
        Some(result) => result,
        None => {
            shut_down_gracefully(connection.as_mut());
            // Only long polls outlast the grace period. Their clients retry on another node.
            tokio::time::timeout(SHUTDOWN_GRACE, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "connection closed");
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt, net::TcpListener};

    use super::*;

    /// Detects the protocol when the first bytes arrive in two chunks and the first chunk is ambiguous.
    async fn detect_in_chunks(first: &[u8], second: &[u8]) -> DetectedProtocol {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let mut protocol = std::pin::pin!(DetectedProtocol::detect(&stream));
        client.write_all(first).await.unwrap();
        stream.readable().await.unwrap();
        assert!(futures::poll!(protocol.as_mut()).is_pending());
        client.write_all(second).await.unwrap();
        drop(client);
        protocol.await.unwrap()
    }

    #[tokio::test]
    async fn protocol_is_detected_across_chunks() {
        assert_eq!(detect_in_chunks(&HTTP2_PREFACE[..1], &HTTP2_PREFACE[1..]).await, DetectedProtocol::Http2);
        assert_eq!(detect_in_chunks(&HTTP2_PREFACE[..23], &HTTP2_PREFACE[23..]).await, DetectedProtocol::Http2);
        assert_eq!(detect_in_chunks(b"P", b"OST /v1/jobs HTTP/1.1\r\n").await, DetectedProtocol::Http1);
        assert_eq!(detect_in_chunks(b"PR", b"OPFIND / HTTP/1.1\r\n").await, DetectedProtocol::Http1);
    }

    #[tokio::test]
    async fn empty_connection_is_not_counted_as_plaintext_client() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        drop(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
        let (stream, _) = listener.accept().await.unwrap();
        assert_eq!(DetectedProtocol::detect(&stream).await.expect("ended in order"), DetectedProtocol::Closed);
    }
}
