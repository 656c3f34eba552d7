//! A connection served by hyper. Bytes that the fast path has already read are replayed first.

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

use crate::http::conn::{client_connection::ClientConnection, disconnect::DisconnectWatcher};

/// A stream that yields the bytes in `prefix`, frees them, and then reads from the connection.
#[derive(Debug)]
pub struct RewindStream {
    prefix: Vec<u8>,
    /// How many bytes of `prefix` have been read again.
    read: usize,
    stream: InnerStream,
}

#[derive(Debug)]
enum InnerStream {
    /// Shared with the [`DisconnectWatcher`] of each request.
    Plain(Arc<TcpStream>),
    Secure(Box<TlsTcpStream>),
}

impl RewindStream {
    pub fn new(stream: MaybeTlsStream, prefix: Vec<u8>) -> Self {
        let stream = match stream {
            MaybeTlsStream::Plain(socket) => InnerStream::Plain(Arc::new(socket)),
            MaybeTlsStream::Tls(stream) => InnerStream::Secure(stream),
        };
        Self { prefix, read: 0, stream }
    }

    pub fn disconnect_watcher(&self, visitor: Arc<ClientConnection>) -> DisconnectWatcher {
        match &self.stream {
            InnerStream::Plain(socket) => DisconnectWatcher::new(Arc::clone(socket), visitor),
            InnerStream::Secure(_) => DisconnectWatcher::unwatched(true, visitor),
        }
    }
}

impl AsyncRead for RewindStream {
    fn poll_read(mut self: Pin<&mut Self>, task: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.read == self.prefix.len() {
            return match &mut self.stream {
                InnerStream::Plain(socket) => {
                    retry_when_ready(|| socket.poll_read_ready(task), || socket.try_read_buf(into)).map_ok(|_| ())
                }
                InnerStream::Secure(stream) => Pin::new(stream).poll_read(task, into),
            };
        }
        let count = into.remaining().min(self.prefix.len() - self.read);
        into.put_slice(&self.prefix[self.read..self.read + count]);
        self.read += count;
        if self.read == self.prefix.len() {
            (self.prefix, self.read) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for RewindStream {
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
        match &mut self.stream {
            InnerStream::Plain(_) => Poll::Ready(Ok(())),
            InnerStream::Secure(stream) => Pin::new(stream).poll_flush(task),
        }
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
