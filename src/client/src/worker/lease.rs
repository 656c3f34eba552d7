//! Tracks one lease on the local clock, and retries its calls.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use raftq_api::{JobId, LeaseId, LeaseItem, LeasesRequest, Receipt, ReleaseCause, endpoints::UpdateLeases};
use raftq_types::error_code::ErrorCode;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use super::{
    claim::{Grant, Slot},
    session::Session,
    stops::StopRequest,
};
use crate::{ClientError, batcher, error::ResponseError};

/// Only a renewal tells the worker that a long lease has ended early, for example through an eviction.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(20);
const RETRY_PAUSE_FIRST: Duration = Duration::from_millis(15);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(400);
/// How long the cluster remembers an idempotency key. A call that takes longer continues under a new key.
const KEY_LIFETIME: Duration = Duration::from_mins(15);

/// The exclusive right to run one job. A lease has one call in flight at a time, so its calls arrive in order.
pub(super) struct Lease {
    session: Arc<Session>,
    job: JobId,
    id: LeaseId,
    pub duration: Duration,
    /// When the latest successful call was first sent. The cluster starts counting later, so the lease expires here
    /// first.
    pub renewed_at: Instant,
    /// What the latest successful call reported.
    pub stop: Option<StopRequest>,
    /// Some log lines might never reach the cluster.
    has_failed_renewal: bool,
}

/// A call that is ready to send. A [`LeaseItem`] is large, and each layer of `async` would hold its own copy.
pub(super) struct EncodedCall {
    json: Bytes,
    has_steps: bool,
    has_children: bool,
}

/// The result of a successful lease call.
pub(super) struct LeaseStatus {
    pub stop: Option<StopRequest>,
    pub duration: Option<Duration>,
    /// After a `record` call: the first page of the history's changes, and the job's count of failures.
    pub steps: Option<Box<RawValue>>,
    pub failures: Option<u32>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum LeaseError {
    /// After the job's grace period, the cluster rejects renewals in this way but still accepts an outcome.
    #[error("the worker no longer holds the job: {0}")]
    Revoked(ClientError),
    /// The cluster rejected the call's content. The lease is still held, but was not renewed.
    #[error("{0}")]
    Rejected(ClientError),
    #[error("the handler did not stop in time for the shutdown")]
    Abandoned,
}

#[derive(Deserialize)]
struct SingleResponse {
    results: [SingleResult; 1],
}

#[derive(Deserialize)]
struct SingleResult {
    error: Option<ResponseError>,
}

/// Creates a lease call, which a [`Lease`] addresses to its job.
pub(super) fn call(verb: &str) -> LeaseItem {
    LeaseItem { verb: verb.into(), ..LeaseItem::default() }
}

pub(super) fn release(cause: ReleaseCause) -> LeaseItem {
    LeaseItem { cause: Some(cause), ..call("release") }
}

impl Lease {
    pub fn new(session: Arc<Session>, grant: &Grant, renewed_at: Instant) -> Self {
        let duration = Duration::from_millis(grant.lease_ms);
        Self {
            session,
            job: grant.job.id,
            id: grant.lease,
            duration,
            renewed_at,
            stop: None,
            has_failed_renewal: false,
        }
    }

    pub fn expiry(&self) -> Instant {
        self.renewed_at + self.duration
    }

    pub fn renewal_due(&self) -> Instant {
        self.renewed_at + (self.duration / 3).min(RENEWAL_INTERVAL_MAX)
    }

    /// Retries a call until the cluster accepts or rejects it, even past the local expiry, because leases do not expire
    /// during an outage.
    pub async fn renew(&mut self, call: LeaseItem) -> Result<(), LeaseError> {
        let sent_at = Instant::now();
        let result = self.retry(self.encode(call, None), None).await;
        self.has_failed_renewal |= matches!(result, Err(LeaseError::Revoked(_)));

        let status = result?;
        self.renewed_at = sent_at;
        self.duration = status.duration.unwrap_or(self.duration);
        self.stop = status.stop;
        Ok(())
    }

    /// Like [`Lease::renew`], for a call that gives up the job. `slot` lets the same request claim a replacement.
    pub async fn end(&self, call: EncodedCall, slot: Option<Slot>) -> Result<(), LeaseError> {
        self.retry(call, slot).await.map(drop)
    }

    /// Like [`Lease::renew`], for a call that stores steps and does not renew the lease.
    pub async fn record(&mut self, call: LeaseItem, receipt: Receipt) -> Result<LeaseStatus, LeaseError> {
        let status = self.retry(self.encode(call, Some(receipt)), None).await?;
        self.stop = status.stop.or(self.stop);
        Ok(status)
    }

    /// Sends a call in a request of its own. The call uses at most half of the remaining lease, which leaves time for an
    /// alternative if it fails.
    pub async fn send_alone(&self, call: LeaseItem) -> Result<(), ClientError> {
        let client = &self.session.client;
        let now = Instant::now();
        let deadline = client.deadline().min(now + self.expiry().saturating_duration_since(now) / 2);
        let request = LeasesRequest { items: vec![self.address(call)], claim: None };
        let SingleResponse { results: [result] } =
            client.endpoint(UpdateLeases).body(&request).deadline(deadline).fetch().await?;
        result.error.map_or(Ok(()), |error| Err(error.into()))
    }

    fn address(&self, call: LeaseItem) -> LeaseItem {
        LeaseItem { job: self.job, lease: self.id, ..call }
    }

    pub fn encode(&self, call: LeaseItem, receipt: Option<Receipt>) -> EncodedCall {
        let mut call = self.address(call);
        call.receipt = receipt.map(Box::new);
        // The next replay must not silence the lines that this run could not send.
        if self.has_failed_renewal
            && let Some(receipt) = &mut call.receipt
        {
            receipt.received = 0;
        }

        EncodedCall {
            json: serde_json::to_vec(&call).expect("the application's values are already JSON").into(),
            has_steps: !call.steps.is_empty(),
            has_children: call.steps.iter().any(|step| !step.jobs.is_empty()),
        }
    }

    async fn retry(&self, call: EncodedCall, mut slot: Option<Slot>) -> Result<LeaseStatus, LeaseError> {
        let mut pause = RETRY_PAUSE_FIRST;
        loop {
            let deadline = Instant::now() + KEY_LIFETIME;
            let error = match batcher::send(&self.session, call.json.clone(), slot.take(), deadline).await {
                Ok(status) => return Ok(status),
                Err(error) => error,
            };

            match error.known_code() {
                Some(ErrorCode::StaleLease | ErrorCode::NotClaimed | ErrorCode::NotFound | ErrorCode::Finished) => {
                    return Err(LeaseError::Revoked(error));
                }
                Some(ErrorCode::Invalid | ErrorCode::TooLarge | ErrorCode::Conflict | ErrorCode::Aborted) => {
                    return Err(LeaseError::Rejected(error));
                }
                Some(ErrorCode::Forbidden | ErrorCode::Canceling) if call.has_steps => {
                    return Err(LeaseError::Rejected(error));
                }
                // Parents that waited for capacity could fill the cluster.
                Some(ErrorCode::QueueFull | ErrorCode::Busy) if call.has_children => {
                    return Err(LeaseError::Rejected(error));
                }
                // An identical lease call is idempotent, even under a new key.
                _ => tracing::debug!(job = self.job.0, %error, "cannot send a lease call; retrying"),
            }

            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }
}
