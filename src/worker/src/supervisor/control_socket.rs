//! The supervisor's end of the socket to the node. Writing never blocks: if the node does not read, messages wait here.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

use super::super::protocol::{FromSupervisor, ToSupervisor, decode, encode};

/// Above this size, lines and tails are dropped, so that a stopped node cannot make this process grow. `Ended` messages
/// are never dropped, because there is at most one for each running command.
const OUTBOX_BYTES: usize = 1024 * 1024;

const READ_BYTES: usize = 64 * 1024;

pub struct ControlSocket {
    socket: UnixStream,
    chunk: Box<[u8]>,
    inbox: Vec<u8>,
    outbox: Vec<u8>,
    is_open: bool,
}

impl ControlSocket {
    pub fn new(socket: UnixStream) -> Self {
        Self {
            socket,
            chunk: vec![0; READ_BYTES].into_boxed_slice(),
            inbox: Vec::new(),
            outbox: Vec::new(),
            is_open: true,
        }
    }

    pub fn is_open(&self) -> bool {
        self.is_open
    }

    pub fn has_unsent(&self) -> bool {
        !self.outbox.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.outbox.len() > OUTBOX_BYTES
    }

    pub fn send(&mut self, message: &FromSupervisor) {
        if self.is_open {
            encode(message, &mut self.outbox);
        }
    }

    /// Returns the complete messages that have arrived. The node is considered gone if it closes the socket or sends
    /// invalid data.
    pub fn receive(&mut self) -> Vec<ToSupervisor> {
        loop {
            match self.socket.read(&mut self.chunk) {
                Ok(0) => self.is_open = false,
                Ok(count) => self.inbox.extend_from_slice(&self.chunk[..count]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(_) => self.is_open = false,
            }
            // Reading is limited, so that a flood of messages cannot delay the timers.
            if !self.is_open || self.inbox.len() > self.chunk.len() {
                break;
            }
        }

        decode(&mut self.inbox).unwrap_or_else(|_invalid_message| {
            self.is_open = false;
            Vec::new()
        })
    }

    /// Writes as much as the socket accepts. Only [`Self::receive`] reports that the node is gone, because its caller
    /// stops the commands. A failed write therefore shuts the socket down, which ends the next read.
    pub fn flush(&mut self) {
        while self.is_open && !self.outbox.is_empty() {
            match self.socket.write(&self.outbox) {
                Ok(count) => drop(self.outbox.drain(..count)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_) => {
                    self.outbox.clear();
                    let _may_be_closed = self.socket.shutdown(Shutdown::Both);
                }
            }
        }
    }
}

impl AsFd for ControlSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_of_the_node_during_a_write_is_reported_by_the_next_read() {
        let (own, of_node) = UnixStream::pair().unwrap();
        own.set_nonblocking(true).unwrap();
        let mut socket = ControlSocket::new(own);
        of_node.shutdown(Shutdown::Read).unwrap();

        socket.send(&FromSupervisor::Pong { alive_serial: 1 });
        socket.flush();

        assert!(socket.is_open());
        assert!(!socket.has_unsent());
        assert!(socket.receive().is_empty());
        assert!(!socket.is_open());
    }
}
