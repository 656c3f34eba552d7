//! Paginated reads, chunked bulk changes, and requests to individual nodes.

use std::time::Duration;

use futures::{Stream, future::join_all, stream};
use raftq_api::{
    BulkAnswer, BulkRequest,
    endpoints::{ChangeJobs, Endpoint, JobListQuery},
};
use raftq_client::ClientError;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

use crate::{context::CliContext, error::CliError};

/// The maximum number of jobs per page and of IDs per request (docs/reference/http-api.md, Listings).
pub const PAGE_MAX: usize = 1000;
/// The per-node timeout when querying several nodes. A slower node is treated as unreachable.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// The extra time for one request of a dry run. A node predicts as many jobs as fit into a request, and the next request
/// knows nothing of their effects. The default timeout must still leave time to try another node.
const DRY_RUN_TIME: Duration = Duration::from_millis(4_500);

impl CliContext {
    /// Streams the selected jobs in pages. Uses the maximum page size if the query has no `limit`.
    pub fn list_jobs<J: DeserializeOwned>(
        &self,
        mut query: JobListQuery,
    ) -> impl Stream<Item = Result<Vec<J>, CliError>> {
        query.limit.get_or_insert(PAGE_MAX);
        stream::try_unfold(Some(query), move |query| async move {
            let Some(query) = query else { return Ok(None) };
            let page = self.read_job_page(&query).await?;
            let next = page.next.map(|after| JobListQuery { after: Some(after), ..query });
            Ok::<_, CliError>(Some((page.jobs, next)))
        })
    }

    /// Changes the selected jobs, one chunk per request.
    pub fn bulk(&self, request: BulkRequest) -> impl Stream<Item = Result<BulkAnswer, CliError>> {
        stream::try_unfold(Some(request), move |request| async move {
            let Some(request) = request else { return Ok(None) };
            let extra_time = if request.dry_run { DRY_RUN_TIME } else { Duration::ZERO };
            let call = self.request(ChangeJobs).body(&request).map_call(|call| call.waiting(extra_time));

            let response: BulkAnswer = call.send_as().await?;
            let next = response.next.clone().map(|after| BulkRequest { after: Some(after), ..request });
            Ok::<_, CliError>(Some((response, next)))
        })
    }

    /// Queries each node's local state concurrently. `connect_timeout` is how long to retry failed connections.
    pub async fn query_each_node(
        &self,
        servers: &[String],
        endpoint: &(impl Endpoint + Clone),
        connect_timeout: Duration,
    ) -> Vec<Result<Value, ClientError>> {
        let deadline = self.deadline().min(Instant::now() + NODE_TIMEOUT);
        let requests = servers.iter().map(|server| async move {
            let client = self.client.for_member(server, connect_timeout)?;
            client.endpoint(endpoint.clone()).deadline(deadline).local().send_raw().await?.json()
        });
        join_all(requests).await
    }
}
