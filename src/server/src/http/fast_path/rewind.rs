//! A connection served by hyper. Bytes that the fast path has already read are replayed first.

use std::{
    io::{self, IoSlice},
    os::fd::AsRawFd,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use nix::sys::socket::{Shutdown, shutdown};
use raftq_common::tls::{Secure, Stream};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use crate::http::conn::{client_connection::Visitor, disconnect::Caller};

/// A stream that yields the bytes in `prefix`, frees them, and then reads from the connection.
#[derive(Debug)]
pub struct HandedOver {
    prefix: Vec<u8>,
    /// How many bytes of `prefix` have been read again.
    read: usize,
    stream: Held,
}

#[derive(Debug)]
enum Held {
    /// Shared with the [`Caller`] of each request.
    Plain(Arc<TcpStream>),
    Secure(Box<Secure>),
}

impl HandedOver {
    pub fn new(stream: Stream, prefix: Vec<u8>) -> Self {
        let stream = match stream {
            Stream::Plain(socket) => Held::Plain(Arc::new(socket)),
            Stream::Secure(stream) => Held::Secure(stream),
        };
        Self { prefix, read: 0, stream }
    }

    pub fn caller(&self, visitor: Arc<Visitor>) -> Caller {
        match &self.stream {
            Held::Plain(socket) => Caller::of(Arc::clone(socket), visitor),
            Held::Secure(_) => Caller::unwatched(true, visitor),
        }
    }
}

impl AsyncRead for HandedOver {
    fn poll_read(mut self: Pin<&mut Self>, task: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.read == self.prefix.len() {
            return match &mut self.stream {
                Held::Plain(socket) => {
                    once_ready(|| socket.poll_read_ready(task), || socket.try_read_buf(into)).map_ok(|_| ())
                }
                Held::Secure(stream) => Pin::new(stream).poll_read(task, into),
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

impl AsyncWrite for HandedOver {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            Held::Plain(socket) => once_ready(|| socket.poll_write_ready(task), || socket.try_write(bytes)),
            Held::Secure(stream) => Pin::new(stream).poll_write(task, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            Held::Plain(socket) => once_ready(|| socket.poll_write_ready(task), || socket.try_write_vectored(slices)),
            Held::Secure(stream) => Pin::new(stream).poll_write_vectored(task, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Held::Plain(_) => Poll::Ready(Ok(())),
            Held::Secure(stream) => Pin::new(stream).poll_flush(task),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Held::Plain(socket) => Poll::Ready(shutdown(socket.as_raw_fd(), Shutdown::Write).map_err(io::Error::from)),
            Held::Secure(stream) => Pin::new(stream).poll_shutdown(task),
        }
    }
}

/// Retries an operation that returns `WouldBlock`, because socket readiness can be stale.
fn once_ready<T>(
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
