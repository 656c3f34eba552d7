//! The current TLS mode and certificate of a port. Both can change while the node runs.

use std::{collections::BTreeSet, io, net::IpAddr, sync::Arc, time::Duration};

use rustls::{ClientConfig, ServerConfig, pki_types::CertificateDer};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::watch,
    time::Instant,
};

use super::{
    external::ExternalCertificate,
    files::Credentials,
    handshake::{accept, connect_tls, explain_error, is_client_hello},
    handshake_limit::PendingHandshakes,
    mode::PortTlsMode,
    peer::peer_node_id,
    peer_names::PeerNamePattern,
    plaintext_tracker::{PlaintextGuard, PlaintextTracker},
    stream::MaybeTlsStream,
};
use crate::{
    net::{connect, round_trip_time},
    sync::Mutex,
};

/// The byte that a node sends after accepting the certificate of a connecting node. In TLS 1.3, the connecting node
/// would otherwise learn of a rejection only on its first request.
const ACCEPTED_BYTE: u8 = 1;
/// The placeholder server name for peer connections. It is ignored, because the ID in the certificate identifies the
/// node.
const PLACEHOLDER_SERVER_NAME: &str = "raftq.internal";
/// How long a plaintext connection is used before TLS is tried again.
const TLS_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of distinct errors to log. More than this indicates noise from outside the cluster.
const REPORTED_MAX: usize = 100;
const TLS_REQUIRED_MESSAGE: &str = "this node requires TLS on the peer port; configure [tls] on every node, with peer_mode = \"optional\" or \
     \"require\"";

/// The TLS configuration of a port.
#[derive(Clone, Debug, Default)]
pub struct PortConfig {
    pub mode: PortTlsMode,
    pub server: Option<Arc<ServerConfig>>,
    pub client: Option<Arc<ClientConfig>>,
    /// The credentials from which `server` and `client` were built.
    pub credentials: Option<Credentials>,
    /// The certificate of an external CA, which `server` presents for its hostnames.
    pub external: Option<ExternalCertificate>,
    /// The name pattern of peer certificates. `None` for the client port.
    pub names: Option<PeerNamePattern>,
    /// This node's advertised host, if the certificate does not cover it.
    pub refused_at: Option<String>,
}

impl PortConfig {
    /// Whether a connection established under this configuration might be rejected under `new`.
    fn is_invalidated_by(&self, new: &Self, is_plain: bool) -> bool {
        self.authorities() != new.authorities() || is_plain && self.mode != new.mode
    }

    fn authorities(&self) -> Option<&[CertificateDer<'static>]> {
        self.credentials.as_ref().map(|credentials| &*credentials.authorities)
    }
}

/// Notifies about changes to a port's TLS configuration.
pub type PortConfigWatch = watch::Receiver<Arc<PortConfig>>;

#[derive(Debug, Default)]
pub struct TlsPort {
    config: watch::Sender<Arc<PortConfig>>,
    /// What [`Self::log_rejection`] has logged.
    reported: Mutex<BTreeSet<String>>,
    plain: Arc<PlaintextTracker>,
    strangers: PendingHandshakes,
}

/// A connection between nodes.
#[derive(Debug)]
pub struct PeerStream {
    pub stream: MaybeTlsStream,
    pub facts: PeerIdentity,
    /// The round-trip time to the peer, measured when this node connected.
    pub round_trip: Option<Duration>,
}

/// What is known about the other side of a connection.
#[derive(Debug, Default)]
pub struct PeerIdentity {
    /// The node ID in the peer's certificate. `None` if the peer presented no certificate.
    pub node: Option<u64>,
    /// The reason for rejecting the peer's requests, if any.
    pub refusal: Option<&'static str>,
    /// The configuration under which the connection was established.
    config: Arc<PortConfig>,
    /// When to try TLS again, if this connection fell back to plaintext.
    plain_until: Option<Instant>,
    _seen: Option<PlaintextGuard>,
}

impl PeerIdentity {
    /// Describes a plaintext connection established under `config`.
    pub(super) fn plain(config: &Arc<PortConfig>) -> Self {
        Self { config: Arc::clone(config), ..Self::default() }
    }
}

impl From<TcpStream> for PeerStream {
    fn from(socket: TcpStream) -> Self {
        Self { stream: socket.into(), facts: PeerIdentity::default(), round_trip: None }
    }
}

impl TlsPort {
    pub fn new(config: PortConfig) -> Self {
        Self { config: watch::Sender::new(Arc::new(config)), ..Self::default() }
    }

    pub fn config(&self) -> Arc<PortConfig> {
        Arc::clone(&self.config.borrow())
    }

    pub fn mode(&self) -> PortTlsMode {
        self.config.borrow().mode
    }

    pub fn watch_config(&self) -> PortConfigWatch {
        self.config.subscribe()
    }

    /// Applies `config` to new connections. Open connections are replaced if the new configuration might reject them.
    pub fn set_config(&self, config: PortConfig) {
        self.config.send_replace(Arc::new(config));
    }

    /// Whether a connection may still be used. If not, a new one takes its place.
    pub fn is_current(&self, facts: &PeerIdentity) -> bool {
        let now = self.config.borrow();
        let is_overtaken =
            !Arc::ptr_eq(&facts.config, &now) && facts.config.is_invalidated_by(&now, facts.node.is_none());
        !is_overtaken && facts.plain_until.is_none_or(|until| Instant::now() < until)
    }

    /// Logs why a certificate was rejected, once per cause. Ordinary disconnects are not logged.
    pub fn log_rejection(&self, description: &str, error: &io::Error) {
        if !matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::PermissionDenied) {
            return;
        }
        let cause = format!("{description}: {error}");
        let mut reported = self.reported.lock();
        if reported.len() < REPORTED_MAX && reported.insert(cause.clone()) {
            tracing::warn!("{cause}");
        }
    }

    /// Records a plaintext connection if this port is in `optional` mode.
    pub fn track_plaintext(&self, socket: &TcpStream) -> Option<PlaintextGuard> {
        if self.mode() != PortTlsMode::Optional {
            return None;
        }
        Some(self.plain.track(socket.peer_addr().ok()?.ip().to_canonical()))
    }

    /// Returns the addresses with a plaintext connection that is open or was closed less than `within` ago.
    pub fn recent_plaintext_addresses(&self, within: Duration) -> Vec<IpAddr> {
        self.plain.recent(within)
    }

    /// Accepts a connection from another node. If TLS is enabled on this port, waits for the first byte.
    pub async fn accept_peer(&self, socket: TcpStream) -> io::Result<PeerStream> {
        match self.mode() {
            PortTlsMode::Off => self.identify(socket).await,
            PortTlsMode::Optional | PortTlsMode::Require => self.strangers.admit(self.identify(socket)).await,
        }
    }

    async fn identify(&self, socket: TcpStream) -> io::Result<PeerStream> {
        let mut first = [0];
        // With TLS off, the caller reads the first frame directly.
        if self.mode() != PortTlsMode::Off && socket.peek(&mut first).await? == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it closed the connection without sending data"));
        }

        // Read the configuration after waiting, because it might have changed while the peer was idle.
        let config = self.config();
        let facts = PeerIdentity::plain(&config);
        let (Some(server), Some(names)) = (&config.server, &config.names) else {
            return Ok(PeerStream { facts, ..socket.into() });
        };
        if !is_client_hello(&first) {
            let refusal = (config.mode == PortTlsMode::Require).then_some(TLS_REQUIRED_MESSAGE);
            let facts = PeerIdentity { refusal, _seen: self.track_plaintext(&socket), ..facts };
            return Ok(PeerStream { facts, ..socket.into() });
        }

        let mut stream = accept(Arc::clone(server), socket).await?;
        let node = Some(peer_node_id(&stream, names)?);
        stream.write_all(&[ACCEPTED_BYTE]).await?;
        stream.flush().await?;
        Ok(PeerStream { stream, facts: PeerIdentity { node, ..facts }, round_trip: None })
    }

    /// Connects to another node.
    pub async fn connect_peer(&self, address: &str) -> io::Result<PeerStream> {
        let config = self.config();
        let facts = PeerIdentity::plain(&config);
        let socket = connect(address).await?;
        let round_trip = round_trip_time(&socket).ok();
        let (Some(client), Some(names)) = (&config.client, &config.names) else {
            return Ok(PeerStream { facts, round_trip, ..socket.into() });
        };

        match connect_peer_tls(Arc::clone(client), names, socket).await {
            Ok((stream, node)) => {
                Ok(PeerStream { stream, facts: PeerIdentity { node: Some(node), ..facts }, round_trip })
            }
            Err(error) if config.mode == PortTlsMode::Optional => {
                tracing::debug!(%address, %error, "this peer does not use TLS yet");
                let plain_until = Some(Instant::now() + TLS_RETRY_INTERVAL);
                Ok(PeerStream { facts: PeerIdentity { plain_until, ..facts }, ..connect(address).await?.into() })
            }
            Err(error) => {
                self.log_rejection(&format!("cannot establish a TLS connection to the node at {address}"), &error);
                Err(error)
            }
        }
    }
}

async fn connect_peer_tls(
    client: Arc<ClientConfig>,
    names: &PeerNamePattern,
    socket: TcpStream,
) -> io::Result<(MaybeTlsStream, u64)> {
    socket.set_nodelay(true)?;
    let mut stream = connect_tls(client, PLACEHOLDER_SERVER_NAME, socket).await?;
    let node = peer_node_id(&stream, names)?;
    stream.read_exact(&mut [0]).await.map_err(explain_error)?;
    Ok((stream, node))
}
