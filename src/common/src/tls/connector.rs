//! A connector that adds TLS support to hyper's clients.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use hyper::Uri;
use hyper_util::{
    client::legacy::connect::{Connected, Connection},
    rt::TokioIo,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, UnixStream},
};
use tokio_util::either::Either;
use tower_service::Service;

use super::{handshake::TrustStore, mode::PortTlsMode, port::TlsPort, stream::MaybeTlsStream};
use crate::net::{self, connect_to_socket, socket_path};

type ConnectFuture = Pin<Box<dyn Future<Output = io::Result<TokioIo<NodeStream>>> + Send>>;

/// Connects to the host and port in a URI. The port is required. The scheme is ignored, because the connector's
/// settings determine whether TLS is used.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    mode: ConnectorMode,
}

#[derive(Clone, Debug, Default)]
enum ConnectorMode {
    #[default]
    Plain,
    Secure(TrustStore),
    /// Follows the current settings of this node's API port.
    Node(Arc<TlsPort>),
}

impl Connector {
    /// `trust` determines which certificates are accepted. With `None`, connections use plaintext.
    pub fn new(trust: Option<TrustStore>) -> Self {
        Self { mode: trust.map_or(ConnectorMode::Plain, ConnectorMode::Secure) }
    }

    /// Creates a connector for the API ports of other nodes, which uses the TLS settings of this node's API port.
    pub fn for_node(own: Arc<TlsPort>) -> Self {
        Self { mode: ConnectorMode::Node(own) }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<NodeStream>;
    type Error = io::Error;
    type Future = ConnectFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> ConnectFuture {
        if let Some(path) = uri.host().and_then(socket_path) {
            return Box::pin(
                async move { Ok(TokioIo::new(NodeStream(Either::Right(connect_to_socket(&path).await?)))) },
            );
        }
        match &self.mode {
            ConnectorMode::Plain => Box::pin(connect_plain(uri)),
            ConnectorMode::Secure(trust) => {
                let trust = trust.clone();
                Box::pin(async move { connect_tls(&trust, &uri, connect(&uri).await?).await })
            }
            ConnectorMode::Node(own) => Box::pin(connect_with_port_config(Arc::clone(own), uri)),
        }
    }
}

async fn connect_with_port_config(own: Arc<TlsPort>, uri: Uri) -> io::Result<TokioIo<NodeStream>> {
    let port_config = own.config();
    let Some(config) = port_config.client.clone() else { return connect_plain(uri).await };
    // A failure to connect is unrelated to TLS, so it does not trigger the plaintext fallback.
    let socket = connect(&uri).await?;
    match connect_tls(&TrustStore::from_config(config), &uri, socket).await {
        Err(_) if port_config.mode == PortTlsMode::Optional => connect_plain(uri).await,
        Err(error) => {
            let address = uri.authority().map_or("", |authority| authority.as_str());
            own.log_rejection(&format!("cannot forward requests to the node at {address}"), &error);
            Err(error)
        }
        greeted => greeted,
    }
}

async fn connect(uri: &Uri) -> io::Result<TcpStream> {
    let address = uri.authority().ok_or(io::ErrorKind::InvalidInput)?;
    let socket = net::connect(address.as_str()).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

async fn connect_plain(uri: Uri) -> io::Result<TokioIo<NodeStream>> {
    Ok(TokioIo::new(NodeStream(Either::Left(connect(&uri).await?.into()))))
}

async fn connect_tls(trust: &TrustStore, uri: &Uri, socket: TcpStream) -> io::Result<TokioIo<NodeStream>> {
    let stream = trust.connect(uri.host().unwrap_or_default(), socket).await?;
    Ok(TokioIo::new(NodeStream(Either::Left(stream))))
}

/// A connection to a node: over the network, or to the socket in its data directory.
#[derive(Debug)]
pub struct NodeStream(Either<MaybeTlsStream, UnixStream>);

impl AsyncRead for NodeStream {
    fn poll_read(mut self: Pin<&mut Self>, task: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(task, into)
    }
}

impl AsyncWrite for NodeStream {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(task, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(task, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(task)
    }
}

impl Connection for NodeStream {
    /// Attaches the peer's [`std::net::SocketAddr`], because a name can have several addresses.
    fn connected(&self) -> Connected {
        let Either::Left(stream) = &self.0 else { return Connected::new() };
        stream.socket().peer_addr().map_or_else(|_| Connected::new(), |peer| Connected::new().extra(peer))
    }
}
