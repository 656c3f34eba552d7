//! Tests an application, with its real client, worker, handlers and middleware.
//!
//! A [`TestNode`] is a real node, which behaves exactly like production and can skip time. A [`TestCluster`] is a
//! simplified cluster in memory, which needs no binary. It is frozen: it gains no features, and warns about each job
//! field that it does not model.

#[cfg(test)]
mod contract_tests;
#[cfg(test)]
mod feature_tests;
mod group;
mod node;
mod process;
mod queue;
mod results;
#[cfg(test)]
mod tests;
mod warnings;
mod workflow;
#[cfg(test)]
mod workflow_tests;

use std::{sync::Arc, time::Duration};

pub(crate) use node::MemoryNode;
pub use process::TestNode;

use crate::{
    Client, ClientError, JobHandle, JobStatus, Kind, Options, Worker, credential_reload::CredentialFiles,
    request::millis, security::SecurityConfig, transport::Transport,
};

/// An in-memory cluster with a clock that moves only when you [advance](TestCluster::advance) it.
///
/// The cluster supports queues, priorities, delays, retries, unique keys, conflict policies, dependencies, groups,
/// cancellation, time limits, progress, logs, checkpoints and workflows. As in a real cluster, a [`Worker`] never
/// receives a job that requests resources.
///
/// Limit groups are not enforced, leases do not expire, and a schedule runs only through
/// [`Client::run_schedule`]. The cluster warns about each option that it ignores. Use a [`TestNode`] to test those.
#[derive(Clone, Default)]
pub struct TestCluster {
    node: Arc<MemoryNode>,
}

/// A job in a [`TestCluster`].
#[non_exhaustive]
pub struct TestJob<K: Kind> {
    pub handle: JobHandle<K::Output>,
    pub args: K,
    pub status: JobStatus,
    /// The job as submitted, with all its options.
    pub spec: raftq_api::Spec,
}

impl TestCluster {
    /// Creates an empty cluster.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a client of this cluster. The client ignores the environment and opens no connection.
    pub fn client(&self) -> Client {
        let options = Options::new(vec!["test-cluster.invalid:1".to_owned()]);
        let files = CredentialFiles::new(None, None);
        let transport = Transport::Memory(Arc::clone(&self.node));
        Client::with_transport(options, SecurityConfig::default(), Arc::new(files), transport).expect("a valid address")
    }

    /// Returns the jobs of the kind `K`, oldest first.
    ///
    /// # Panics
    /// If the payload of such a job cannot be decoded.
    pub fn jobs<K: Kind>(&self) -> Vec<TestJob<K>> {
        let client = self.client();
        let jobs = self.node.inspect(|queue| queue.jobs.clone());
        jobs.into_iter()
            .filter(|job| job.kind() == K::NAME)
            .map(|job| TestJob {
                handle: client.job(job.id),
                args: serde_json::from_str(job.spec.args.as_ref().map_or("null", |args| args.get()))
                    .unwrap_or_else(|error| panic!("cannot decode the payload of job {}: {error}", job.id)),
                status: job.status,
                spec: job.spec,
            })
            .collect()
    }

    /// Runs a copy of `worker` until none of its jobs is due or running. The worker must use a client of this cluster.
    pub async fn drain(&self, worker: &Worker) -> Result<(), ClientError> {
        if !matches!(worker.transport(), Transport::Memory(node) if Arc::ptr_eq(node, &self.node)) {
            let message = "cannot drain the test cluster: the worker uses another cluster; use TestCluster::client";
            return Err(ClientError::Usage(message.into()));
        }
        let is_active =
            |job: &queue::Job| (job.is_claimable() || job.lease.is_some()) && worker.serves(job.queue(), job.kind());
        worker.clone().run_until(self.node.wait_until(|queue| !queue.jobs.iter().any(is_active))).await
    }

    /// Advances the cluster's clock, which makes delayed jobs, retries, sleeps and the timeouts of signals due. It also
    /// counts toward the time limits of running jobs, which otherwise expire in real time.
    pub fn advance(&self, duration: Duration) {
        self.node.change(|queue| queue.now_ms = queue.now_ms.saturating_add(millis(duration)));
    }
}
