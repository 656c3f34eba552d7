//! Records how far the ticks have counted and indexed the jobs from before feature level 11.

use raftq_types::ids::JobId;

use crate::{
    context::ApplyContext,
    rows::{UpgradeProgress, keys},
};

impl ApplyContext<'_> {
    /// In the first entry at feature level 11 or higher, records which older jobs the ticks must count and index.
    pub fn begin_upgrade_if_due(&mut self) {
        if !self.state.rules().group_outcomes || self.state.upgrade.is_some() {
            return;
        }

        let has_finished_jobs = self.state.counters.ended > 0;
        let has_jobs = has_finished_jobs || !self.state.live.is_empty();
        self.set_upgrade(UpgradeProgress {
            started_at: self.wall(),
            last_job: self.state.counters.last_job,
            next: has_finished_jobs.then_some(JobId(0)),
            next_to_index: has_jobs.then_some(JobId(0)),
        });
    }

    pub fn set_upgrade(&mut self, progress: UpgradeProgress) {
        self.state.upgrade = Some(progress);
        self.state.changes.put(keys::Upgrade, progress);
    }
}
