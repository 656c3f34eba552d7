//! Requests to the cluster's HTTP API.
//!
//! Puts and lease operations each go through a [`RequestBatcher`], which batches many sessions into one request. All
//! other requests are sent individually.

mod batcher;
pub mod calls;
pub mod error;
pub mod jobs;

use std::{sync::Arc, time::Duration};

use raftq_api::{
    ClaimRequest, ClaimedJob, ErrorBody, JobId, LeaseItem, LeaseResult, LeasesRequest, Spec, SubmitRequest,
    SubmitResult, WorkerRef,
    endpoints::{Claim, Endpoint, SubmitJobs, UpdateLeases},
};
use raftq_client::{Client, EndpointCall};
use raftq_types::error_code::ErrorCode;
use tokio::{sync::watch, time::Instant};

use super::backend::{
    batcher::RequestBatcher,
    error::{BackendError, BackendResult},
};

/// How long a command waits for a leader. After this timeout, the connection is closed without a response, because
/// clients can handle a lost connection and any response could be wrong.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The kind of every job that beanstalkd clients put, see or reserve. Other kinds are left to their own workers.
pub const KIND: &str = "body";

pub struct Backend {
    client: Client,
    puts: RequestBatcher<Spec, SubmitResult>,
    leases: RequestBatcher<LeaseItem, LeaseResult>,
    worker: WorkerRef,
    is_open: watch::Sender<bool>,
}

impl Backend {
    /// Must be called within a runtime.
    pub fn new(client: Client, worker: WorkerRef) -> Self {
        let put_client = client.clone();
        let lease_client = client.clone();
        Self {
            client,
            puts: RequestBatcher::start(move |jobs| submit(put_client.clone(), jobs)),
            leases: RequestBatcher::start(move |items| call_leases(lease_client.clone(), items)),
            worker,
            is_open: watch::Sender::new(false),
        }
    }

    /// Allows client commands to reach the cluster.
    pub fn mark_ready(&self) {
        self.is_open.send_replace(true);
    }

    /// Waits until client commands are allowed to reach the cluster.
    pub async fn wait_until_ready(&self) {
        drop(self.is_open.subscribe().wait_for(|is_open| *is_open).await);
    }

    /// Returns this process's worker name in the cluster.
    pub fn worker_name(&self) -> &str {
        &self.worker.id
    }

    pub async fn put(&self, job: Spec, bytes: usize) -> BackendResult<JobId> {
        let result = self.puts.call(job, bytes).await?;
        result.id.ok_or_else(|| BackendError::Rejected(result.error.unwrap_or_else(unexpected_response)))
    }

    /// Performs a lease operation.
    pub async fn call_lease(&self, item: LeaseItem) -> BackendResult<()> {
        match self.leases.call(item, 1).await?.error {
            Some(error) => Err(BackendError::Rejected(error)),
            None => Ok(()),
        }
    }

    /// Sends a lease operation without waiting for the result. If the request is lost, the lease eventually expires.
    pub fn call_lease_detached(&self, item: LeaseItem) {
        self.leases.call_detached(item);
    }

    /// Claims jobs from the requested queues, waiting up to `wait_ms` for jobs to arrive.
    pub async fn claim(&self, mut request: ClaimRequest) -> BackendResult<Vec<ClaimedJob>> {
        let wait = Duration::from_millis(request.wait_ms);
        request.worker = self.worker.clone();
        request.kinds = Some(vec![Arc::from(KIND)]);
        let deadline = Instant::now() + wait + LEADER_TIMEOUT;
        let call = self.client.endpoint(Claim).body(&request).deadline(deadline).waiting(wait);
        // A long poll has no idempotency key, because many other requests may be sent while it waits. If the response
        // is lost, `orphaned_claims` recovers the granted jobs.
        let call = if wait.is_zero() { call } else { call.without_key() };
        Ok(call.send().await?.jobs)
    }

    /// Starts a request that waits up to [`LEADER_TIMEOUT`] for a leader.
    pub fn request<E: Endpoint>(&self, endpoint: E) -> EndpointCall<'_, E> {
        start_request(&self.client, endpoint)
    }
}

fn start_request<E: Endpoint>(client: &Client, endpoint: E) -> EndpointCall<'_, E> {
    client.endpoint(endpoint).deadline(Instant::now() + LEADER_TIMEOUT)
}

async fn submit(client: Client, jobs: Vec<Spec>) -> BackendResult<Vec<SubmitResult>> {
    let request = SubmitRequest { jobs, ..SubmitRequest::default() };
    Ok(start_request(&client, SubmitJobs).body(&request).send().await?.results)
}

async fn call_leases(client: Client, items: Vec<LeaseItem>) -> BackendResult<Vec<LeaseResult>> {
    let request = LeasesRequest { items, claim: None };
    Ok(start_request(&client, UpdateLeases).body(&request).send().await?.results)
}

fn unexpected_response() -> ErrorBody {
    ErrorBody::new(ErrorCode::Internal.as_str(), "the cluster's response has neither an ID nor an error")
}
