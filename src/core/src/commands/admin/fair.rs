//! The `fair` command, which makes the tenants of a queue take turns ([`crate::scheduler`]).

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, Effect},
    ids::{JobId, LeaseId},
    job::JobShape,
    limits,
    refusal::Refusal,
};

use crate::{
    rows::Turn,
    state::{ready::Obstacle, turns::tenant_of},
    step::ApplyContext,
};

/// Changes the setting, which also applies to the jobs that are already waiting.
pub fn set_fair(step: &mut ApplyContext, queue: &Arc<str>, fair: bool) -> CommandResponse {
    if let Err(refusal) = check(step, queue, fair) {
        return CommandResponse::Refused(refusal);
    }
    let state = &mut *step.state;
    if state.turns.is_fair(queue) == fair {
        return CommandResponse::Done;
    }
    match fair {
        true => state.turns.set_fair(&mut state.changes, queue),
        false => state.turns.clear_fair(&mut state.changes, queue),
    }
    let heads: Vec<JobId> = state.indexes.ready(queue).filter_map(|(_, jobs)| Some(jobs.first()?.1)).collect();
    state.repark(&heads);
    step.emit(Effect::SettingsChanged);
    CommandResponse::Done
}

fn check(step: &ApplyContext, queue: &str, fair: bool) -> Result<(), Refusal> {
    limits::check_queue("queue", queue)?;
    let added = usize::from(fair && !step.state.turns.is_fair(queue));
    limits::check_count("queue", step.state.turns.fair_queues().len() + added, limits::QUEUES_MAX)
}

/// Moves the tenant of a granted job behind all existing jobs and the next submitted job. A tenant that arrives next is
/// therefore served immediately, but a stream of new tenants cannot starve this tenant.
pub fn end_turn(step: &mut ApplyContext, shape: &JobShape, lease: LeaseId) {
    let state = &mut *step.state;
    if state.turns.is_fair(&shape.queue) {
        let turn = Turn { job: JobId(state.counters.last_job.0 + 1), lease };
        state.turns.set(&mut state.changes, tenant_of(shape), turn);
        state.refresh_lots(&Obstacle::Turn(tenant_of(shape)));
    }
}
