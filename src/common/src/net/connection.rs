//! An open connection to a node, independent of how it was opened and secured.

use std::{io, sync::Arc};

use tokio::io::{AsyncRead, AsyncWrite};

/// The transport, either plaintext or TLS.
pub trait AsyncStream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> AsyncStream for T {}

pub struct NodeConnection {
    pub wire: Box<dyn AsyncStream>,
    /// The node's `host:port`.
    pub node: String,
    /// Header lines for every request, including their line terminators. They can contain a token.
    pub headers: Arc<str>,
}

impl NodeConnection {
    /// Opens a plaintext connection whose requests carry no token.
    pub async fn connect_plain(node: &str) -> io::Result<Self> {
        let stream = super::connect(node).await?;
        stream.set_nodelay(true)?;
        Ok(Self { wire: Box::new(stream), node: node.to_owned(), headers: "".into() })
    }
}
