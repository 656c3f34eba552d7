//! A connection that carries several requests at a time. The responses arrive in the order of the requests.
//!
//! Sending only queues a frame. [`PipelinedConnection::next_frame`] writes the queue while it waits for the other side,
//! so one task drives both directions, neither can block the other, and a canceled call leaves no partial message.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io,
    os::fd::AsRawFd,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::StreamExt;
use raftq_common::tls::{MaybeTlsStream, PeerIdentity};
use tokio::io::AsyncWrite;

use crate::rpc::framing::{self, FrameStream};

/// A larger frame is written from its own buffer instead of being copied next to its neighbors.
const COPIED_BYTES_MAX: usize = 64 << 10;
/// A read buffer that has grown beyond this size is released once it is empty.
const IDLE_BUFFER_BYTES_MAX: usize = 4 << 20;

pub struct PipelinedConnection {
    frames: FrameStream,
    /// The identity of the remote side.
    pub peer: PeerIdentity,
    /// The bytes to write: first `chunks`, then `small_frames`.
    chunks: VecDeque<Bytes>,
    small_frames: BytesMut,
    needs_flush: bool,
    written_bytes: u64,
    has_large_buffer: bool,
}

impl PipelinedConnection {
    pub(super) fn new(frames: FrameStream, peer: PeerIdentity) -> Self {
        Self {
            frames,
            peer,
            chunks: VecDeque::new(),
            small_frames: BytesMut::new(),
            needs_flush: false,
            written_bytes: 0,
            has_large_buffer: false,
        }
    }

    pub fn queue_request(&mut self, head: Bytes, body: Bytes) {
        self.queue_frame(head);
        framing::frames(body).for_each(|frame| self.queue_frame(frame));
        // An empty frame ends the request.
        self.queue_frame(Bytes::new());
    }

    pub fn queue_frame(&mut self, frame: Bytes) {
        self.small_frames.put_u32(u32::try_from(frame.len()).expect("a frame is far below 4 GiB"));
        if frame.len() <= COPIED_BYTES_MAX {
            self.small_frames.extend_from_slice(&frame);
        } else {
            // The small frames go first, because they end with this frame's length.
            self.chunks.extend([self.small_frames.split().freeze(), frame]);
        }
    }

    /// The next frame, or `None` once the other side has closed the connection. Cancel-safe.
    pub async fn next_frame(&mut self) -> io::Result<Option<Bytes>> {
        // Reading continues while a write is blocked. Otherwise, two nodes with full buffers would wait for each other.
        let frame = poll_fn(|context| match self.poll_write_queue(context) {
            Poll::Ready(Err(error)) => Poll::Ready(Some(Err(error))),
            Poll::Ready(Ok(())) | Poll::Pending => self.frames.poll_next_unpin(context),
        });
        let frame = frame.await.transpose()?;

        // One large entry would otherwise occupy its memory for as long as the connection lasts.
        self.has_large_buffer |= frame.as_ref().is_some_and(|frame| frame.len() > IDLE_BUFFER_BYTES_MAX);
        if self.has_large_buffer && self.frames.read_buffer().is_empty() {
            *self.frames.read_buffer_mut() = BytesMut::new();
            self.has_large_buffer = false;
        }
        Ok(frame.map(BytesMut::freeze))
    }

    /// Writes all queued frames.
    pub async fn flush(&mut self) -> io::Result<()> {
        poll_fn(|context| self.poll_write_queue(context)).await
    }

    /// How far the other machine has acknowledged this connection's bytes, or `None` if it has acknowledged all of
    /// them. The value changes for as long as a transfer advances, however slowly.
    pub fn transfer_position(&self) -> Option<u64> {
        let mut unacknowledged: libc::c_int = 0;
        // SAFETY: the socket is open, and this request writes one integer.
        let status =
            unsafe { libc::ioctl(self.frames.get_ref().socket().as_raw_fd(), libc::TIOCOUTQ, &raw mut unacknowledged) };
        (status == 0 && unacknowledged > 0).then(|| self.written_bytes.wrapping_sub(unacknowledged as u64))
    }

    fn poll_write_queue(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.small_frames.is_empty() {
            self.chunks.push_back(self.small_frames.split().freeze());
        }

        let mut stream: Pin<&mut MaybeTlsStream> = Pin::new(self.frames.get_mut());
        while let Some(chunk) = self.chunks.front_mut() {
            let written = ready!(stream.as_mut().poll_write(context, chunk))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.needs_flush = true;
            self.written_bytes += written as u64;
            chunk.advance(written);
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
        }

        // TLS can hold back written bytes until it is flushed.
        if self.needs_flush {
            ready!(stream.poll_flush(context))?;
            self.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::rpc::framing::FramedConnection;

    /// Each side sends more than the sockets can buffer, which deadlocks if a side reads only after it has written.
    #[tokio::test]
    async fn frames_cross_in_both_directions_despite_canceled_calls() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let far = listener.accept().await.unwrap().0;
        let frames = [Bytes::from_static(b"head"), Bytes::from(vec![7; 32 << 20]), Bytes::new()];

        let exchange = async |stream: TcpStream| {
            let mut connection = FramedConnection::new(stream).unwrap().into_pipelined();
            connection.queue_request(frames[0].clone(), frames[1].clone());
            let mut received = Vec::new();
            while received.len() < frames.len() {
                received.extend(connection.next_frame().now_or_never().map(|frame| frame.unwrap().unwrap()));
                tokio::task::yield_now().await;
            }
            connection.flush().await.unwrap();
            (received, connection)
        };

        let (near, far) = tokio::join!(exchange(near), exchange(far));
        assert!(near.0 == frames && far.0 == frames, "the frames differ");
    }
}
