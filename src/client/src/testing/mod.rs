//! Tests an application, with its real client, handlers and middleware.
//!
//! A [`TestNode`] is a real node, which behaves exactly like production and can skip time. On a machine without a node,
//! a [`TestCluster`] records submissions and calls plain handlers.

mod inline;
mod process;

use std::sync::Arc;

pub(crate) use inline::InlineQueue;
pub use process::TestNode;

use crate::{
    Client, ClientError, JobHandle, JobStatus, Kind, Options, Worker, credential_reload::CredentialFiles,
    security::SecurityConfig, transport::Transport,
};

/// Records submissions, and calls their handlers inline.
///
/// A test can submit jobs, list them with [`TestCluster::jobs`], run them with [`TestCluster::drain`], and read the
/// outcomes with [`JobHandle::wait`]. Everything else fails with a [`ClientError::Usage`] that names [`TestNode`]: steps,
/// signals, other calls, waiting for an unfinished job, and options such as delays, unique keys and dependencies.
#[derive(Clone, Default)]
pub struct TestCluster {
    queue: Arc<InlineQueue>,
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
        let transport = Transport::Inline(Arc::clone(&self.queue));
        Client::with_transport(options, SecurityConfig::default(), Arc::new(files), transport).expect("a valid address")
    }

    /// Returns the jobs of the kind `K`, oldest first.
    ///
    /// # Panics
    /// If the payload of such a job cannot be decoded.
    pub fn jobs<K: Kind>(&self) -> Vec<TestJob<K>> {
        let client = self.client();
        let jobs = self.queue.jobs().into_iter().filter(|job| job.kind() == K::NAME);
        jobs.map(|job| TestJob {
            handle: client.job(job.id),
            args: serde_json::from_str(job.spec.args.as_ref().map_or("null", |args| args.get()))
                .unwrap_or_else(|error| panic!("cannot decode the payload of job {}: {error}", job.id)),
            status: job.status(),
            spec: job.spec,
        })
        .collect()
    }

    /// Runs the jobs that `worker` serves one at a time, oldest first, including the jobs that they submit.
    ///
    /// # Errors
    /// If the worker uses another client, or if a job needs a node: for a step, a retry, a snooze or an unsupported call,
    /// even if its handler ignores the error. That job then has no outcome.
    pub async fn drain(&self, worker: &Worker) -> Result<(), ClientError> {
        if !worker.client().inline().is_some_and(|queue| Arc::ptr_eq(queue, &self.queue)) {
            let message = "cannot drain the test cluster: the worker uses another cluster; use TestCluster::client";
            return Err(ClientError::Usage(message.into()));
        }
        worker.validate()?;

        while let Some(job) = self.queue.start_next(|job| worker.serves(job.queue(), job.kind())) {
            let outcome = worker.run_inline(job.id, &job.spec, job.submitted_at).await;
            self.queue.finish(job.id, outcome)?;
        }
        Ok(())
    }
}

impl Client {
    pub(crate) fn inline(&self) -> Option<&Arc<InlineQueue>> {
        match &self.shared.transport {
            Transport::Inline(queue) => Some(queue),
            Transport::Http(_) => None,
        }
    }

    /// Fails if this is the client of a [`TestCluster`].
    pub(crate) fn require_node(&self, feature: impl std::fmt::Display) -> Result<(), ClientError> {
        self.inline().map_or(Ok(()), |queue| Err(queue.reject(feature)))
    }
}
