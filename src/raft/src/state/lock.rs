//! The lock around the replicated state. Waiting for this lock never stalls an async runtime.
//!
//! The apply thread can hold the lock for a long time on a slow disk. A reader that must wait, or that
//! expects to take long, first hands its runtime's other tasks to another thread. Each such reader occupies a thread,
//! so requests wait asynchronously in [`StateLock::admit`] while too many readers do.
//!
//! An async lock would avoid those threads. But a task owns an async lock from its wakeup until it runs, so the apply
//! thread would wait for a busy runtime after every entry.

use std::sync::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::watch,
};

/// The number of blocking readers at which new requests start to wait.
const BLOCKING_READERS_MAX: usize = 16;
const NEVER_POISONED: &str = "a panic under the write lock aborts the process";

pub struct StateLock<T> {
    lock: RwLock<T>,
    /// Held by the writer while it waits for `lock`.
    turnstile: Mutex<()>,
    blocking_readers: watch::Sender<usize>,
}

/// A guard that is included in the count of blocking readers until it is dropped.
struct BlockingReader<'a>(&'a watch::Sender<usize>);

impl<T> StateLock<T> {
    pub fn new(value: T) -> Self {
        Self { lock: RwLock::new(value), turnstile: Mutex::new(()), blocking_readers: watch::Sender::new(0) }
    }

    /// Waits until another reader can block without exceeding the limit on threads.
    pub async fn admit(&self) {
        if *self.blocking_readers.borrow() >= BLOCKING_READERS_MAX {
            // `self` owns the sender, so the channel cannot close.
            _ = self.blocking_readers.subscribe().wait_for(|&readers| readers < BLOCKING_READERS_MAX).await;
        }
    }

    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        self.lock.try_read().unwrap_or_else(|_| self.blocking(|| self.lock.read().expect(NEVER_POISONED)))
    }

    /// Only the apply thread writes, and it runs no async tasks.
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        let _waiting = self.turnstile.lock().expect(NEVER_POISONED);
        self.lock.write().expect(NEVER_POISONED)
    }

    /// Blocks until a waiting writer has the lock. Releasing the lock only wakes the writer, so a reader that took it
    /// again immediately would win every time.
    pub fn yield_to_writer(&self) {
        drop(self.turnstile.lock());
    }

    /// Runs `read` on this thread, while another thread takes over the runtime's other tasks.
    pub fn blocking<R>(&self, read: impl FnOnce() -> R) -> R {
        let _reader = BlockingReader::enter(&self.blocking_readers);
        match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
            Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(read),
            _ => read(),
        }
    }
}

impl<'a> BlockingReader<'a> {
    fn enter(count: &'a watch::Sender<usize>) -> Self {
        count.send_if_modified(|readers| {
            *readers += 1;
            false
        });
        Self(count)
    }
}

impl Drop for BlockingReader<'_> {
    fn drop(&mut self) {
        self.0.send_if_modified(|readers| {
            *readers -= 1;
            *readers < BLOCKING_READERS_MAX
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use super::*;

    /// The runtime has far fewer threads than there are readers.
    #[test]
    fn readers_that_wait_for_the_writer_leave_the_runtime_responsive() {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).max_blocking_threads(BLOCKING_READERS_MAX + 4).build().unwrap();
        let lock = Arc::new(StateLock::new(0));
        let mut writer = lock.write();

        let (started, starts) = mpsc::channel();
        let reader = |_| {
            let lock = Arc::clone(&lock);
            let started = started.clone();
            runtime.spawn(async move {
                started.send(()).expect("the test waits");
                lock.admit().await;
                *lock.read()
            })
        };
        let readers: Vec<_> = (0..1_000).map(reader).collect();
        for _ in &readers {
            starts.recv_timeout(std::time::Duration::from_secs(30)).expect("the runtime keeps starting tasks");
        }

        *writer = 7;
        drop(writer);
        for reader in readers {
            assert_eq!(runtime.block_on(reader).unwrap(), 7);
        }
    }
}
