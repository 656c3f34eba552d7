//! Guards for critical threads and tasks, without which a process would only appear to work. A panic in one of them
//! aborts the process, so that the process can be restarted.

use super::stderr;

/// Aborts the process if the owning thread or task panics. The message describes the failure and its consequences.
pub struct AbortOnPanic(pub &'static str);

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            stderr::write_last_line(self.0);
            std::process::abort();
        }
    }
}

/// Runs a critical task, and aborts the process if the task panics.
pub async fn abort_on_panic<T>(failure: &'static str, task: impl Future<Output = T>) -> T {
    let _guard = AbortOnPanic(failure);
    task.await
}
