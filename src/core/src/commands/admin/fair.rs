//! The `fair` command, which makes the tenants of a queue take turns ([`crate::scheduler`]).

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, Effect},
    command::Claim,
    ids::{JobId, LeaseId},
    limits,
    refusal::Refusal,
};

use crate::{context::ApplyContext, rows::Turn, scheduler::placement::Capacity, state::turns::tenant_of};

/// Changes the setting, which also applies to the jobs that are already waiting.
pub fn set_fair(context: &mut ApplyContext, queue: &Arc<str>, fair: bool) -> CommandResponse {
    if let Err(refusal) = check(context, queue, fair) {
        return CommandResponse::Refused(refusal);
    }
    let state = &mut *context.state;
    if state.turns.is_fair(queue) == fair {
        return CommandResponse::Done;
    }

    if fair {
        state.turns.set_fair(&mut state.changes, queue);
    } else {
        state.turns.clear_fair(&mut state.changes, queue);
    }

    // Turns are part of a job's rank, so the queue's classes must be ranked again.
    let heads: Vec<JobId> = state.indexes.ready(queue).filter_map(|(_, jobs)| Some(jobs.first()?.1)).collect();
    state.repark(heads);
    state.shared.shapes.check_sharing_in(queue);

    context.emit(Effect::SettingsChanged);
    CommandResponse::Done
}

fn check(context: &ApplyContext, queue: &str, fair: bool) -> Result<(), Refusal> {
    limits::check_queue("queue", queue)?;
    let added = usize::from(fair && !context.state.turns.is_fair(queue));
    limits::check_count("queue", context.state.turns.fair_queues().len() + added, limits::QUEUES_MAX)
}

/// Ends the turn of a job's tenant. The claim must still have the capacity that it had for the job.
pub fn end_turn(context: &mut ApplyContext, id: JobId, claim: &Claim, capacity: &Capacity, lease: LeaseId) {
    let state = &mut *context.state;
    if !state.turns.is_fair(&state.live[&id].shape.queue) {
        return;
    }

    state.refresh_ready();
    let job = &state.live[&id];
    let tenant = tenant_of(&job.shape);
    let priority = job.priority();
    let turn = Turn { job: JobId(state.counters.last_job.0 + 1), lease };

    if !state.rules().turns_per_resource {
        state.turns.set_legacy(&mut state.changes, &tenant, turn);
        return state.refresh_tenant(&tenant, None);
    }

    let next = state.turns_after(job, claim, capacity, turn);
    let moves_profiles = !next.exceptions.is_empty() || state.turns.has_exceptions(&tenant, priority);
    // A group that was shared before the upgrade to feature level 12 is not recorded yet.
    state.shared.shapes.check_sharing(&job.shape);

    if let Some(dropped) = state.turns.set(&mut state.changes, &tenant, next) {
        state.refresh_tenant(&tenant, Some(dropped));
        state.refresh_profiles(&tenant, dropped);
    }
    state.refresh_tenant(&tenant, Some(priority));
    if moves_profiles {
        state.refresh_profiles(&tenant, priority);
    }
}
