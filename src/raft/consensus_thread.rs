//! The thread that runs openraft and the peer transport.
//!
//! Followers elect a new leader when heartbeats stop for a few hundred milliseconds, and a failover interrupts every command
//! in the pool. Consensus therefore has a runtime that nothing else shares. A task on this runtime must never wait for the
//! state lock, touch a disk, or do work whose cost a client controls. Such work belongs on the log thread, the apply thread
//! or the runtime that serves requests.

use std::{io, thread::JoinHandle, time::Duration};

use tokio::{runtime::Handle, sync::oneshot};

/// How long to wait for blocking calls at shutdown. A DNS lookup can hang for much longer.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Owns the thread. Dropping this value stops the thread without waiting for it.
pub struct ConsensusThread {
    handle: Handle,
    shutdown: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl ConsensusThread {
    pub fn start() -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().thread_name("raft-io").enable_all().build()?;
        let handle = runtime.handle().clone();
        let (shutdown, requested) = oneshot::channel();
        let thread = std::thread::Builder::new().name("raft-consensus".to_owned()).spawn(move || {
            _ = runtime.block_on(requested);
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        })?;
        Ok(Self { handle, shutdown, thread })
    }

    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Drops the remaining tasks and waits for the thread to exit.
    pub fn join(self) {
        drop(self.shutdown);
        if self.thread.join().is_err() {
            tracing::error!("the consensus thread panicked");
        }
    }
}
