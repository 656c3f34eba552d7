//! The retention policy before feature level 12.

use raftq_types::{ids::WallMs, limits};

use crate::{
    commands::retention::{self, RetentionAction, RetentionBudget},
    state::ended_index::FinishedPlace,
    step::ApplyContext,
};

/// Archives a fixed number of jobs, and then deletes as many archived jobs.
pub fn apply_policy(step: &mut ApplyContext, tick_chunk: usize, archive_before: WallMs, delete_before: WallMs) {
    let budget = || RetentionBudget::of_jobs(tick_chunk.min(limits::RETENTION_CHUNK));
    retention::process(step, RetentionAction::Archive, None, archive_before, &mut budget());
    retention::process(step, RetentionAction::Delete(FinishedPlace::Archived), None, delete_before, &mut budget());
}
