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
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(wire)).await;
        let (sender, connection) = handshake.map_err(io::Error::other)?;
        // The task exits when the sender is dropped. Connection errors surface through the requests.
        tokio::spawn(connection);
        Ok(Self { sender, node, headers })
    }

    pub fn is_broken(&self) -> bool {
        self.sender.is_closed()
    }

    pub async fn exchange(&self, raw: RawRequest<'_>) -> io::Result<PipelinedAnswer> {
        let request = Request::builder().method(raw.method).uri(format!("http://{}{}", self.node, raw.path));
        let specific = [
            raw.key.map(|key| ("idempotency-key", key)),
            raw.local.then_some(("raftq-consistency", "local")),
            (!raw.body.is_empty()).then_some(("content-type", "application/json")),
        ];
        let common = self.headers.lines().filter_map(|line| line.split_once(": "));
        let headers =
            common.filter(|(name, _)| !name.eq_ignore_ascii_case("connection")).chain(specific.into_iter().flatten());
        let request = headers.fold(request, |request, (name, value)| request.header(name, value));

        let body = Full::new(Bytes::copy_from_slice(raw.body));
        let request = request.header("raftq-timeout-ms", raw.timeout_ms).body(body).map_err(io::Error::other)?;
        let (head, body) = self.sender.clone().send_request(request).await.map_err(io::Error::other)?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(io::Error::other)?.to_bytes();

        let location =
            head.headers.get(header::LOCATION).and_then(|location| Authority::parse(location.to_str().ok()?));
        let leader = location.map(|location| location.to_string());
        Ok(PipelinedAnswer { status: head.status.as_u16(), leader, body: body.to_vec() })
    }
}
