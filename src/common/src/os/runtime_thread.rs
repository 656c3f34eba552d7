//! An async runtime on a dedicated thread, for tasks that must meet deadlines however busy the rest of the process is.
//!
//! A task on such a runtime must never wait for the state lock, touch a disk, or do work whose cost a client controls.

use std::{io, thread::JoinHandle, time::Duration};

use tokio::{runtime::Handle, sync::oneshot};

/// How long to wait for blocking calls at shutdown. A DNS lookup can hang for much longer.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Owns the thread. Dropping this value stops the thread without waiting for it.
pub struct RuntimeThread {
    handle: Handle,
    shutdown: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl RuntimeThread {
    pub fn start(name: &str) -> io::Result<Self> {
        let runtime =
            tokio::runtime::Builder::new_current_thread().thread_name(format!("{name}-io")).enable_all().build()?;
        let handle = runtime.handle().clone();
        let (shutdown, requested) = oneshot::channel();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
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
            tracing::error!("the thread of a dedicated runtime panicked");
        }
    }
}
