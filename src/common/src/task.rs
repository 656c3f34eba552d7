//! Spawns long-lived tasks without compiling tokio's task machinery for each of them.
//!
//! tokio instantiates that machinery once per future type. Boxed futures with the same output share one instance, at
//! the cost of an allocation per task and an indirect call per poll. Spawn per-request tasks directly instead.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// Like [`tokio::spawn`], but boxes the future.
#[track_caller]
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(boxed(future))
}

/// Boxes a future for a `JoinSet`, a `TaskTracker` or another runtime.
pub fn boxed<T>(future: impl Future<Output = T> + Send + 'static) -> Pin<Box<dyn Future<Output = T> + Send>> {
    Box::pin(future)
}
