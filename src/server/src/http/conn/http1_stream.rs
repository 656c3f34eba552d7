//! The stream of an HTTP/1 connection, which hyper shares with the handlers that watch for a disconnect.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use raftq_common::{sync::Mutex, tls::MaybeTlsStream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::client_connection::ClientConnection;

/// The size of a read. hyper enlarges its buffer whenever a read fills the buffer, up to 400 KiB for each connection.
const READ_BYTES_MAX: usize = 60 << 10;
const ANONYMOUS_READ_BYTES_MAX: usize = 8 << 10;

/// A handle to the stream. Only the connection's task may poll the stream, because a socket wakes a single reader.
#[derive(Clone, Debug)]
pub struct Http1Stream(Arc<SharedStream>);

#[derive(Debug)]
struct SharedStream {
    stream: Mutex<PeekableStream>,
    client: Arc<ClientConnection>,
}

/// TLS has no equivalent of `MSG_PEEK`, so a peek reads one byte and keeps that byte for the next read.
#[derive(Debug)]
struct PeekableStream {
    stream: MaybeTlsStream,
    peeked: Option<u8>,
}

impl Http1Stream {
    pub fn new(stream: MaybeTlsStream, client: Arc<ClientConnection>) -> Self {
        Self(Arc::new(SharedStream { stream: Mutex::new(PeekableStream { stream, peeked: None }), client }))
    }

    /// Completes when the client has closed its sending side. Unread pipelined requests hide the end of the stream.
    pub async fn read_closed(&self) {
        poll_fn(|context| self.0.stream.lock().poll_end(context)).await;
    }
}

impl AsyncRead for PeekableStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(byte) = self.peeked.take_if(|_| buffer.remaining() > 0) {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }

        Poll::Ready(match ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
            // Many clients close TLS without a notification. HTTP's own framing detects a truncated request.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            result => result,
        })
    }
}

impl PeekableStream {
    fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.peeked.is_none() {
            let mut byte = [0];
            let mut buffer = ReadBuf::new(&mut byte);
            if ready!(Pin::new(&mut *self).poll_read(context, &mut buffer)).is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
            self.peeked = Some(byte[0]);
            // hyper may be waiting for this byte.
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl AsyncRead for Http1Stream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let limit = self.0.client.read_budget().map_or(READ_BYTES_MAX, |budget| budget.min(ANONYMOUS_READ_BYTES_MAX));
        if limit == 0 {
            return Poll::Ready(Err(io::Error::other("the head of an unauthenticated request is too large")));
        }

        let filled = buffer.filled().len();
        ready!(Pin::new(&mut (&mut *self.0.stream.lock()).take(limit as u64)).poll_read(context, buffer))?;
        self.0.client.record_read(buffer.filled().len() - filled);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Http1Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.stream.lock().stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.stream.lock().stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.0.stream.lock().stream).poll_flush(context))?;
        // hyper flushes the stream only after it has written its entire buffer.
        self.0.client.record_flush();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.stream.lock().stream).poll_shutdown(context)
    }
}
