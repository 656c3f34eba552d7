//! The `autoarchive` command, with which an operator archives jobs by age, in bounded chunks.

use raftq_types::{applied::CommandResponse, command::Autoarchive, ids::WallMs, limits};

use crate::{
    commands::retention::{self, RetentionAction, RetentionBudget},
    step::ApplyContext,
};

pub fn autoarchive(step: &mut ApplyContext, wanted: &Autoarchive) -> CommandResponse {
    if let Err(refusal) = limits::check_range("limit", wanted.limit, 1, limits::AUTOARCHIVE_CHUNK) {
        return CommandResponse::Refused(refusal);
    }
    let cutoff = wanted.age_ms.map_or(WallMs(u64::MAX), |age_ms| WallMs(step.wall().0.saturating_sub(age_ms)));
    let budget = &mut RetentionBudget::of_jobs(wanted.limit as usize);
    let chunk = retention::process(step, RetentionAction::Archive, wanted.after, cutoff, budget);
    let left = step.state.ended_index.count_finished_before(&step.state.changes, step.rows, cutoff);
    let next = chunk.last().copied().filter(|_| left > 0 && chunk.len() == wanted.limit as usize);
    CommandResponse::Archived { archived: chunk.len() as u64, left, next }
}
