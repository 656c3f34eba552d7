//! Elects one active `raftq runners` process: the holder of the lease on a dedicated lock job.
//!
//! The lock job is claimed and renewed like any other job. A crashed process is therefore replaced when its lease
//! expires, and a process that was paused beyond its lease detects the expiry before acting.

use std::{cell::Cell, time::Duration};

use raftq_api::{
    Body, ClaimRequest, JobId, LeaseId, LeaseItem, LeasesRequest, Spec, SubmitRequest, WorkerRef,
    endpoints::{Claim, ShowCluster, ShowDrain, SubmitJobs, UpdateLeases},
};
use raftq_client::{Client, ClientError};
use raftq_common::clock::boottime::Boottime;
use tokio::time::Instant;

/// The queue for lock jobs. Workers that run commands do not claim these job kinds.
const QUEUE: &str = "raftq-runners";
/// Exceeds the timeout for batch system commands, so that a successor sees everything that this process submitted.
const LEASE_DURATION: Duration = Duration::from_secs(60);
const TOUCH_INTERVAL: Duration = Duration::from_secs(15);
/// Bounds how long a standby process takes to notice that the lock job no longer exists.
const CLAIM_WAIT: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(10);

pub struct LeaderLock {
    client: Client,
    /// Processes of the same kind replace each other.
    kind: String,
    worker: WorkerRef,
    held_lease: Cell<Option<HeldLease>>,
}

#[derive(Clone, Copy, Debug)]
struct HeldLease {
    job: JobId,
    lease: LeaseId,
    until: Boottime,
}

impl LeaderLock {
    pub fn new(client: Client, kind: String, worker: WorkerRef) -> Self {
        Self { client, kind, worker, held_lease: Cell::new(None) }
    }

    /// Whether this process may act now.
    pub fn is_held(&self) -> bool {
        self.held_lease.get().is_some_and(|held_lease| Boottime::now() < held_lease.until)
    }

    /// Submits the lock job if necessary and waits up to `CLAIM_WAIT` for its lease. Returns whether the lease was
    /// acquired.
    pub async fn acquire(&self) -> Result<bool, ClientError> {
        let refusal = self.submit().await?;

        let sent = Boottime::now();
        let request = ClaimRequest {
            worker: self.worker.clone(),
            queues: Some(vec![QUEUE.into()]),
            kinds: Some(vec![self.kind.as_str().into()]),
            wait_ms: CLAIM_WAIT.as_millis() as u64,
            lease_ms: Some(LEASE_DURATION.as_millis() as u64),
            start: true,
            ..ClaimRequest::default()
        };
        let call = self.client.endpoint(Claim).body(&request).waiting(CLAIM_WAIT);
        let response = call.deadline(Instant::now() + CLAIM_WAIT + TIMEOUT).send().await?;

        let granted = response.jobs.first().and_then(|claimed| Some((claimed.job.id, claimed.lease?)));
        self.held_lease.set(granted.map(|(job, lease)| HeldLease { job, lease, until: lease_deadline(sent) }));
        match refusal {
            Some(refusal) if granted.is_none() => Err(refusal),
            _ => Ok(granted.is_some()),
        }
    }

    /// Submits the lock job. A rejection is returned as `Ok(Some(_))`, because it is harmless if the job already
    /// exists.
    async fn submit(&self) -> Result<Option<ClientError>, ClientError> {
        let spec = Spec {
            queue: Some(QUEUE.into()),
            kind: Some(self.kind.as_str().into()),
            unique: Some(self.kind.as_str().into()),
            body: Some(Body::Text("".into())),
            comment: Some("held by the `raftq runners` that starts workers; others stand by".into()),
            lost_limit: Some(100_000),
            ..Spec::default()
        };
        let request = SubmitRequest { jobs: vec![spec], ..SubmitRequest::default() };
        match self.client.endpoint(SubmitJobs).body(&request).deadline(Instant::now() + TIMEOUT).send().await {
            Ok(response) => Ok(response.results.into_iter().find_map(|result| result.error).map(ClientError::Refused)),
            Err(ClientError::Refused(error)) => Ok(Some(ClientError::Refused(error))),
            Err(error) => Err(error),
        }
    }

    /// Renews the lease until the lease is lost or a user cancels the job.
    pub async fn renew_until_lost(&self) {
        while let Some(held_lease) = self.held_lease.get().filter(|_| self.is_held()) {
            tokio::time::sleep(TOUCH_INTERVAL).await;
            let sent = Boottime::now();
            match self.call(held_lease, "touch", None).await {
                Some(Ok(true)) => self.held_lease.set(Some(HeldLease { until: lease_deadline(sent), ..held_lease })),
                Some(Ok(false)) => return self.release().await,
                Some(Err(())) => self.held_lease.set(None),
                // There was no response, but the lease remains valid until it expires.
                None => {}
            }
        }
        self.held_lease.set(None);
    }

    /// Finishes the lock job so that another process can take over immediately. While the cluster is drained, the job
    /// is released instead, because a new lock job could not be submitted and the existing jobs still need workers.
    pub async fn release(&self) {
        let Some(held_lease) = self.held_lease.take() else { return };
        if self.is_drained().await {
            self.call(held_lease, "release", None).await;
        } else {
            self.call(held_lease, "finish", Some(LeaseItem::SUCCESS)).await;
        }
    }

    async fn is_drained(&self) -> bool {
        self.client.endpoint(ShowDrain).deadline(Instant::now() + TIMEOUT).send().await.is_ok_and(|drain| drain.drained)
    }

    /// Performs a lease operation and returns whether to continue. Returns `Some(Err(()))` if this process does not
    /// hold the lease, and `None` if there was no response.
    async fn call(&self, held_lease: HeldLease, verb: &str, outcome: Option<&str>) -> Option<Result<bool, ()>> {
        let HeldLease { job, lease, .. } = held_lease;
        let item =
            LeaseItem { job, lease, verb: verb.into(), outcome: outcome.map(Into::into), ..LeaseItem::default() };
        let request = LeasesRequest { items: vec![item], ..LeasesRequest::default() };
        let call = self.client.endpoint(UpdateLeases).body(&request).deadline(Instant::now() + TIMEOUT);
        let response = call.send().await.ok()?;
        let result = response.results.first()?;
        let should_continue = result.cancel.as_deref().is_none_or(|cancel| cancel == "none");
        Some(if result.error.is_none() { Ok(should_continue) } else { Err(()) })
    }
}

fn lease_deadline(sent: Boottime) -> Boottime {
    sent.after_ms(LEASE_DURATION.as_millis() as u64)
}

/// Returns the cluster ID. A restored cluster has a new ID.
pub async fn cluster_id(client: &Client) -> Result<String, ClientError> {
    Ok(client.endpoint(ShowCluster).send().await?.cluster.unwrap_or_default())
}
