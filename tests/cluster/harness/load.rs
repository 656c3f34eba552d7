//! Continuous background load for tests in which every request must succeed.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use super::{cluster::SETTLE, wait::eventually};

/// Repeats an operation on a background thread until stopped. The operation panics if it fails.
pub struct Load {
    stop: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    thread: thread::JoinHandle<()>,
}

impl Load {
    pub fn start(mut once: impl FnMut() + Send + 'static) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let done = Arc::<AtomicU64>::default();
        let is_over = Arc::clone(&stop);
        let count = Arc::clone(&done);
        let thread = thread::spawn(move || {
            while !is_over.load(Ordering::Relaxed) {
                once();
                count.fetch_add(1, Ordering::Relaxed);
                thread::sleep(Duration::from_millis(10));
            }
        });
        Self { stop, done, thread }
    }

    /// Waits for five more successful iterations.
    pub fn wait_for_progress(&self) {
        let enough = self.done.load(Ordering::Relaxed) + 5;
        eventually("requests succeed", SETTLE, || {
            assert!(!self.thread.is_finished(), "a request failed");
            (self.done.load(Ordering::Relaxed) >= enough).then_some(())
        });
    }

    pub fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("no request failed");
    }
}
