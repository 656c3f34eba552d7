//! The `pool` command, which sets the size, activity and queues of the built-in workers on the leader.

use raftq_types::{
    applied::{CommandResponse, Effect},
    command::PoolChange,
    limits,
    refusal::Refusal,
};

use crate::{
    context::{ApplyContext, unschedulable},
    rows::keys,
};

pub fn update_pool(context: &mut ApplyContext, change: &PoolChange) -> CommandResponse {
    if let Err(refusal) = check(change) {
        return CommandResponse::Refused(refusal);
    }

    let before = context.state.pool.clone();
    let pool = &mut context.state.pool;
    pool.active = change.active.unwrap_or(pool.active);
    pool.size = change.size.unwrap_or(pool.size);
    if let Some(queues) = &change.queues {
        pool.queues.clone_from(queues);
    }

    if *pool != before {
        context.state.changes.put(keys::Pool, context.state.pool.clone());
        context.emit(Effect::SettingsChanged);
        unschedulable::request_recheck(context);
        context.wake_for_workers();
    }
    CommandResponse::Pool(context.state.pool.clone())
}

fn check(change: &PoolChange) -> Result<(), Refusal> {
    limits::check_range("size", change.size.unwrap_or(0), 0, limits::POOL_SIZE_MAX)?;
    let queues = change.queues.as_deref().unwrap_or_default();
    limits::check_count("queues", queues.len(), limits::CLAIM_MAX as usize)?;
    queues.iter().try_for_each(|queue| limits::check_queue("queues", queue))
}
