//! Updates the API's state from applied entries, before those entries wake any waiting request.

use std::time::Duration;

use raftq_raft::AppliedBatch;
use raftq_types::{applied::Effect, job::Status};
use tokio::time::Instant;

use super::HttpState;
use crate::waiters::ApplyHook;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

impl HttpState {
    pub fn handle_apply_hook(&self, news: ApplyHook<'_>) {
        match news {
            ApplyHook::Applied(batch) => self.handle_applied_batch(batch),
            ApplyHook::Missed => {
                self.refresh_authenticator();
                self.node.outputs().local_store().request_sweep();
            }
            ApplyHook::Deposed => self.live_output.clear(),
        }
    }

    fn handle_applied_batch(&self, batch: &AppliedBatch) {
        let effects = || batch.entries.iter().flat_map(|entry| &entry.effects);
        if batch.skipped {
            self.refresh_cluster_id();
        }
        if batch.skipped || effects().any(|effect| *effect == Effect::AccessChanged) {
            self.refresh_authenticator();
        }
        if batch.skipped {
            // A snapshot does not record which jobs were deleted.
            self.node.outputs().local_store().request_sweep();
        }
        self.history.record_scheduled_jobs(batch);
        for effect in effects() {
            match effect {
                Effect::Changed { job, was: was @ (Status::Running | Status::Canceling), status, .. }
                    if was != status =>
                {
                    self.live_output.mark_finished(*job);
                }
                Effect::Removed { job, .. } => self.node.outputs().local_store().schedule_job_cleanup(*job),
                // The members' reports are merged, so only the leader counts the denial.
                Effect::Observed(observed) if self.is_leader() => self.door.record_observed_denial(observed),
                _ => {}
            }
        }
    }

    /// Reloads the tokens from the state. A change of the authentication mode is flushed to disk immediately.
    /// Otherwise, after a crash, this node would use the old mode until it had replayed the log.
    fn refresh_authenticator(&self) {
        let before = self.door.access().mode;
        self.node.with_state(|reading| self.door.refresh(reading.state()));
        if self.door.access().mode != before {
            let node = self.node.clone();
            tokio::spawn(async move {
                if let Err(error) = node.snapshot_now(Instant::now() + FLUSH_TIMEOUT).await {
                    tracing::warn!(%error, "whether tokens are required is not yet in this node's files");
                }
            });
        }
    }
}
