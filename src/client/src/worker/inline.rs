//! Calls a handler without a session or a lease, for [`TestCluster`](crate::testing::TestCluster).

use std::sync::Arc;

use raftq_api::{JobId, LeaseId, LeaseItem, ReplayState, Spec, WallMs};

use super::{
    Interrupt, Next, Task, Worker,
    claim::{Grant, GrantedJob, GrantedOp},
    workflow::{RunSettings, Workflow},
};
use crate::Client;

/// A job without a tenant belongs to its submitter, and the client of a test has no user.
const DEFAULT_TENANT: &str = "anonymous";

impl Worker {
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns whether this worker claims jobs of this kind from this queue.
    pub(crate) fn serves(&self, queue: &str, kind: &str) -> bool {
        self.served_queues().contains(queue) && self.handlers.contains_key(kind)
    }

    /// Runs the first attempt of a job that this worker serves, and returns the lease call for its outcome.
    pub(crate) async fn run_inline(&self, id: JobId, spec: &Spec, submitted_at: WallMs) -> LeaseItem {
        let job = GrantedJob {
            id,
            queue: spec.queue.as_deref().unwrap_or("default").to_owned(),
            meta: spec.meta.clone(),
            checkpoint: None,
            tenant: Some(spec.tenant.as_deref().unwrap_or(DEFAULT_TENANT).to_owned()),
            failures: Some(0),
            retries: Some(spec.retries.unwrap_or(0)),
            scheduled_at: Some(submitted_at),
            grace_ms: None,
            steps: None,
            last_attempt: false,
            final_run: None,
        };
        let kind: Arc<str> = spec.kind.as_deref().unwrap_or_default().into();
        let op = GrantedOp { kind: kind.to_string(), args: spec.args.clone(), attempts: 1, timeout_ms: None };
        let grant = Grant { job, op, lease: LeaseId(id.0), lease_ms: 0, started: true, replay: ReplayState::default() };
        let workflow = Workflow::new(RunSettings { failures: Some(0), ..RunSettings::default() });
        let task = Task::new(self.client.clone(), grant, workflow);

        let outcome = Next::new(&self.handlers[&kind], &self.middleware).run_job(task.clone()).await;
        task.signal(Interrupt::Ended);
        outcome
    }
}
