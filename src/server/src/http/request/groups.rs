//! Checks the groups that a request's jobs depend on.

use raftq_raft::{Consistency, StateView};
use raftq_types::command::BatchItem;

use super::ApiRequest;
use crate::{http::error::ApiError, unknown_groups, views::stepwise::Stepwise};

impl ApiRequest {
    /// Replaces the jobs that depend on unknown groups with their rejections.
    pub async fn reject_unknown_groups(&self, mut jobs: Vec<&mut BatchItem>) -> Result<(), ApiError> {
        let is_unknown = |view: &StateView, group: &_| view.step(|state, rows| state.is_unknown_group(rows, group));

        // Only a rejection needs the latest state.
        let local = self.command_view(Consistency::Local, 0, self.context.deadline).await?;
        if unknown_groups::find(&jobs, |group| is_unknown(&local, group)).is_empty() {
            return Ok(());
        }
        let latest = self.command_view(Consistency::Linearizable, 0, self.context.deadline).await?;
        unknown_groups::reject(&mut jobs, |group| is_unknown(&latest, group));
        Ok(())
    }
}
