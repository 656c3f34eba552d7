//! Paginated reads, chunked bulk changes, and requests to individual nodes.

use std::time::Duration;

use futures::{Stream, future::join_all, stream};
use raftq_api::{BulkAnswer, BulkRequest};
use raftq_client::{Call, ClientError, Method};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::Instant;

use super::job_json::JobJson;
use crate::{context::CliContext, error::CliError};

/// The maximum number of jobs per page and of IDs per request (docs/reference/http-api.md, Listings).
pub const PAGE_MAX: usize = 1000;
/// The per-node timeout when querying several nodes. A slower node is treated as unreachable.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

pub type Query = Vec<(&'static str, String)>;

#[derive(Deserialize)]
pub struct JobPage<J = JobJson> {
    pub jobs: Vec<J>,
    #[serde(default)]
    next: Option<Value>,
}

impl<J> JobPage<J> {
    /// The cursor of the next page, if there is one.
    pub fn next(&self) -> Option<String> {
        match self.next.as_ref()? {
            Value::Null => None,
            Value::String(text) => Some(text.clone()),
            other => Some(other.to_string()),
        }
    }
}

impl CliContext {
    /// Streams the selected jobs in pages. Uses the maximum page size if the query has no `limit`.
    pub fn list_jobs<J: DeserializeOwned>(&self, mut query: Query) -> impl Stream<Item = Result<Vec<J>, CliError>> {
        if !query.iter().any(|(name, _)| *name == "limit") {
            query.push(("limit", PAGE_MAX.to_string()));
        }
        stream::try_unfold(Some(query), move |query| async move {
            let Some(mut query) = query else { return Ok(None) };
            let page: JobPage<J> = self.read("/v1/jobs", &query).await?;
            let next = page.next().map(|next| {
                query.retain(|(name, _)| *name != "after");
                query.push(("after", next));
                query
            });
            Ok::<_, CliError>(Some((page.jobs, next)))
        })
    }

    /// Changes the selected jobs, one chunk per request.
    pub fn bulk(&self, request: BulkRequest) -> impl Stream<Item = Result<BulkAnswer, CliError>> {
        stream::try_unfold(Some(request), move |request| async move {
            let Some(request) = request else { return Ok(None) };
            let response: BulkAnswer = self.write(Method::POST, "/v1/jobs/bulk", &request).await?;
            let next = response.next.clone().map(|after| BulkRequest { after: Some(after), ..request });
            Ok::<_, CliError>(Some((response, next)))
        })
    }

    /// Queries each node's local state concurrently. `connect_timeout` is how long to retry failed connections.
    pub async fn query_each_node(
        &self,
        servers: &[String],
        path: &str,
        connect_timeout: Duration,
    ) -> Vec<Result<Value, ClientError>> {
        let deadline = self.deadline().min(Instant::now() + NODE_TIMEOUT);
        let requests = servers.iter().map(|server| async move {
            let client = self.client.for_node(server, connect_timeout)?;
            client.call(Call::read(path, deadline).local()).await?.json()
        });
        join_all(requests).await
    }
}
