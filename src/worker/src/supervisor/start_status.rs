//! The pipe through which a child reports on its start. The pipe closes on `execve`, so a child that still holds
//! it open has not run any of the command's code.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;

use serde::{Deserialize, Serialize};

use super::super::protocol::{ExitKind, StartRequest, decode, encode};
use super::direct::DirectStart;

#[derive(Debug, Serialize, Deserialize)]
pub enum StartEvent {
    /// The command cannot start, and the child is about to exit.
    Failed(ExitKind),
}

impl StartEvent {
    /// Called by the child.
    pub fn send(&self, mut pipe: &File) {
        let mut bytes = Vec::new();
        encode(self, &mut bytes);
        let _supervisor_may_be_dead = pipe.write_all(&bytes);
    }
}

/// The supervisor's end of the pipe. Each method reads it without blocking. The pipe is not registered with epoll,
/// because that would cost every short command an extra wakeup.
pub struct StartStatus {
    /// `None` once the child has called `execve` or exited.
    pipe: Option<File>,
    inbox: Vec<u8>,
    failure: Option<ExitKind>,
    /// The memory that a directly started child uses while the pipe is open.
    direct: Option<DirectStart>,
    /// The command, if that child gave up.
    retry: Option<Box<StartRequest>>,
}

impl StartStatus {
    /// The pipe must be nonblocking.
    pub fn new(pipe: OwnedFd, direct: Option<DirectStart>) -> Self {
        Self { pipe: Some(pipe.into()), inbox: Vec::new(), failure: None, direct, retry: None }
    }

    /// Whether the child is alive and has not yet become the command.
    pub fn is_pending(&mut self) -> bool {
        self.poll();
        self.pipe.is_some()
    }

    /// Returns the reason that the command could not start, if the child reported one.
    pub fn take_failure(&mut self) -> Option<ExitKind> {
        self.poll();
        self.failure.take()
    }

    /// Returns the command if it must be started again with a fork.
    pub fn take_retry(&mut self) -> Option<StartRequest> {
        self.poll();
        self.retry.take().map(|start| *start)
    }

    fn poll(&mut self) {
        let Some(pipe) = &mut self.pipe else { return };
        // While the child holds the pipe open, the read ends with `WouldBlock`.
        if pipe.read_to_end(&mut self.inbox).is_ok() {
            self.pipe = None;
            // SAFETY: on both `execve` and exit, the kernel detaches the child from this memory before it closes the
            // pipe.
            self.retry = self.direct.take().and_then(|direct| unsafe { direct.release() }).map(Box::new);
        }

        if let Some(StartEvent::Failed(end)) = decode(&mut self.inbox).unwrap_or_default().pop() {
            self.failure = Some(end);
        }
    }
}
