//! The `pause` command, which stops claims from one queue or from all queues. Running jobs are not affected.
//!
//! A pause lasts until the queue is resumed. A tick resumes the queue when a timed pause expires, so no client has to.

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, Effect},
    ids::ClusterMs,
    limits,
    refusal::Refusal,
};

use crate::{context::ApplyContext, rows::keys, state::pauses::ALL_QUEUES_KEY};

pub fn pause(context: &mut ApplyContext, queue: Option<&Arc<str>>, paused: bool) -> CommandResponse {
    if let Err(refusal) = check(context, queue, paused) {
        return CommandResponse::Refused(refusal);
    }
    let name = queue.cloned().unwrap_or_else(|| ALL_QUEUES_KEY.into());
    if paused {
        set(context, name, None);
    } else {
        resume(context, &name);
    }
    CommandResponse::Done
}

/// Pauses for at least `for_ms` milliseconds.
pub fn pause_for(context: &mut ApplyContext, queue: Option<&Arc<str>>, for_ms: u64) -> CommandResponse {
    let checked = limits::check_range("for_ms", for_ms, 1, limits::DELAY_MS_MAX);
    if let Err(refusal) = checked.and_then(|()| check(context, queue, true)) {
        return CommandResponse::Refused(refusal);
    }
    let end = context.now().after(for_ms);
    let current = context.state.paused.all().get(queue.map_or(ALL_QUEUES_KEY, |queue| &**queue)).copied();
    let is_paused_longer = current.is_some_and(|until| until.is_none_or(|until| until >= end));
    // Since feature level 7, the longer pause takes precedence, regardless of who set it.
    if context.state.rules().longer_pause_wins && is_paused_longer {
        return CommandResponse::Done;
    }

    set(context, queue.cloned().unwrap_or_else(|| ALL_QUEUES_KEY.into()), Some(end));
    CommandResponse::Done
}

fn set(context: &mut ApplyContext, name: Arc<str>, end: Option<ClusterMs>) {
    if context.state.paused.insert(name.clone(), end) {
        context.state.changes.put(keys::Paused(name), end);
        context.emit(Effect::SettingsChanged);
    }
}

fn resume(context: &mut ApplyContext, name: &Arc<str>) {
    if context.state.paused.remove(name) {
        context.state.changes.delete(keys::Paused(name.clone()));
        if name.is_empty() {
            context.wake_all();
        } else {
            context.wake(name);
        }
        context.emit(Effect::SettingsChanged);
    }
}

/// Resumes at most `chunk` queues whose timed pause has expired.
pub fn expire(context: &mut ApplyContext, chunk: usize) {
    for _ in 0..chunk {
        let Some(name) = context.state.paused.next_expired(context.now()).cloned() else { return };
        resume(context, &name);
    }
}

fn check(context: &ApplyContext, queue: Option<&Arc<str>>, paused: bool) -> Result<(), Refusal> {
    queue.map_or(Ok(()), |queue| limits::check_queue("queue", queue))?;
    if paused && queue.is_some_and(|queue| !context.state.paused.contains(queue)) {
        limits::check_count("queue", context.state.paused.all().len() + 1, limits::QUEUES_MAX)?;
    }
    Ok(())
}
