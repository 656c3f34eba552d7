//! Reserves memory for a request's body, and for what the request loads.

use std::sync::Arc;

use raftq_api::endpoints::{self, Endpoint, Route};
use raftq_raft::{MemoryClass, MemoryPermit, RequestBudget};
use raftq_types::error_code::ErrorCode;
use tokio::time::{Instant, timeout_at};

use super::ApiRequest;
use crate::http::error::ApiError;

/// A request is held as text, decoded, and encoded for the log. A response is held as rows, decoded, and as text.
const COPIES: usize = 3;
/// What decoding takes for each JSON object and for each further value, beyond their text.
const OBJECT_BYTES: usize = 256;
const VALUE_BYTES: usize = 32;

/// The routes on which workers deliver what their jobs have produced.
const WORKER_ROUTES: [Route; 4] = [
    endpoints::UpdateLeases::ROUTE,
    endpoints::KeepStdout::ROUTE,
    endpoints::KeepStderr::ROUTE,
    endpoints::KeepChunks::ROUTE,
];

/// Reserves the memory for a large body.
pub(super) struct BodyMemory<'a> {
    pub budget: &'a Arc<RequestBudget>,
    pub class: MemoryClass,
    /// False for HTTP/2, where an unread body would fill the connection's window and block its other requests.
    pub can_wait: bool,
}

pub(super) fn class_of(route: Option<&Route>) -> MemoryClass {
    let is_worker = route.is_some_and(|route| WORKER_ROUTES.contains(route));
    if is_worker { MemoryClass::LargeWorker } else { MemoryClass::LargeRequest }
}

impl BodyMemory<'_> {
    pub async fn reserve(&self, body_bytes: usize, deadline: Instant) -> Result<MemoryPermit, ApiError> {
        if !self.can_wait {
            return self.budget.try_reserve(self.class, COPIES * body_bytes).ok_or_else(shortage_error);
        }
        unless_busy(deadline, self.budget.reserve(self.class, COPIES * body_bytes)).await
    }
}

/// Estimates the memory that the values in this part of a JSON text take once they are decoded.
pub(super) fn value_bytes(text: &[u8]) -> usize {
    memchr::memchr_iter(b'{', text).count() * OBJECT_BYTES + memchr::memchr_iter(b',', text).count() * VALUE_BYTES
}

/// Adjusts the permit of a body that has been read.
pub(super) async fn fit_to_body(
    permit: &mut MemoryPermit,
    body_bytes: usize,
    value_bytes: usize,
    deadline: Instant,
) -> Result<(), ApiError> {
    unless_busy(deadline, permit.resize(COPIES * body_bytes + value_bytes)).await
}

/// Waits for half of the remaining time, so that the rest suffices to handle the request or to deliver the error.
async fn unless_busy<T>(deadline: Instant, reserved: impl Future<Output = T>) -> Result<T, ApiError> {
    let now = Instant::now();
    timeout_at(now + deadline.saturating_duration_since(now) / 2, reserved).await.map_err(|_| shortage_error())
}

pub fn shortage_error() -> ApiError {
    let message = "large requests and responses are using this node's memory; retry shortly";
    ApiError::Http(raftq_api::ErrorBody::new(ErrorCode::Busy.as_str(), message).with("cause", "overloaded"))
}

impl ApiRequest {
    /// Reserves memory for stored jobs that the request is about to load and propose.
    pub async fn reserve_for_proposal(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.memory = None;
        let reserved = self.http.node.request_budget().reserve(MemoryClass::LargeRequest, COPIES * bytes);
        self.memory = Some(Arc::new(unless_busy(self.context.deadline, reserved).await?));
        Ok(())
    }

    /// Reserves memory for describing granted jobs. They are already leased, so the error asks for a retry with the
    /// same key. Releases the body, which the request must not need afterward.
    pub async fn reserve_for_grants(&mut self, bytes: usize) -> Result<MemoryPermit, ApiError> {
        self.body = bytes::Bytes::new();
        self.memory = None;
        let reserved = self.http.node.request_budget().reserve(MemoryClass::LargeWorker, COPIES * bytes);
        tokio::time::timeout(self.context.timeout, reserved).await.map_err(|_| ApiError::outcome_unknown())
    }
}
