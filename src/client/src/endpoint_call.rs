//! Requests that take their method, path and types from [`raftq_api::endpoints`]. Only raftq's own crates may use them.
//!
//! ```no_run
//! # use std::time::Duration;
//! # use raftq_client::api::{CancelRequest, JobId, endpoints::{CancelJob, GroupQuery, ListQueues, ShowGroup}};
//! # async fn example(client: raftq_client::Client, cancel: CancelRequest) -> Result<(), raftq_client::ClientError> {
//! let canceled = client.endpoint(CancelJob(JobId(7))).body(&cancel).send().await?;
//!
//! // A long poll needs a later deadline.
//! let wait = Duration::from_secs(30);
//! let poll = client.endpoint(ShowGroup("nightly/etl".to_owned())).query(&GroupQuery { wait_ms: 30_000 });
//! let group = poll.waiting(wait).deadline(client.deadline() + wait).send().await?;
//!
//! // `queues.value` is decoded, and `queues.json` is what the node sent.
//! let queues = client.endpoint(ListQueues).local().send_with_json().await?;
//! # Ok(())
//! # }
//! ```
//!
//! | To | Use |
//! |---|---|
//! | Choose the idempotency key | `with_key` or `without_key`. By default, a write gets a generated key. |
//! | Set another option of [`Call`] | `map_call(Call::keeping_jobs)` |
//! | Call one specific node | `client.for_node(address, timeout)?.endpoint(…)` |
//! | Send JSON that is already encoded, or bytes | `encoded_body` or `bytes` |
//! | Read the headers, or ignore the body | `send_raw` |
//! | Stream the response | `download` |
//! | Stream the request | [`Client::upload`] with [`Endpoint::path_and_query`] |
//! | Send the request later, or through a wrapper | `into_call` |

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use raftq_api::endpoints::{self, Endpoint, OctetStream};
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use tokio::time::Instant;

use crate::{Answer, Call, Client, ClientError, Download, Method};

/// A request to the endpoint `E` that has not been sent yet.
#[must_use = "the request has not been sent"]
pub struct EndpointCall<'a, E> {
    client: &'a Client,
    endpoint: E,
    /// An error if the body could not be encoded.
    call: Result<Call, ClientError>,
}

/// A decoded response, and the JSON exactly as the node sent it.
#[derive(Clone, Debug)]
pub struct WithJson<T> {
    pub value: T,
    pub json: Bytes,
}

impl Client {
    /// Starts a request with the default deadline and no query. The body of a write is `{}` until it is set.
    #[doc(hidden)]
    pub fn endpoint<E: Endpoint>(&self, endpoint: E) -> EndpointCall<'_, E> {
        let write = |method| Call::write_bytes(method, endpoint.path(), Bytes::from_static(b"{}"), self.deadline());
        let call = match E::ROUTE.method {
            endpoints::Method::Get => Call::read(endpoint.path(), self.deadline()),
            endpoints::Method::Post => write(Method::POST),
            endpoints::Method::Put => write(Method::PUT),
            endpoints::Method::Patch => write(Method::PATCH),
            endpoints::Method::Delete => write(Method::DELETE),
        };

        // In a run of a schedule, a group's name means that run's batch.
        let can_name_group = E::ROUTE.method == endpoints::Method::Get || endpoint.path().ends_with("/jobs/bulk");
        let call = if can_name_group { call.sent_by_job(crate::running_job::current()) } else { call };
        EndpointCall { client: self, endpoint, call: Ok(call) }
    }
}

impl<E: Endpoint> EndpointCall<'_, E> {
    pub fn query(mut self, query: &E::Query) -> Self {
        if let Ok(call) = &mut self.call {
            call.path = self.endpoint.path_and_query(query);
        }
        self
    }

    pub fn body(self, body: &E::Body) -> Self
    where
        E::Body: Serialize,
    {
        match serde_json::to_vec(body) {
            Ok(json) => self.encoded_body(json),
            Err(error) => {
                let error = ClientError::Usage(format!("the request cannot be written as JSON: {error}"));
                Self { call: Err(error), ..self }
            }
        }
    }

    /// Sets a body that is already JSON text.
    pub fn encoded_body(mut self, json: impl Into<Bytes>) -> Self {
        if let Ok(call) = &mut self.call {
            call.body = json.into();
        }
        self
    }

    /// Sets a binary body, which is sent without an idempotency key.
    pub fn bytes(mut self, bytes: Bytes) -> Self
    where
        E: Endpoint<Body = OctetStream>,
    {
        if let Ok(call) = &mut self.call {
            call.body = bytes;
            call.media_type = "application/octet-stream";
        }
        self.without_key()
    }

    pub fn deadline(mut self, deadline: Instant) -> Self {
        if let Ok(call) = &mut self.call {
            call.deadline = deadline;
        }
        self
    }

    /// See [`Call::waiting`]. The deadline does not change.
    pub fn waiting(self, wait: Duration) -> Self {
        self.map_call(|call| call.waiting(wait))
    }

    /// Reads the node's applied state, however stale.
    pub fn local(self) -> Self {
        self.map_call(Call::local)
    }

    /// See [`Call::with_key`].
    pub fn with_key(self, key: impl Into<Arc<str>>) -> Self {
        self.map_call(|call| call.with_key(key))
    }

    /// See [`Call::without_key`].
    pub fn without_key(self) -> Self {
        self.map_call(Call::without_key)
    }

    /// Sets any other option of the underlying call.
    pub fn map_call(self, change: impl FnOnce(Call) -> Call) -> Self {
        Self { call: self.call.map(change), ..self }
    }

    pub fn into_call(self) -> Result<Call, ClientError> {
        self.call
    }

    /// Sends the request as [`Client::call`] does, and decodes the response.
    pub async fn send(self) -> Result<E::Response, ClientError>
    where
        E::Response: DeserializeOwned,
    {
        self.send_raw().await?.json()
    }

    /// Like [`Self::send`], but also returns the JSON, which includes the fields that this version does not know.
    pub async fn send_with_json(self) -> Result<WithJson<E::Response>, ClientError>
    where
        E::Response: DeserializeOwned,
    {
        let response = self.send_raw().await?;
        Ok(WithJson { value: response.json()?, json: response.body })
    }

    /// Sends a request of the typed API, which retries node failures until the deadline. `T` is the endpoint's
    /// response, or a public type of this crate that decodes the same JSON.
    pub(crate) async fn fetch<T: DeserializeOwned>(self) -> Result<T, ClientError> {
        // The request's state is large. Without the box, it would be part of the future of every job and submission.
        Box::pin(self.client.fetch(self.call?)).await
    }

    /// Like [`Self::fetch`], but ignores the response.
    pub(crate) async fn execute(self) -> Result<(), ClientError> {
        self.fetch::<IgnoredAny>().await.map(drop)
    }

    /// Sends the request without decoding the response.
    pub async fn send_raw(self) -> Result<Answer, ClientError> {
        self.client.call(self.call?).await
    }

    /// Sends the request and returns the response in chunks.
    pub async fn download(self) -> Result<Download, ClientError> {
        self.client.download(self.call?).await
    }
}

#[cfg(test)]
mod tests {
    use raftq_api::{
        JobId, RetryRequest,
        endpoints::{GroupQuery, KeepStdout, RemoveWorker, RetryJob, ShowGroup, UploadQuery},
    };

    use super::*;
    use crate::Options;

    fn client() -> Client {
        Client::new(Options::new(vec!["127.0.0.1:1".to_owned()])).unwrap()
    }

    #[tokio::test]
    async fn read_has_an_escaped_path_and_no_key() {
        let query = GroupQuery { wait_ms: 5 };
        let call = client().endpoint(ShowGroup("a/b".to_owned())).query(&query).into_call().unwrap();
        assert_eq!(call.path, "/v1/groups/a%2Fb?wait_ms=5");
        assert!(call.is_read());
        assert!(!call.is_write());
    }

    #[tokio::test]
    async fn write_has_a_key_and_a_json_body() {
        let client = client();
        let without_body = client.endpoint(RemoveWorker("w".to_owned())).into_call().unwrap();
        assert!(without_body.is_write());
        assert_eq!(without_body.body, "{}");
        let keyed =
            client.endpoint(RetryJob(JobId(7))).with_key("k").body(&RetryRequest::default()).into_call().unwrap();
        assert_eq!(keyed.key().as_deref(), Some("k"));
    }

    #[tokio::test]
    async fn binary_body_has_its_media_type_and_no_key() {
        let query = UploadQuery { lease: 3, ..UploadQuery::default() };
        let call = client().endpoint(KeepStdout(JobId(7))).query(&query).bytes("x".into()).into_call().unwrap();
        assert_eq!(call.path, "/v1/jobs/7/output/stdout?lease=3");
        assert_eq!(call.media_type, "application/octet-stream");
        assert!(!call.is_write());
    }
}
