//! Sends one request to one node, over pooled connections. This module knows HTTP, but neither leaders nor keys.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited, combinators::UnsyncBoxBody};
use hyper::{HeaderMap, Request, Response, StatusCode, body::Incoming, http::Extensions};
use hyper_util::{
    client::legacy::{Client as Pool, connect::CaptureConnection},
    rt::{TokioExecutor, TokioTimer},
};
use raftq_common::{
    net::{self, Authority},
    sync::Mutex,
    tls::Connector,
};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::ClientError;
use crate::{raw::RESPONSE_BYTES_MAX, testing::InlineQueue};

const IDLE_MAX: Duration = Duration::from_secs(60);

/// A response with any status.
#[derive(Clone, Debug)]
pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Answer {
    /// Reads the body of a response whose headers have arrived.
    pub(super) async fn collect(response: Response<Incoming>, end: Instant) -> Result<Self, TransportError> {
        let (parts, body) = response.into_parts();
        match tokio::time::timeout_at(end, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await {
            Ok(Ok(body)) => Ok(Self { status: parts.status, headers: parts.headers, body: body.to_bytes() }),
            Ok(Err(error)) if error.is::<LengthLimitError>() => Err(TransportError::Oversized),
            Ok(Err(error)) => Err(TransportError::Lost(format!("the answer broke off: {error}"))),
            Err(_) => Err(TransportError::Silent),
        }
    }

    /// Decodes the body as `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        // `from_slice` would validate the UTF-8 of each key and string separately.
        let text = str::from_utf8(&self.body).map_err(serde::de::Error::custom);
        text.and_then(serde_json::from_str).map_err(|error| ClientError::Protocol {
            server: "the node".into(),
            message: format!("an answer of another shape ({error}); are client and node of one version?"),
        })
    }
}

/// The reason why no response arrived.
#[derive(Debug)]
pub(super) enum TransportError {
    /// The connection failed, so the node has not received the request.
    NotSent(String),
    /// The connection broke. The node may have received the request.
    Lost(String),
    /// The time ran out. The node may have received the request.
    Silent,
    /// The response exceeds [`RESPONSE_BYTES_MAX`], as the response to a retry would.
    Oversized,
}

/// What a request carries: bytes in memory, or a file as it is read.
pub(super) type Body = UnsyncBoxBody<Bytes, io::Error>;

pub(super) enum Transport {
    Http(Box<Connections>),
    /// The inline test mode, which sends no requests.
    Inline(Arc<InlineQueue>),
}

pub(super) struct Connections {
    connector: Connector,
    pool: Mutex<Pool<Connector, Body>>,
}

impl Transport {
    pub fn new(connector: Connector) -> Self {
        Self::Http(Box::new(Connections { pool: Mutex::new(new_pool(connector.clone())), connector }))
    }

    /// Sends the next request for `node` to another address than `failed` used, if the node's name has several.
    pub fn avoid_address(&self, node: &Authority, failed: &CaptureConnection) {
        let mut extras = Extensions::new();
        if let Some(connected) = &*failed.connection_metadata() {
            connected.get_extras(&mut extras);
        }
        if let (Self::Http(connections), Some(address)) = (self, extras.get::<SocketAddr>())
            && net::address_count(node) > 1
        {
            net::demote_address(node, *address);
            // A pool cannot close only the connections to one address. Requests in flight are not affected.
            *connections.pool.lock() = new_pool(connections.connector.clone());
        }
    }

    /// Sends the request and reads the full response, or returns why it did not arrive by `end`.
    pub async fn send(&self, request: Request<Body>, end: Instant) -> Result<Answer, TransportError> {
        match tokio::time::timeout_at(end, self.open(request)).await {
            Ok(response) => Answer::collect(response?, end).await,
            Err(_) => Err(TransportError::Silent),
        }
    }

    /// Returns once the response headers have arrived. The body is read later.
    pub async fn open(&self, request: Request<Body>) -> Result<Response<Incoming>, TransportError> {
        let Self::Http(connections) = self else {
            return Err(TransportError::NotSent("a TestCluster sends no requests; use a TestNode".into()));
        };
        let response = connections.pool.lock().request(request);
        response.await.map_err(|error| {
            let cause = root_cause(&error);
            if error.is_connect() { TransportError::NotSent(cause) } else { TransportError::Lost(cause) }
        })
    }
}

pub(super) fn oversized_message() -> String {
    format!("the response exceeds {} MiB; request fewer jobs or fields", RESPONSE_BYTES_MAX >> 20)
}

fn new_pool(connector: Connector) -> Pool<Connector, Body> {
    Pool::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX).build(connector)
}

/// hyper wraps the operating system's error several times. The innermost message is the one that people know.
pub(super) fn root_cause(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
