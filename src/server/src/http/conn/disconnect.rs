//! The client that sent a request. Detects when the client stops sending, so that no handler waits on behalf of a
//! disconnected client.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use raftq_common::tls::MaybeTlsStream;

use super::{client_connection::ClientConnection, http1_stream::Http1Stream};

/// Whether a connection is encrypted.
#[derive(Clone, Copy, Debug, Default)]
pub enum Transport {
    #[default]
    Plaintext,
    Tls,
}

impl Transport {
    pub fn of(stream: &MaybeTlsStream) -> Self {
        if stream.is_tls() { Self::Tls } else { Self::Plaintext }
    }
}

/// The client's side of the connection.
#[derive(Clone, Debug, Default)]
pub struct DisconnectWatcher {
    /// `None` if the connection itself cancels waiting requests when the client disconnects, as with HTTP/2.
    stream: Option<Http1Stream>,
    connection: Option<Arc<ClientConnection>>,
    transport: Transport,
    /// Belongs to one request, because a proxy sends the requests of many clients over one connection.
    has_valid_token: Option<Arc<AtomicBool>>,
}

impl DisconnectWatcher {
    pub fn new(stream: Http1Stream, transport: Transport, connection: Arc<ClientConnection>) -> Self {
        Self { stream: Some(stream), connection: Some(connection), transport, has_valid_token: None }
    }

    /// Creates a caller whose connection cancels waiting requests on disconnect.
    pub fn unwatched(transport: Transport, connection: Arc<ClientConnection>) -> Self {
        Self { transport, connection: Some(connection), ..Self::default() }
    }

    /// Returns whether the client is connected through the admin socket.
    pub fn is_administrator(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.address().is_none())
    }

    /// Returns a flag that is set once this request has presented a valid token.
    pub fn watch_token(&mut self) -> Arc<AtomicBool> {
        Arc::clone(self.has_valid_token.insert(Arc::default()))
    }

    pub fn record_valid_token(&self) {
        if let Some(flag) = &self.has_valid_token {
            flag.store(true, Ordering::Relaxed);
        }
    }

    pub fn connection(&self) -> Option<&Arc<ClientConnection>> {
        self.connection.as_ref()
    }

    pub fn is_local(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.is_local())
    }

    /// Returns the client's address.
    pub fn address(&self) -> Option<String> {
        self.connection.as_ref().map(ToString::to_string)
    }

    /// Returns the URL scheme that the client used. Redirects to the leader use the same scheme.
    pub fn scheme(&self) -> &'static str {
        match self.transport {
            Transport::Plaintext => "http",
            Transport::Tls => "https",
        }
    }

    /// Completes when the client has closed its sending side. The client may have disconnected, or may still be
    /// reading, as `nc -N` does. The handler should therefore stop waiting and respond with the current result.
    pub async fn read_closed(&self) {
        match &self.stream {
            Some(stream) => stream.read_closed().await,
            None => std::future::pending().await,
        }
    }
}
