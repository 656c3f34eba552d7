//! Updates the API's state from applied entries, before those entries wake any waiting request.

use raftq_raft::AppliedBatch;
use raftq_types::{applied::Effect, job::Status};

use super::HttpState;
use crate::waiters::ApplyHook;

impl HttpState {
    pub fn handle_apply_hook(&self, hook: ApplyHook<'_>) {
        match hook {
            ApplyHook::Applied(batch) => {
                self.activity.add_batch(batch);
                self.handle_applied_batch(batch);
            }
            ApplyHook::Missed => {
                self.activity.add_gap();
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
                Effect::Observed(observed) if self.is_leader() => self.authenticator.record_observed_denial(observed),
                _ => {}
            }
        }
    }

    /// Reloads the tokens from the state.
    pub fn refresh_authenticator(&self) {
        self.node.with_state(|reading| self.authenticator.refresh(reading.state()));
    }
}
