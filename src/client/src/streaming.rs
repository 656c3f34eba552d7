//! Streams requests and responses that are too large for memory.

use std::{io, time::Duration};

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    Method, Request, Response,
    body::{Frame, Incoming},
    header,
};
use hyper_util::client::legacy::connect::capture_connection;
use raftq_common::net::Authority;
use tokio::time::Instant;

use super::{
    Call, Client, ClientError, RetryState,
    retry::{self, RetryDecision},
    transport::{Answer, Body, TransportError, oversized_message, root_cause},
};

/// The connection is considered broken if a node stalls for this long in the middle of a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A response that arrives in chunks.
pub struct Download {
    body: Incoming,
    /// The response's `raftq-index` header.
    pub index: String,
    /// The total number of bytes, if the node has sent it.
    pub length: Option<u64>,
    server: String,
}

impl Download {
    /// The next chunk, or `None` after the last one.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            match tokio::time::timeout(IDLE_TIMEOUT, self.body.frame()).await {
                Ok(None) => return Ok(None),
                Ok(Some(Ok(frame))) => {
                    // Trailers are not used.
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
                Ok(Some(Err(error))) => return Err(self.interrupted_error(root_cause(&error))),
                Err(_) => return Err(self.interrupted_error("nothing more arrived".to_owned())),
            }
        }
    }

    fn interrupted_error(&self, cause: String) -> ClientError {
        ClientError::Timeout { servers: self.server.clone(), cause: format!("the answer broke off: {cause}") }
    }
}

impl Client {
    /// Starts a streaming download from any node that serves it.
    pub async fn download(&self, call: Call) -> Result<Download, ClientError> {
        let response = self.open(call).await?;
        let text = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        let index = text("raftq-index").unwrap_or_default().to_owned();
        let length = text("content-length").and_then(|length| length.parse().ok());
        Ok(Download { index, length, server: self.current(), body: response.into_body() })
    }

    /// Returns once the response headers have arrived. The body is read later.
    pub(super) async fn open(&self, call: Call) -> Result<Response<Incoming>, ClientError> {
        let shared = &self.shared;
        let mut retry_state = RetryState::new(shared, &call, None);

        loop {
            shared.files.reload_if_changed(&shared.security);
            let node = shared.nodes.current();
            let mut request = call.request(&node, &retry_state.headers())?;
            let connection = capture_connection(&mut request);

            let outcome = match self.open_at(&node, request, retry_state.attempt_deadline()).await {
                Ok(response) if response.status().is_success() && !retry::is_foreign_page(response.headers()) => {
                    shared.nodes.mark_served(&node);
                    self.follow_members(&node, &call, response.headers());
                    return Ok(response);
                }
                Ok(response) => Answer::collect(response, retry_state.attempt_deadline()).await,
                Err(error) => Err(error),
            };

            match retry::decide(&call, outcome) {
                RetryDecision::Redirect(leader) => {
                    shared.nodes.prefer(leader);
                    retry_state.record_redirect().await?;
                }
                RetryDecision::Retry(reason) => retry_state.record_failure(&node, &connection, reason).await?,
                RetryDecision::Rejected(error) if retry_state.should_try_another_node(&error) => {
                    shared.nodes.avoid(&node, true);
                    retry_state.record_redirect().await?;
                }
                RetryDecision::Rejected(error) => return Err(ClientError::Refused(error)),
                RetryDecision::Oversized => return Err(retry_state.oversized_error(&node)),
                RetryDecision::Done(_) => {
                    let message = "an answer in place of a stream".to_owned();
                    return Err(ClientError::Protocol { server: node.to_string(), message });
                }
            }
        }
    }

    /// Makes one attempt at `node`, and checks that the response comes from this client's cluster.
    async fn open_at(
        &self,
        node: &Authority,
        mut request: Request<Body>,
        deadline: Instant,
    ) -> Result<Response<Incoming>, TransportError> {
        let shared = &self.shared;
        let expected = shared.guard.restrict(node, request.headers_mut());

        let response = tokio::time::timeout_at(deadline, shared.transport.open(request)).await;
        let response = response.unwrap_or(Err(TransportError::Silent))?;

        shared.guard.check(node, shared.purpose(), expected.as_deref(), response.status(), response.headers())?;
        Ok(response)
    }

    /// Sends a file of `length` bytes to the preferred node. The upload is never retried, so its outcome is unknown if
    /// the response is lost.
    pub async fn upload(
        &self,
        path: &str,
        length: u64,
        chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
        deadline: Instant,
    ) -> Result<Answer, ClientError> {
        let node = self.shared.nodes.current();
        let mut call = Call::put_bytes(path, Bytes::new(), deadline);
        call.method = Method::POST;
        let body = StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync();
        let mut request = call.request(&node, &RetryState::new(&self.shared, &call, None).headers())?.map(|_| body);
        request.headers_mut().insert(header::CONTENT_LENGTH, length.into());

        let outcome = self.shared.send(&node, request, deadline).await;
        let unknown = |cause| ClientError::OutcomeUnknown { key: "none".to_owned(), cause };
        match outcome {
            Ok(answer) if answer.status.is_success() && !retry::is_foreign_page(&answer.headers) => Ok(answer),
            Ok(answer) => {
                let rejection = retry::decode_error(&answer).map(RetryDecision::Rejected);
                Err(match rejection.unwrap_or_else(|| retry::decide_foreign(answer.status)) {
                    RetryDecision::Rejected(error) => ClientError::Refused(error),
                    RetryDecision::Retry(reason) if reason.may_have_happened() => unknown(reason.to_string()),
                    _ => ClientError::Protocol { server: node.to_string(), message: answer.status.to_string() },
                })
            }
            Err(TransportError::NotSent(cause)) => Err(ClientError::Unreachable { servers: node.to_string(), cause }),
            Err(TransportError::Lost(cause)) => Err(unknown(cause)),
            Err(TransportError::Oversized) => Err(unknown(oversized_message())),
            Err(TransportError::Silent) => Err(unknown(retry::RetryReason::Silent.to_string())),
        }
    }
}
