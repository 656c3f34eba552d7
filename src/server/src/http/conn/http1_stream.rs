//! The stream of an HTTP/1 connection. hyper shares a plaintext socket with the handlers that watch for a disconnect.

use std::{
    io::{self, IoSlice},
    os::fd::AsRawFd,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use nix::sys::socket::{Shutdown, shutdown};
use raftq_common::tls::{MaybeTlsStream, TlsTcpStream};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use super::{client_connection::ClientConnection, disconnect::DisconnectWatcher};

#[derive(Debug)]
pub struct Http1Stream {
    stream: InnerStream,
    visitor: Arc<ClientConnection>,
}

#[derive(Debug)]
enum InnerStream {
    /// Shared with the [`DisconnectWatcher`] of each request.
    Plain(Arc<TcpStream>),
    Secure(Box<TlsTcpStream>),
}

impl Http1Stream {
    pub fn new(stream: MaybeTlsStream, visitor: Arc<ClientConnection>) -> Self {
        let stream = match stream {
            MaybeTlsStream::Plain(socket) => InnerStream::Plain(Arc::new(socket)),
            MaybeTlsStream::Tls(stream) => InnerStream::Secure(stream),
        };
        Self { stream, visitor }
    }

    pub fn disconnect_watcher(&self) -> DisconnectWatcher {
        let visitor = Arc::clone(&self.visitor);
        match &self.stream {
            InnerStream::Plain(socket) => DisconnectWatcher::new(Arc::clone(socket), visitor),
            InnerStream::Secure(_) => DisconnectWatcher::unwatched(true, visitor),
        }
    }
}

impl AsyncRead for Http1Stream {
    fn poll_read(mut self: Pin<&mut Self>, task: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            InnerStream::Plain(socket) => {
                retry_when_ready(|| socket.poll_read_ready(task), || socket.try_read_buf(into)).map_ok(|_| ())
            }
            InnerStream::Secure(stream) => Pin::new(stream).poll_read(task, into),
        }
    }
}

impl AsyncWrite for Http1Stream {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            InnerStream::Plain(socket) => {
                retry_when_ready(|| socket.poll_write_ready(task), || socket.try_write(bytes))
            }
            InnerStream::Secure(stream) => Pin::new(stream).poll_write(task, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            InnerStream::Plain(socket) => {
                retry_when_ready(|| socket.poll_write_ready(task), || socket.try_write_vectored(slices))
            }
            InnerStream::Secure(stream) => Pin::new(stream).poll_write_vectored(task, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let InnerStream::Secure(stream) = &mut self.stream {
            ready!(Pin::new(stream).poll_flush(task))?;
        }
        // hyper flushes the stream only after it has written its entire buffer.
        self.visitor.record_flush();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            InnerStream::Plain(socket) => {
                Poll::Ready(shutdown(socket.as_raw_fd(), Shutdown::Write).map_err(io::Error::from))
            }
            InnerStream::Secure(stream) => Pin::new(stream).poll_shutdown(task),
        }
    }
}

/// Retries an operation that returns `WouldBlock`, because socket readiness can be stale.
fn retry_when_ready<T>(
    mut is_ready: impl FnMut() -> Poll<io::Result<()>>,
    mut act: impl FnMut() -> io::Result<T>,
) -> Poll<io::Result<T>> {
    loop {
        ready!(is_ready())?;
        match act() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            done => return Poll::Ready(done),
        }
    }
}
