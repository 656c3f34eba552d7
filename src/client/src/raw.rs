//! A single HTTP/1.1 connection for load generators. Unlike [`Client`](crate::Client), it neither follows redirects nor
//! retries requests.

use std::{io, sync::Arc};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Method, Request, Response, body::Incoming, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use raftq_common::net::{Authority, NodeConnection};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

/// The largest valid response is a page of jobs. A response above this limit cannot come from a raftq node.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A keep-alive HTTP/1.1 connection to one node. Concurrent requests take turns.
pub struct RawConnection {
    sender: Mutex<http1::SendRequest<Full<Bytes>>>,
    /// Its errors also reach the requests.
    driver: AbortOnDropHandle<hyper::Result<()>>,
    node: String,
    headers: Arc<str>,
}

/// One request.
#[derive(Clone, Copy, Debug)]
pub struct RawRequest<'a> {
    pub method: &'a Method,
    pub path: &'a str,
    pub key: Option<&'a str>,
    pub local: bool,
    pub timeout_ms: u64,
    pub body: &'a [u8],
}

/// A response with any status.
#[derive(Debug)]
pub struct RawAnswer {
    pub status: u16,
    /// The leader's `host:port`, if the response is a redirect.
    pub leader: Option<String>,
    pub body: Vec<u8>,
}

impl RawConnection {
    pub async fn handshake(NodeConnection { wire, node, headers }: NodeConnection) -> io::Result<Self> {
        let (sender, connection) = http1::handshake(TokioIo::new(wire)).await.map_err(io::Error::other)?;
        let driver = AbortOnDropHandle::new(tokio::spawn(connection));
        let headers = format!("host: {node}\r\n{headers}").into();
        Ok(Self { sender: Mutex::new(sender), driver, node, headers })
    }

    pub fn node(&self) -> &str {
        &self.node
    }

    /// Returns whether the connection has closed, as it does after an error or a canceled request.
    pub fn is_broken(&self) -> bool {
        self.driver.is_finished()
    }

    /// Sends a request and waits for the full response.
    pub async fn exchange(&self, request: RawRequest<'_>) -> io::Result<RawAnswer> {
        let request = request.to_http(request.path, &self.headers)?;
        let mut sender = self.sender.lock().await;
        sender.ready().await.map_err(io::Error::other)?;
        RawAnswer::collect(sender.send_request(request).await.map_err(io::Error::other)?).await
    }
}

impl RawRequest<'_> {
    /// Builds the request for `uri`. `header_lines` has the form of [`NodeConnection::headers`].
    pub fn to_http(self, uri: &str, header_lines: &str) -> io::Result<Request<Full<Bytes>>> {
        let common = header_lines.lines().filter_map(|line| line.split_once(": "));
        let specific = [
            self.key.map(|key| ("idempotency-key", key)),
            self.local.then_some(("raftq-consistency", "local")),
            (!self.body.is_empty()).then_some(("content-type", "application/json")),
        ];

        let mut request = Request::builder().method(self.method).uri(uri).header("raftq-timeout-ms", self.timeout_ms);
        for (name, value) in common.chain(specific.into_iter().flatten()) {
            request = request.header(name, value);
        }
        request.body(Full::new(Bytes::copy_from_slice(self.body))).map_err(io::Error::other)
    }
}

impl RawAnswer {
    /// Reads the body of a response whose headers have arrived.
    pub async fn collect(response: Response<Incoming>) -> io::Result<Self> {
        let (head, body) = response.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(io::Error::other)?.to_bytes();

        let location = head.headers.get(header::LOCATION).and_then(|location| location.to_str().ok());
        let leader = location.and_then(Authority::parse).map(|leader| leader.to_string());
        Ok(Self { status: head.status.as_u16(), leader, body: body.into() })
    }
}
