//! Limits the blocking threads that output can use. A hung disk blocks these threads and no others.

use std::{io, sync::Arc};

use tokio::{sync::Semaphore, task::spawn_blocking};

/// A kind of disk access. Each kind has its own threads, so that reads continue on a disk that only blocks writes, and
/// a long scan delays neither.
#[derive(Clone, Copy, Debug)]
pub enum IoClass {
    Read,
    Write,
    /// Scans and checksum verification.
    Background,
}

#[derive(Debug)]
pub struct IoLimiter {
    read: Arc<Semaphore>,
    write: Arc<Semaphore>,
    background: Arc<Semaphore>,
}

impl Default for IoLimiter {
    fn default() -> Self {
        let threads = |count| Arc::new(Semaphore::new(count));
        // Writes share one lock, so more threads would only wait.
        Self { read: threads(4), write: threads(2), background: threads(3) }
    }
}

impl IoLimiter {
    pub async fn run<T: Send + 'static>(
        &self,
        lane: IoClass,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let semaphore = match lane {
            IoClass::Read => &self.read,
            IoClass::Write => &self.write,
            IoClass::Background => &self.background,
        };
        let permit = Arc::clone(semaphore).acquire_owned().await.map_err(io::Error::other)?;
        let working = spawn_blocking(move || {
            // The thread holds the permit, because it stays blocked after its caller has timed out.
            let _permit = permit;
            work()
        });
        working.await.map_err(io::Error::other)?
    }
}
