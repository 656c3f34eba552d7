//! An open connection to a node, independent of how it was opened and secured.

use std::sync::Arc;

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
