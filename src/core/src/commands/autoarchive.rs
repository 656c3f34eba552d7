//! The `autoarchive` command, with which an operator archives jobs by age, in bounded chunks.

use raftq_types::{applied::CommandResponse, command::Autoarchive, ids::WallMs, limits};

use crate::{
    commands::retention::{self, RetentionAction, RetentionBudget},
    context::ApplyContext,
};

pub fn autoarchive(context: &mut ApplyContext, wanted: &Autoarchive) -> CommandResponse {
    if let Err(refusal) = limits::check_range("limit", wanted.limit, 1, limits::AUTOARCHIVE_CHUNK) {
        return CommandResponse::Refused(refusal);
    }
    let cutoff = wanted.age_ms.map_or(WallMs(u64::MAX), |age_ms| WallMs(context.wall().0.saturating_sub(age_ms)));
    let budget = &mut RetentionBudget::of_jobs(wanted.limit as usize);
    let chunk = retention::process(context, RetentionAction::Archive, wanted.after, cutoff, budget);
    let left = context.state.ended_index.count_finished_before(&context.state.changes, context.rows, cutoff);
    let next = chunk.last().copied().filter(|_| left > 0 && chunk.len() == wanted.limit as usize);
    CommandResponse::Archived { archived: chunk.len() as u64, left, next }
}
