//! Sends requests to the operations in [`raftq_api::endpoints`], with the command's global flags applied.

use std::time::Duration;

use raftq_api::{
    Field, JobId,
    endpoints::{Endpoint, JobListQuery, JobListResponse, JobQuery, ListJobs, Method, ShowJob},
    json::big_numbers,
};
use raftq_client::{Call, EndpointCall};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::CliContext;
use crate::{
    error::CliError,
    requests::{decoded::Decoded, job_json::JobJson},
};

/// A request that has not been sent yet. Numbers in a user's JSON keep their full precision in both directions.
#[must_use = "the request has not been sent"]
pub struct Request<'a, E> {
    context: &'a CliContext,
    call: EndpointCall<'a, E>,
}

impl CliContext {
    /// Starts a request with the command's deadline. `--local` applies to reads.
    pub fn request<E: Endpoint>(&self, endpoint: E) -> Request<'_, E> {
        let call = self.client.endpoint(endpoint).deadline(self.deadline());
        if E::ROUTE.method != Method::Get {
            return Request { context: self, call };
        }
        Request { context: self, call: if self.local { call.local() } else { call } }
    }

    /// Reads some fields of a job.
    pub async fn read_job(&self, id: u64, fields: &[Field]) -> Result<JobJson, CliError> {
        self.request(ShowJob(JobId(id))).query(&JobQuery { fields: Some(Field::join(fields)) }).send_as().await
    }

    /// Reads one page of jobs. `J` is `JobRecord`, or [`JobJson`] if the command prints the node's JSON.
    pub async fn read_job_page<J: DeserializeOwned>(
        &self,
        query: &JobListQuery,
    ) -> Result<JobListResponse<J>, CliError> {
        let wait = Duration::from_millis(query.wait_ms.unwrap_or(0));
        let request = self.request(ListJobs).query(query);
        request.map_call(|call| call.deadline(self.deadline() + wait).waiting(wait)).send_as().await
    }
}

impl<'a, E: Endpoint> Request<'a, E> {
    pub fn query(self, query: &E::Query) -> Self {
        self.map_call(|call| call.query(query))
    }

    pub fn body(self, body: &E::Body) -> Self
    where
        E::Body: Serialize,
    {
        let json = serde_json::to_string(body).expect("requests are plain structures");
        self.map_call(|call| call.encoded_body(big_numbers::restore_numbers(json)))
    }

    /// Sets any other option of the call, such as its deadline.
    pub fn map_call(self, change: impl FnOnce(EndpointCall<'a, E>) -> EndpointCall<'a, E>) -> Self {
        Self { call: change(self.call), ..self }
    }

    /// Returns the call, for a response that is not JSON.
    pub fn into_call(self) -> Result<Call, CliError> {
        Ok(self.call.into_call()?)
    }

    pub async fn send(self) -> Result<E::Response, CliError>
    where
        E::Response: DeserializeOwned,
    {
        self.send_as().await
    }

    /// Returns the typed response together with the node's JSON.
    pub async fn send_decoded(self) -> Result<Decoded<E::Response>, CliError>
    where
        E::Response: DeserializeOwned,
    {
        self.send_as().await
    }

    /// Returns only the node's JSON, for a command that prints or ignores the response.
    pub async fn send_json(self) -> Result<Value, CliError> {
        self.send_as().await
    }

    /// Decodes the response as a variant of the endpoint's type, such as a list of [`Decoded`] items.
    pub async fn send_as<T: DeserializeOwned>(self) -> Result<T, CliError> {
        self.context.send_json(self.into_call()?).await
    }
}
