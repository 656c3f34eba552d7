//! The threads for operations on a job's files.
//!
//! A job controls its paths, and an operation on one can block indefinitely. On the main runtime's small blocking pool,
//! a few such jobs would starve storage and every other job. This pool instead grows by one thread for each blocked
//! operation, and idle threads exit. It is never shut down, so a stuck thread does not delay the exit of the process.

use std::{io, sync::LazyLock};

use tokio::runtime::{Builder, Runtime};

/// Far more than a worker has slots. Each attempt has at most a few operations in progress.
const THREADS_MAX: usize = 16_384;

/// Only this runtime's blocking pool is used, so no thread has to drive it.
static POOL: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().thread_name("job-files").max_blocking_threads(THREADS_MAX).build();
    runtime.expect("a runtime without drivers acquires no resources")
});

/// Runs `work` on a thread that nothing else waits for. Dropping the future does not cancel it. Fails if `work` panics.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    POOL.spawn_blocking(work).await.map_err(io::Error::other)
}
