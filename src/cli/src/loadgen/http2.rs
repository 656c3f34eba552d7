//! An HTTP/2 connection, on which each request is a stream.

use std::{io, sync::Arc};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, client::conn::http2, header};
use hyper_util::rt::{TokioExecutor, TokioIo};
use raftq_client::raw::{
    connection::{RESPONSE_BYTES_MAX, RawRequest},
    pipelined::PipelinedAnswer,
};
use raftq_common::net::{Authority, NodeConnection};

pub struct Http2Connection {
    sender: http2::SendRequest<Full<Bytes>>,
    pub node: String,
    /// As [`NodeConnection::headers`].
    headers: Arc<str>,
}

impl Http2Connection {
    pub async fn handshake(NodeConnection { wire, node, headers }: NodeConnection) -> io::Result<Self> {
        let made = http2::handshake(TokioExecutor::new(), TokioIo::new(wire)).await;
        let (sender, connection) = made.map_err(io::Error::other)?;
        // The task exits when the sender is dropped. Connection errors surface through the requests.
        tokio::spawn(connection);
        Ok(Self { sender, node, headers })
    }

    pub fn is_broken(&self) -> bool {
        self.sender.is_closed()
    }

    pub async fn exchange(&self, asked: RawRequest<'_>) -> io::Result<PipelinedAnswer> {
        let request = Request::builder().method(asked.method).uri(format!("http://{}{}", self.node, asked.path));
        let own = [
            asked.key.map(|key| ("idempotency-key", key)),
            asked.local.then_some(("raftq-consistency", "local")),
            (!asked.body.is_empty()).then_some(("content-type", "application/json")),
        ];
        let common = self.headers.lines().filter_map(|line| line.split_once(": "));
        let headers =
            common.filter(|(name, _)| !name.eq_ignore_ascii_case("connection")).chain(own.into_iter().flatten());
        let request = headers.fold(request, |request, (name, value)| request.header(name, value));
        let body = Full::new(Bytes::copy_from_slice(asked.body));
        let request = request.header("raftq-timeout-ms", asked.timeout_ms).body(body).map_err(io::Error::other)?;
        let (head, body) = self.sender.clone().send_request(request).await.map_err(io::Error::other)?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(io::Error::other)?.to_bytes();
        let location =
            head.headers.get(header::LOCATION).and_then(|location| Authority::parse(location.to_str().ok()?));
        let leader = location.map(|location| location.to_string());
        Ok(PipelinedAnswer { status: head.status.as_u16(), leader, body: body.to_vec() })
    }
}
