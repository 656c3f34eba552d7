//! Optional futures, for the branches of a `select!`.

/// Awaits the future, and never completes if there is none.
pub async fn or_pending<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
