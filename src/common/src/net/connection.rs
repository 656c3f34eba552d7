//! An open connection to a node, independent of how it was opened and secured.

use std::{io, sync::Arc};

use tokio::io::{AsyncRead, AsyncWrite};

/// The transport, either plaintext or TLS.
pub trait Wire: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Wire for T {}

pub struct Opened {
    pub wire: Box<dyn Wire>,
    /// The node's `host:port`.
    pub node: String,
    /// Header lines for every request, including their line terminators. They can contain a token.
    pub headers: Arc<str>,
}

impl Opened {
    /// Opens a plaintext connection whose requests carry no token.
    pub async fn plain(node: &str) -> io::Result<Self> {
        let stream = super::connect(node).await?;
        stream.set_nodelay(true)?;
        Ok(Self { wire: Box::new(stream), node: node.to_owned(), headers: "".into() })
    }
}
