//! Runs the long work of requests on blocking threads.

use std::{any::Any, sync::LazyLock};

use raftq_raft::NodeMemory;
use tokio::sync::Semaphore;

use super::read::abort_error;
use crate::http::error::ApiError;

/// Limits the work whose size is unknown in advance, and thereby the memory of the rows that it loads.
static UNRESERVED_WORK: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(NodeMemory::current().concurrent_reads()));
/// More work would only queue for the disk or the CPU, and would leave no threads for the rest of the node.
static RESERVED_WORK: Semaphore = Semaphore::const_new(32);

type ErasedResult = Box<dyn Any + Send>;

pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    downcast(run_erased(&UNRESERVED_WORK, Box::new(move || Box::new(work()))).await?)
}

/// Like [`run_blocking`], for work whose memory is small or reserved. It does not wait behind long reads.
pub async fn run_reserved<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    downcast(run_erased(&RESERVED_WORK, Box::new(move || Box::new(work()))).await?)
}

fn downcast<T: 'static>(result: ErasedResult) -> T {
    *result.downcast().expect("the result has the type that the work returns")
}

/// This function is not generic, because tokio would generate its task machinery again for each of the many callers.
async fn run_erased(
    slots: &'static Semaphore,
    work: Box<dyn FnOnce() -> ErasedResult + Send>,
) -> Result<ErasedResult, ApiError> {
    // The slot stays with the work and then with its result, because both outlast a canceled request.
    let slot = slots.acquire().await.map_err(|_| ApiError::internal())?;
    match tokio::task::spawn_blocking(move || (work(), slot)).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok((result, _slot)) => Ok(result),
        // The middleware converts a real panic into a response and logs the route.
        Err(Ok(panic)) => Err(abort_error(panic).unwrap_or_else(|panic| std::panic::resume_unwind(panic))),
        Err(Err(_)) => Err(ApiError::internal()),
    }
}
