//! A connection between nodes. Each message is a length-prefixed frame.
//!
//! ```text
//! request: head · chunks of the body · an empty frame          response: one frame
//! ```
//!
//! A connection carries one request at a time, unless both sides have agreed to [pipeline](super::pipeline) it. The
//! sending and responding tasks use the socket directly, because an intermediate task would cost a wakeup per message.

use std::{io, time::Duration};

use bytes::{Buf, Bytes, BytesMut};
use futures::{SinkExt, StreamExt};
use nix::sys::socket::{
    setsockopt,
    sockopt::{KeepAlive, TcpKeepCount, TcpKeepIdle, TcpKeepInterval, TcpUserTimeout},
};
use raftq_common::tls::{MaybeTlsStream, PeerIdentity, PeerStream};
use tokio::{io::AsyncWriteExt, time::timeout};
use tokio_util::codec::{Framed, LengthDelimitedCodec};

use crate::rpc::pipeline::PipelinedConnection;

pub(super) type FrameStream = Framed<MaybeTlsStream, LengthDelimitedCodec>;

/// The maximum frame size. A longer body is split into several frames (see [`frames`]).
const FRAME_BYTES_MAX: usize = 64 << 20;
/// The maximum size of a request head. A node reads at most this much before it has checked that it is the receiver.
const HEADER_BYTES_MAX: usize = 4 << 10;
/// The number of bytes to buffer before writing. Most messages are sent with a single system call.
const WRITE_BUFFER_BYTES: usize = 1 << 20;
/// Larger buffers are released after each request, because a connection is idle most of the time.
const IDLE_BUFFER_BYTES_MAX: usize = 1 << 20;
/// TCP keepalive. After this many idle seconds, the kernel probes the peer [`KEEPALIVE_PROBES`] times, every
/// [`KEEPALIVE_INTERVAL_S`] seconds. This limits how long a vanished machine can block a snapshot or occupy a
/// connection.
const KEEPALIVE_IDLE_S: u32 = 5;
const KEEPALIVE_INTERVAL_S: u32 = 2;
const KEEPALIVE_PROBES: u32 = 3;
/// How long sent bytes can stay unacknowledged. When this option is set, the kernel also applies it to keepalive
/// probes, in place of [`KEEPALIVE_PROBES`].
const UNACKED_TIMEOUT: Duration =
    Duration::from_secs((KEEPALIVE_IDLE_S + KEEPALIVE_INTERVAL_S * KEEPALIVE_PROBES) as u64);
/// The receiver of a snapshot stops reading while its disk is busy. With the shorter timeout, the transfer would fail
/// and restart.
const SNAPSHOT_UNACKED_TIMEOUT: Duration = Duration::from_secs(60);
/// The response to an HTTP client. Interpreted as a length, the first bytes of an HTTP request exceed the frame limit.
const HTTP_REJECTION: &[u8] = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-type: \
                                text/plain\r\n\r\nthis is the raftq peer port; clients must use the api address\n";

/// Splits a request body into frames that a peer accepts.
pub fn frames(mut body: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || Some(body.split_to(body.len().min(FRAME_BYTES_MAX))).filter(|frame| !frame.is_empty()))
}

/// A peer connection. A canceled call can leave a message partially sent or read, so the connection must then be
/// dropped.
pub struct FramedConnection {
    frames: FrameStream,
    /// The identity of the remote side.
    pub peer: PeerIdentity,
    /// The largest frame since the buffers were last released.
    largest: usize,
}

impl FramedConnection {
    /// # Errors
    /// Fails if the socket options cannot be set because the socket is already closed.
    pub fn new(stream: impl Into<PeerStream>) -> io::Result<Self> {
        Self::with_unacked_timeout(stream.into(), UNACKED_TIMEOUT)
    }

    /// Creates a connection with the longer timeout for snapshots.
    pub fn for_snapshots(stream: impl Into<PeerStream>) -> io::Result<Self> {
        Self::with_unacked_timeout(stream.into(), SNAPSHOT_UNACKED_TIMEOUT)
    }

    fn with_unacked_timeout(PeerStream { stream, facts, .. }: PeerStream, unheard: Duration) -> io::Result<Self> {
        let socket = stream.socket();
        socket.set_nodelay(true)?;
        setsockopt(socket, KeepAlive, &true)?;
        setsockopt(socket, TcpKeepIdle, &KEEPALIVE_IDLE_S)?;
        setsockopt(socket, TcpKeepInterval, &KEEPALIVE_INTERVAL_S)?;
        setsockopt(socket, TcpKeepCount, &KEEPALIVE_PROBES)?;
        setsockopt(socket, TcpUserTimeout, &u32::try_from(unheard.as_millis()).expect("a limit of seconds fits"))?;
        let codec = LengthDelimitedCodec::builder().max_frame_length(FRAME_BYTES_MAX).new_codec();
        let mut frames = Framed::new(stream, codec);
        frames.set_backpressure_boundary(WRITE_BUFFER_BYTES);
        Ok(Self { frames, peer: facts, largest: 0 })
    }

    /// Queues a frame, which [`Self::finish_request`] flushes at the latest. The frame must not be empty, because an
    /// empty frame terminates the request.
    pub async fn feed(&mut self, frame: Bytes) -> io::Result<()> {
        debug_assert!(!frame.is_empty(), "an empty frame means the end");
        self.largest = self.largest.max(frame.len());
        if (WRITE_BUFFER_BYTES + 1..=FRAME_BYTES_MAX).contains(&frame.len()) {
            // Write directly, because buffering would keep a second copy of the frame in memory.
            SinkExt::<Bytes>::flush(&mut self.frames).await?;
            let length = u32::try_from(frame.len()).expect("a frame is far below 4 GiB").to_be_bytes();
            return self.frames.get_mut().write_all_buf(&mut length.as_slice().chain(frame)).await;
        }
        self.frames.feed(frame).await
    }

    /// Terminates and flushes a request.
    pub async fn finish_request(&mut self) -> io::Result<()> {
        self.frames.send(Bytes::new()).await
    }

    /// Sends the response to a request.
    pub async fn send_response(&mut self, frame: Bytes) -> io::Result<()> {
        self.largest = self.largest.max(frame.len());
        self.frames.send(frame).await
    }

    /// The head of the next request. `None` once the other side has closed the connection.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::InvalidData`] if the other side uses another protocol.
    pub async fn read_header(&mut self) -> io::Result<Option<Bytes>> {
        self.shrink_buffers();
        self.frames.codec_mut().set_max_frame_length(HEADER_BYTES_MAX);
        let head = self.next_frame().await;
        self.frames.codec_mut().set_max_frame_length(FRAME_BYTES_MAX);
        head
    }

    /// The next frame. `None` once the other side has closed the connection between two frames.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::InvalidData`] if the other side uses another protocol.
    pub async fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        let frame = self.frames.next().await.transpose()?;
        self.largest = self.largest.max(frame.as_ref().map_or(0, BytesMut::len));
        Ok(frame.map(Into::into))
    }

    /// Like [`Self::next_frame`], but fails if no bytes arrive for `time_limit`. A complete frame can take longer on a
    /// slow link.
    ///
    /// # Errors
    /// Returns the errors of [`Self::next_frame`], or [`io::ErrorKind::TimedOut`].
    pub async fn next_frame_with_idle_timeout(&mut self, time_limit: Duration) -> io::Result<Option<Bytes>> {
        loop {
            let arrived = self.frames.read_buffer().len();
            match timeout(time_limit, self.next_frame()).await {
                Ok(frame) => return frame,
                Err(_) if self.frames.read_buffer().len() > arrived => {}
                Err(elapsed) => return Err(elapsed.into()),
            }
        }
    }

    /// Releases the buffers after a large request. Must be called between requests. Received frames share the buffer
    /// until they are dropped.
    pub fn shrink_buffers(&mut self) {
        let is_quiet = self.frames.read_buffer().is_empty() && self.frames.write_buffer().is_empty();
        if self.largest > IDLE_BUFFER_BYTES_MAX && is_quiet {
            *self.frames.read_buffer_mut() = BytesMut::new();
            *self.frames.write_buffer_mut() = BytesMut::new();
            self.largest = 0;
        }
    }

    /// Must be called between requests.
    pub fn into_pipelined(self) -> PipelinedConnection {
        PipelinedConnection::new(self.frames, self.peer)
    }

    /// Tells an HTTP client that this port is for nodes.
    pub async fn reject_http(&mut self) -> io::Result<()> {
        self.frames.get_mut().write_all(HTTP_REJECTION).await
    }

    /// Waits until the other side closes the connection or sends data before it has received its response. Cancel-safe.
    pub async fn wait_for_hangup(&self) {
        // Both data and EOF mean that the sender no longer wants the response.
        _ = self.frames.get_ref().socket().peek(&mut [0]).await;
    }

    /// Whether the other side has closed the connection, or has sent something without a request.
    pub fn is_closed(&self) -> bool {
        !self.frames.get_ref().is_idle() || !self.frames.read_buffer().is_empty()
    }

    /// Closes the connection between requests. The other side detects this before it sends its next request.
    pub async fn close(mut self) -> io::Result<()> {
        self.frames.get_mut().shutdown().await
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::AsyncReadExt,
        net::{TcpListener, TcpStream},
    };

    use super::*;

    /// Returns both sides of a new connection.
    async fn pair() -> (FramedConnection, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let other = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        (FramedConnection::new(stream).unwrap(), other)
    }

    #[tokio::test]
    async fn frames_arrive_intact_and_separate() {
        let (mut near, far) = pair().await;
        let mut far = FramedConnection::new(far).unwrap();
        let long = Bytes::from(vec![7; 3 * WRITE_BUFFER_BYTES]);

        let sending = async {
            near.feed(Bytes::from_static(b"head")).await?;
            near.feed(long.clone()).await?;
            near.finish_request().await
        };
        let reading = async {
            [far.next_frame().await, far.next_frame().await, far.next_frame().await].map(|f| f.unwrap().unwrap())
        };

        let (sent, read) = tokio::join!(sending, reading);
        sent.unwrap();
        assert_eq!(read, [Bytes::from_static(b"head"), long, Bytes::new()]);

        for connection in [&mut near, &mut far] {
            connection.shrink_buffers();
            let capacities = [connection.frames.read_buffer().capacity(), connection.frames.write_buffer().capacity()];
            assert_eq!(capacities, [0, 0], "an idle connection holds no large buffer");
        }

        near.finish_request().await.unwrap();
        assert_eq!(far.next_frame().await.unwrap(), Some(Bytes::new()), "and works all the same");
    }

    #[tokio::test]
    async fn oversized_request_header_is_rejected() {
        let (mut near, mut far) = pair().await;
        far.write_all(&u32::try_from(HEADER_BYTES_MAX + 1).unwrap().to_be_bytes()).await.unwrap();
        let error = near.read_header().await.expect_err("too long for a head");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[tokio::test]
    async fn body_can_exceed_header_limit() {
        let (mut near, far) = pair().await;
        let mut far = FramedConnection::new(far).unwrap();
        let body = Bytes::from(vec![7; 2 * HEADER_BYTES_MAX]);

        let sending = async {
            near.feed(Bytes::from_static(b"head")).await?;
            near.feed(body.clone()).await?;
            near.finish_request().await
        };
        let reading = async { (far.read_header().await.unwrap(), far.next_frame().await.unwrap()) };
        let (sent, read) = tokio::join!(sending, reading);

        sent.unwrap();
        assert_eq!(read, (Some(Bytes::from_static(b"head")), Some(body)));
    }

    #[test]
    fn oversized_body_is_split_into_frames() {
        for (bytes, lengths) in [
            (1, &[1][..]),
            (FRAME_BYTES_MAX, &[FRAME_BYTES_MAX]),
            (2 * FRAME_BYTES_MAX + 1, &[FRAME_BYTES_MAX, FRAME_BYTES_MAX, 1]),
        ] {
            assert_eq!(frames(vec![0; bytes].into()).map(|frame| frame.len()).collect::<Vec<_>>(), lengths);
        }
    }

    #[tokio::test]
    async fn slow_frame_extends_idle_timeout() {
        const TIMEOUT: Duration = Duration::from_millis(300);
        // A stall of this process looks like an idle sender, so a transfer that times out is retried. Every transfer
        // takes longer than the timeout, so all transfers fail if progress does not extend the timeout.
        let mut retries = 0..20;
        let (mut near, mut far) = loop {
            let (mut near, mut far) = pair().await;
            let slow = async {
                far.write_all(&10_u32.to_be_bytes()).await.unwrap();
                for byte in 0..10 {
                    tokio::time::sleep(TIMEOUT / 4).await;
                    far.write_all(&[byte]).await.unwrap();
                }
            };

            let (frame, ()) = tokio::join!(near.next_frame_with_idle_timeout(TIMEOUT), slow);
            if let Ok(frame) = frame {
                assert_eq!(frame.expect("a complete frame").len(), 10);
                break (near, far);
            }
            assert!(retries.next().is_some(), "every transfer failed: {frame:?}");
        };

        far.write_all(&10_u32.to_be_bytes()).await.unwrap();
        let error = near.next_frame_with_idle_timeout(TIMEOUT).await.expect_err("nothing follows");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn connection_is_closed_after_peer_disconnects() {
        let (mut near, far) = pair().await;
        assert!(!near.is_closed());
        drop(far);
        assert_eq!(near.next_frame().await.expect("hung up between frames"), None);
        assert!(near.is_closed());
        near.wait_for_hangup().await;
    }

    #[tokio::test]
    async fn http_client_gets_wrong_port_explanation() {
        let (mut near, mut far) = pair().await;

        far.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        let error = near.next_frame().await.expect_err("no frame is that long");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);

        near.reject_http().await.unwrap();
        drop(near);
        let mut message = String::new();
        // Unread bytes of the request may reset the connection after the response.
        _ = far.read_to_string(&mut message).await;

        assert!(message.starts_with("HTTP/1.1 400 "), "{message}");
        assert!(message.contains("clients must use the api address"), "{message}");
    }
}
