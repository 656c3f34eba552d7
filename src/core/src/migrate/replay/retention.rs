//! The retention policy before feature level 12, and its bound at that level.

use raftq_types::{ids::WallMs, limits};

use crate::{
    commands::retention::{self, RetentionAction, RetentionBudget},
    context::ApplyContext,
    rows::FinishedPlace,
};

/// The size of the jobs that one tick processes at feature level 12.
pub const BYTES_PER_TICK: u64 = 32 << 20;

/// Archives a fixed number of jobs, and then deletes as many archived jobs.
pub fn apply_policy(context: &mut ApplyContext, tick_chunk: usize, archive_before: WallMs, delete_before: WallMs) {
    let budget = || RetentionBudget::of_jobs(tick_chunk.min(limits::RETENTION_CHUNK));
    retention::process(context, RetentionAction::Archive, None, archive_before, &mut budget());
    retention::process(context, RetentionAction::Delete(FinishedPlace::Archived), None, delete_before, &mut budget());
}
