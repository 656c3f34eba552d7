//! Updates the API's state from applied entries, before those entries wake any waiting request.

use std::time::Duration;

use raftq_raft::AppliedBatch;
use raftq_types::{applied::Effect, job::Status};
use tokio::time::Instant;

use super::HttpState;
use crate::waiters::News;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

impl HttpState {
    pub fn hear(&self, news: News<'_>) {
        match news {
            News::Applied(batch) => self.applied_batch(batch),
            News::Missed => {
                self.refresh_door();
                self.node.outputs().files().request_sweep();
            }
            News::Deposed => self.live_output.clear(),
        }
    }

    fn applied_batch(&self, batch: &AppliedBatch) {
        let effects = || batch.entries.iter().flat_map(|entry| &entry.effects);
        if batch.skipped {
            self.refresh_cluster();
        }
        if batch.skipped || effects().any(|effect| *effect == Effect::AccessChanged) {
            self.refresh_door();
        }
        if batch.skipped {
            // A snapshot does not record which jobs were deleted.
            self.node.outputs().files().request_sweep();
        }
        self.history.note_slots(batch);
        for effect in effects() {
            match effect {
                Effect::Changed { job, was: was @ (Status::Running | Status::Canceling), status, .. }
                    if was != status =>
                {
                    self.live_output.ended(*job);
                }
                Effect::Removed { job, .. } => self.node.outputs().files().job_is_deleted(*job),
                // The members' reports are merged, so only the leader counts the denial.
                Effect::Observed(observed) if self.leads() => self.door.note_observed(observed),
                _ => {}
            }
        }
    }

    /// Reloads the tokens from the state. A change of the authentication mode is flushed to disk immediately.
    /// Otherwise, after a crash, this node would use the old mode until it had replayed the log.
    fn refresh_door(&self) {
        let before = self.door.access().mode;
        self.node.look(|reading| self.door.refresh(reading.state()));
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
