//! An HTTP/2 connection, on which each request is a stream.

use std::{io, sync::Arc};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{client::conn::http2, header};
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftq_client::raw::{RawAnswer, RawRequest};
use raftq_common::net::NodeConnection;

pub struct Http2Connection {
    sender: http2::SendRequest<Full<Bytes>>,
    pub node: String,
    /// As [`NodeConnection::headers`].
    headers: Arc<str>,
}

impl Http2Connection {
    pub async fn handshake(NodeConnection { wire, node, headers }: NodeConnection) -> io::Result<Self> {
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(wire)).await;
        let (sender, connection) = handshake.map_err(io::Error::other)?;
        // The task exits when the sender is dropped. Connection errors surface through the requests.
        tokio::spawn(connection);
        Ok(Self { sender, node, headers })
    }

    pub fn is_broken(&self) -> bool {
        self.sender.is_closed()
    }

    pub async fn exchange(&self, raw: RawRequest<'_>) -> io::Result<RawAnswer> {
        let mut request = raw.to_http(&format!("http://{}{}", self.node, raw.path), &self.headers)?;
        request.headers_mut().remove(header::CONNECTION);
        RawAnswer::collect(self.sender.clone().send_request(request).await.map_err(io::Error::other)?).await
    }
}
