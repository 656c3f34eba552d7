//! The pipes of the commands, and the epoll instance that watches them.
//!
//! Each command gets new pipes. If pipes were reused, a process that still holds the write end could write into another
//! job's output.

use std::{
    fs::File,
    io::Read,
    os::fd::{AsFd, OwnedFd},
};

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use raftq_output::{AttemptId, Stream};

use super::{super::protocol::capture::StreamCapture, credential_mask::CredentialMask, output_socket::OutputSocket};

/// The limit for packing a lease into a [`PollToken`]. Leases are below 2^53, like all numbers in JSON.
pub const LEASE_MAX: u64 = 1 << 61;
/// The largest pipe size that an unprivileged process can request.
const PIPE_BYTES_MAX: usize = 1024 * 1024;
const READ_BYTES: usize = 64 * 1024;

/// The source of an epoll event. The kernel stores it as a single integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollToken {
    Node,
    Children,
    Stdout {
        lease: u64,
    },
    Stderr {
        lease: u64,
    },
    /// The socket for long outputs is writable.
    Outputs,
}

impl PollToken {
    fn pack(self) -> u64 {
        match self {
            Self::Node => 0,
            Self::Children => 1,
            Self::Stdout { lease } => lease << 2 | 2,
            Self::Stderr { lease } => lease << 2 | 3,
            Self::Outputs => 4,
        }
    }

    fn unpack(number: u64) -> Self {
        match (number & 3, number >> 2) {
            (0, 0) => Self::Node,
            (0, _) => Self::Outputs,
            (1, _) => Self::Children,
            (2, lease) => Self::Stdout { lease },
            (_, lease) => Self::Stderr { lease },
        }
    }
}

/// The epoll instance, and the one buffer for all reads.
pub struct Poller {
    epoll: Epoll,
    buffer: Box<[u8]>,
}

impl Poller {
    pub fn new() -> nix::Result<Self> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        Ok(Self { epoll, buffer: vec![0; READ_BYTES].into_boxed_slice() })
    }

    pub fn register(&self, descriptor: impl AsFd, source: PollToken) -> nix::Result<()> {
        self.epoll.add(descriptor, EpollEvent::new(EpollFlags::EPOLLIN, source.pack()))
    }

    /// Sets whether epoll also reports that `descriptor` is writable.
    pub fn set_write_interest(&self, descriptor: impl AsFd, source: PollToken, is_wanted: bool) -> nix::Result<()> {
        let writable = if is_wanted { EpollFlags::EPOLLOUT } else { EpollFlags::empty() };
        self.epoll.modify(descriptor, &mut EpollEvent::new(EpollFlags::EPOLLIN | writable, source.pack()))
    }

    /// Registers `descriptor` for writability events.
    pub fn register_writable(&self, descriptor: impl AsFd, source: PollToken) -> nix::Result<()> {
        self.epoll.add(descriptor, EpollEvent::new(EpollFlags::EPOLLOUT, source.pack()))
    }

    /// Removes a descriptor from epoll. Closing the descriptor is not enough: a newly forked child still holds a copy,
    /// so epoll would keep reporting the end of the closed pipe.
    pub fn deregister(&self, descriptor: impl AsFd) {
        let _may_be_unregistered = self.epoll.delete(descriptor);
    }

    pub fn wait(&self, timeout: EpollTimeout) -> nix::Result<Vec<PollToken>> {
        let mut events = [EpollEvent::empty(); 64];
        match self.epoll.wait(&mut events, timeout) {
            Ok(count) => Ok(events[..count].iter().map(|event| PollToken::unpack(event.data())).collect()),
            Err(nix::Error::EINTR) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}

/// One output stream of a command.
pub struct OutputPipe {
    pipe: Option<File>,
    source: PollToken,
    is_registered: bool,
    capture: StreamCapture,
    mask: CredentialMask,
    attempt: AttemptId,
    stream: Stream,
    /// The stream goes to a file.
    is_long: bool,
}

impl OutputPipe {
    pub fn new(pipe: OwnedFd, attempt: AttemptId, stream: Stream) -> Self {
        let lease = attempt.lease.0;
        let source = match stream {
            Stream::Stdout => PollToken::Stdout { lease },
            Stream::Stderr => PollToken::Stderr { lease },
        };
        Self {
            pipe: Some(pipe.into()),
            source,
            is_registered: false,
            capture: StreamCapture::default(),
            mask: CredentialMask::new(attempt),
            attempt,
            stream,
            is_long: false,
        }
    }

    /// Watches the stream. If the kernel has no watches left, the command still runs, but its output waits in the pipe.
    /// A command that fills its pipe then blocks until this process reads it.
    pub fn register(&mut self, poller: &Poller) {
        self.is_registered = self.pipe.as_ref().is_some_and(|pipe| poller.register(pipe, self.source).is_ok());
    }

    /// Pauses a long stream until [`Self::register`] if the node cannot accept more output. Returns whether the stream
    /// is paused.
    pub fn pause_if_backlogged(&mut self, poller: &Poller, outputs: &mut OutputSocket) -> bool {
        let should_pause = self.is_long && outputs.should_pause(self.attempt);
        if should_pause
            && self.is_registered
            && let Some(pipe) = &self.pipe
        {
            poller.deregister(pipe);
            self.is_registered = false;
        }
        should_pause
    }

    pub fn is_paused(&self) -> bool {
        self.is_long && !self.is_registered && self.pipe.is_some()
    }

    pub fn capture(&self) -> &StreamCapture {
        &self.capture
    }

    pub fn is_long(&self) -> bool {
        self.is_long
    }

    /// Sends new bytes to the stream's file, if the report can't hold all of the stream.
    fn persist_if_long(&mut self, bytes: &[u8], outputs: &mut OutputSocket) {
        if !self.is_long && self.capture.would_fit(bytes) {
            return;
        }

        self.persist_all(outputs);
        outputs.send(self.attempt, self.stream, self.capture.total_bytes(), bytes);
    }

    /// Sends all of a short stream to a file.
    pub fn persist_all(&mut self, outputs: &mut OutputSocket) {
        if !self.is_long {
            self.is_long = true;
            outputs.send(self.attempt, self.stream, 0, &self.capture.whole());
        }
    }

    /// Performs a single read, so that one command cannot starve other commands. Returns the number of bytes read.
    pub fn read(&mut self, poller: &mut Poller, outputs: &mut OutputSocket, mut on_bytes: impl FnMut(&[u8])) -> usize {
        let Some(pipe) = &mut self.pipe else { return 0 };
        match pipe.read(&mut poller.buffer) {
            Ok(0) => self.close(poller),
            Ok(count) => {
                self.mask.apply(&mut poller.buffer[..count]);
                // Persist first: the capture still holds all earlier bytes, and its total is the offset of the new
                // ones.
                self.persist_if_long(&poller.buffer[..count], outputs);
                self.capture.push(&poller.buffer[..count]);
                on_bytes(&poller.buffer[..count]);
                return count;
            }
            // There was nothing to read, or the read was interrupted. The loop tries again.
            Err(_) => {}
        }
        0
    }

    /// Reads what is left, and closes the pipe.
    pub fn drain(&mut self, poller: &mut Poller, outputs: &mut OutputSocket, mut on_bytes: impl FnMut(&[u8])) {
        // No pipe holds more than the limit. Any further bytes come from a writer outside the tree, which must not keep
        // the loop here.
        let mut bytes_read = 0;
        while bytes_read <= PIPE_BYTES_MAX {
            match self.read(poller, outputs, &mut on_bytes) {
                0 => break,
                count => bytes_read += count,
            }
        }
        self.close(poller);
    }

    fn close(&mut self, poller: &Poller) {
        if let Some(pipe) = self.pipe.take().filter(|_| self.is_registered) {
            poller.deregister(&pipe);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_round_trip_through_packing() {
        let leases = [PollToken::Stdout { lease: 1 }, PollToken::Stderr { lease: LEASE_MAX }];
        for source in leases.into_iter().chain([PollToken::Node, PollToken::Children, PollToken::Outputs]) {
            assert_eq!(PollToken::unpack(source.pack()), source);
        }
    }
}
