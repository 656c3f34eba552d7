//! A simple HTTP connection with one request at a time. It minimizes overhead, because load generators share their
//! machine with the nodes that they measure. Unlike `client::Client`, it neither follows redirects nor retries
//! requests.

use std::io;

use hyper::Method;
use raftq_common::net::{Authority, NodeConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const HEADERS_MAX: usize = 32;
/// The largest valid response is a page of jobs. A response above this limit cannot come from a raftq node.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;
const READ_BYTES: usize = 16 << 10;

/// A keep-alive HTTP/1.1 connection to one node.
pub struct RawConnection {
    opened: NodeConnection,
    sent: Vec<u8>,
    received: Vec<u8>,
}

/// A response. Its body is valid until the next request.
#[derive(Debug)]
pub struct RawAnswer<'a> {
    pub status: u16,
    /// The leader's `host:port`, if the response is a redirect.
    pub leader: Option<String>,
    pub body: &'a [u8],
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

impl RawRequest<'_> {
    /// Appends the request's bytes to `out`. `headers` are lines that the connection adds.
    pub(crate) fn write(self, node: &str, headers: &str, out: &mut Vec<u8>) {
        let RawRequest { method, path, key, local, timeout_ms, body } = self;
        let parts = [method.as_str(), " ", path, " HTTP/1.1\r\nhost: ", node, "\r\n", headers, "raftq-timeout-ms: "];
        parts.iter().for_each(|part| out.extend_from_slice(part.as_bytes()));
        out.extend_from_slice(timeout_ms.to_string().as_bytes());

        if let Some(key) = key {
            out.extend_from_slice(b"\r\nidempotency-key: ");
            out.extend_from_slice(key.as_bytes());
        }
        if local {
            out.extend_from_slice(b"\r\nraftq-consistency: local");
        }
        if !body.is_empty() {
            out.extend_from_slice(b"\r\ncontent-type: application/json\r\ncontent-length: ");
            out.extend_from_slice(body.len().to_string().as_bytes());
        }

        out.extend_from_slice(b"\r\n\r\n");
        out.extend_from_slice(body);
    }
}

impl RawConnection {
    pub async fn connect(node: &str) -> io::Result<Self> {
        Ok(Self::over(NodeConnection::connect_plain(node).await?))
    }

    #[doc(hidden)]
    pub fn over(opened: NodeConnection) -> Self {
        Self { opened, sent: Vec::new(), received: Vec::with_capacity(READ_BYTES) }
    }

    pub fn node(&self) -> &str {
        &self.opened.node
    }

    /// Sends a request and waits for the full response. The connection is unusable after an error.
    pub async fn exchange(&mut self, request: RawRequest<'_>) -> io::Result<RawAnswer<'_>> {
        self.sent.clear();
        request.write(&self.opened.node, &self.opened.headers, &mut self.sent);
        self.opened.wire.write_all(&self.sent).await?;
        self.opened.wire.flush().await?;

        self.received.clear();
        let head = loop {
            self.read_more().await?;
            if let Some(head) = parse_head(&self.received)? {
                break head;
            }
        };
        while self.received.len() < head.length + head.body_length {
            self.read_more().await?;
        }
        let body = &self.received[head.length..head.length + head.body_length];
        Ok(RawAnswer { status: head.status, leader: head.leader, body })
    }

    async fn read_more(&mut self) -> io::Result<()> {
        if self.received.len() > RESPONSE_BYTES_MAX {
            return Err(io::Error::other("the answer is too long"));
        }
        self.received.reserve(READ_BYTES);
        match self.opened.wire.read_buf(&mut self.received).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

/// The parsed head of a response.
pub(crate) struct ResponseHead {
    pub status: u16,
    pub leader: Option<String>,
    pub length: usize,
    pub body_length: usize,
}

/// Parses the head of a response. Returns `None` if the head is incomplete.
pub(crate) fn parse_head(bytes: &[u8]) -> io::Result<Option<ResponseHead>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(length) = response.parse(bytes).map_err(io::Error::other)? else {
        return Ok(None);
    };

    let header = |name: &str| {
        let found = response.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
        found.and_then(|header| std::str::from_utf8(header.value).ok())
    };
    let body_length = header("content-length").and_then(|length| length.trim().parse().ok());
    Ok(Some(ResponseHead {
        status: response.code.unwrap_or(0),
        leader: header("location").and_then(|location| Some(Authority::parse(location)?.to_string())),
        length,
        body_length: body_length.ok_or_else(|| io::Error::other("an answer without content-length"))?,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_headers_parse_when_complete() {
        let text = b"HTTP/1.1 307 Temporary Redirect\r\nLocation: http://127.0.0.1:7402/v1/jobs\r\nContent-Length: 2\r\n\r\n{}";

        assert!(parse_head(&text[..40]).unwrap().is_none());

        let head = parse_head(text).unwrap().unwrap();
        assert_eq!(head.status, 307);
        assert_eq!(head.length, text.len() - 2);
        assert_eq!(head.body_length, 2);
        assert_eq!(head.leader.as_deref(), Some("127.0.0.1:7402"));

        assert!(parse_head(b"SSH-2.0-OpenSSH\r\n\r\n").is_err());
    }
}
