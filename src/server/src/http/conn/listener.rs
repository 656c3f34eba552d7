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
    client_connection::ClientConnection, disconnect::DisconnectWatcher, http1_stream::Http1Stream, tls_required,
};
use crate::http::middleware::Middleware;

/// The maximum number of in-flight requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 4_096;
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
    let mut plain = shutdown.child_token();
    let mut changes = port.watch_config();
    let (http, mut poll) = (Arc::clone(&middleware.http), interval(ANONYMOUS_SWEEP_INTERVAL));
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            Ok(()) = changes.changed() => {
                if port.mode() == PortTlsMode::Require {
                    std::mem::replace(&mut plain, shutdown.child_token()).cancel();
                }
                continue;
            }
            accepted = listener.accept() => accepted,
            _ = poll.tick() => {
                http.strangers.close_expired(Instant::now());
                http.refusals.roll_window(Instant::now());
                continue;
            }
        };
        let (stream, address, place) = accepted;
        let visitor = Arc::new(http.new_connection(&stream, address).with_seat(place));
        let endings = ShutdownSignals { plain: plain.clone(), secure: shutdown.clone() };
        let client = (stream, Arc::clone(&visitor));
        let serving = connections.spawn(serve_connection(client, Arc::clone(&port), middleware.clone(), endings));
        visitor.register_task(serving.abort_handle());
    }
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
    (stream, visitor): (TcpStream, Arc<ClientConnection>),
    port: Arc<TlsPort>,
    middleware: Middleware,
    endings: ShutdownSignals,
) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "connection closed immediately");
        return;
    }
    if let Some(users) = &middleware.http.local_users
        && let Err(rejection) = users.admit(&stream).await
    {
        visitor.reject_local_user(rejection);
    }
    let beginning = tokio::select! {
        beginning = tokio::time::timeout(HEAD_TIMEOUT, DetectedProtocol::detect(&stream)) => beginning,
        () = endings.secure.cancelled() => return,
    };
    let ShutdownSignals { plain, secure } = endings;
    let is_plain = matches!(beginning, Ok(Ok(DetectedProtocol::Http1 | DetectedProtocol::Http2)));
    let _seen = is_plain.then(|| port.track_plaintext(&stream));
    // The other branches are boxed, so that ten thousand plaintext HTTP/1 connections do not reserve memory for them.
    match beginning {
        // A load balancer is checking whether this port is open.
        Ok(Ok(DetectedProtocol::Closed)) => {}
        Ok(Ok(DetectedProtocol::Tls)) => Box::pin(serve_tls((stream, visitor), port, middleware, secure)).await,
        Ok(Ok(_)) if port.mode() == PortTlsMode::Require => Box::pin(tls_required::reject_plaintext(stream)).await,
        Ok(Ok(DetectedProtocol::Http1)) => serve_http1(stream.into(), visitor, middleware, plain).await,
        Ok(Ok(DetectedProtocol::Http2)) => Box::pin(serve_http2(stream.into(), visitor, middleware, plain)).await,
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
            let begun = stream.peek(&mut bytes).await?;
            let bytes = &bytes[..begun];
            if begun == 0 {
                return Ok(Self::Closed);
            }
            if tls::is_client_hello(bytes) {
                return Ok(Self::Tls);
            }
            if !HTTP2_PREFACE.starts_with(bytes) {
                return Ok(Self::Http1);
            }
            if begun == HTTP2_PREFACE.len() {
                return Ok(Self::Http2);
            }
            tokio::time::sleep(PEEK_RETRY_DELAY).await;
        }
    }
}

async fn serve_tls(
    (socket, visitor): (TcpStream, Arc<ClientConnection>),
    port: Arc<TlsPort>,
    middleware: Middleware,
    shutdown: CancellationToken,
) {
    let Some(config) = port.config().server.clone() else {
        let client =
            socket.peer_addr().map_or_else(|_| "somewhere".to_owned(), |from| from.ip().to_canonical().to_string());
        let mistake = io::Error::new(io::ErrorKind::InvalidData, "the client uses TLS, but this port does not");
        port.log_rejection(&format!("rejected a client at {client}"), &mistake);
        return tls::send_no_tls_alert(socket).await;
    };
    let accepted = tokio::select! {
        accepted = tls::accept(config, socket) => accepted,
        () = shutdown.cancelled() => return,
    };
    match accepted {
        Ok(stream) if stream.is_http2() => serve_http2(stream, visitor, middleware, shutdown).await,
        Ok(stream) => serve_http1(stream, visitor, middleware, shutdown).await,
        Err(error) => tracing::debug!(%error, "the TLS handshake failed"),
    }
}

async fn serve_http1(
    stream: MaybeTlsStream,
    visitor: Arc<ClientConnection>,
    middleware: Middleware,
    shutdown: CancellationToken,
) {
    // `pipeline_flush` stays off, because it would withhold a response while a later pipelined request waits.
    let mut builder = http1::Builder::new();
    let is_secure = stream.is_tls();
    let mut stream = Http1Stream::new(stream, Arc::clone(&visitor));
    let caller = DisconnectWatcher::new(stream.clone(), is_secure, Arc::clone(&visitor));
    // A client that closes its sending side still receives the response. Waiting handlers detect the half-close through
    // `caller`.
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).half_close(true);
    let service = service_fn(move |mut request: hyper::Request<_>| {
        request.extensions_mut().insert(caller.clone());
        middleware.clone().handle(request)
    });
    serve_until_shutdown(
        builder.serve_connection(TokioIo::new(stream.clone()), service),
        |served| served.graceful_shutdown(),
        shutdown,
    )
    .await;
    if visitor.read_budget() == Some(0) {
        // The connection closes whether or not the client receives this response.
        _ = stream.write_all(HEAD_TOO_LARGE).await.and(stream.shutdown().await);
    }
}

async fn serve_http2(
    stream: MaybeTlsStream,
    visitor: Arc<ClientConnection>,
    middleware: Middleware,
    shutdown: CancellationToken,
) {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).max_concurrent_streams(STREAMS_MAX);
    let caller = DisconnectWatcher::unwatched(stream.is_tls(), visitor);
    let service = service_fn(move |mut request: hyper::Request<_>| {
        request.extensions_mut().insert(caller.clone());
        middleware.clone().handle(request)
    });
    serve_until_shutdown(
        builder.serve_connection(TokioIo::new(stream), service),
        |served| served.graceful_shutdown(),
        shutdown,
    )
    .await;
}

async fn serve_until_shutdown<C: Future<Output = hyper::Result<()>>>(
    served: C,
    end_in_order: impl FnOnce(Pin<&mut C>),
    shutdown: CancellationToken,
) {
    tokio::pin!(served);
    let ended = tokio::select! {
        ended = served.as_mut() => Some(ended),
        () = shutdown.cancelled() => None,
    };
    let ended = match ended {
        Some(ended) => ended,
        None => {
            end_in_order(served.as_mut());
            // Only long polls outlast the grace period. Their clients retry on another node.
            tokio::time::timeout(SHUTDOWN_GRACE, served).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "connection closed");
    }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt, net::TcpListener};

    use super::*;

    /// Detects the protocol when the first bytes arrive in two chunks and the first chunk is ambiguous.
    async fn made_of(first: &[u8], second: &[u8]) -> DetectedProtocol {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listening");
        let mut client = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("connected");
        let (stream, _) = listener.accept().await.expect("accepted");
        let mut beginning = std::pin::pin!(DetectedProtocol::detect(&stream));
        client.write_all(first).await.expect("written");
        stream.readable().await.expect("arrived");
        assert!(futures::poll!(beginning.as_mut()).is_pending());
        client.write_all(second).await.expect("written");
        drop(client);
        beginning.await.expect("readable")
    }

    #[tokio::test]
    async fn protocol_is_detected_across_chunks() {
        assert_eq!(made_of(&HTTP2_PREFACE[..1], &HTTP2_PREFACE[1..]).await, DetectedProtocol::Http2);
        assert_eq!(made_of(&HTTP2_PREFACE[..23], &HTTP2_PREFACE[23..]).await, DetectedProtocol::Http2);
        assert_eq!(made_of(b"P", b"OST /v1/jobs HTTP/1.1\r\n").await, DetectedProtocol::Http1);
        assert_eq!(made_of(b"PR", b"OPFIND / HTTP/1.1\r\n").await, DetectedProtocol::Http1);
    }

    #[tokio::test]
    async fn empty_connection_is_not_counted_as_plaintext_client() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listening");
        drop(TcpStream::connect(listener.local_addr().expect("an address")).await.expect("connected"));
        let (stream, _) = listener.accept().await.expect("accepted");
        assert_eq!(DetectedProtocol::detect(&stream).await.expect("ended in order"), DetectedProtocol::Closed);
    }
}
