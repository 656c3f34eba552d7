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

use crate::{
    rows::{Row, RowKey},
    state::pauses::ALL_QUEUES_KEY,
    step::ApplyContext,
};

pub fn pause(step: &mut ApplyContext, queue: Option<&Arc<str>>, paused: bool) -> CommandResponse {
    if let Err(refusal) = check(step, queue, paused) {
        return CommandResponse::Refused(refusal);
    }
    let name = queue.cloned().unwrap_or_else(|| ALL_QUEUES_KEY.into());
    if paused {
        set(step, name, None);
    } else {
        resume(step, &name);
    }
    CommandResponse::Done
}

/// Pauses for at least `for_ms` milliseconds.
pub fn pause_for(step: &mut ApplyContext, queue: Option<&Arc<str>>, for_ms: u64) -> CommandResponse {
    let checked = limits::check_range("for_ms", for_ms, 1, limits::DELAY_MS_MAX);
    if let Err(refusal) = checked.and_then(|()| check(step, queue, true)) {
        return CommandResponse::Refused(refusal);
    }
    let end = step.now().after(for_ms);
    let before = step.state.paused.all().get(queue.map_or(ALL_QUEUES_KEY, |queue| &**queue)).copied();
    // Since feature level 7, the longer pause takes precedence, regardless of who set it.
    if step.state.rules().longer_pause_wins && before.is_some_and(|before| before.is_none_or(|before| before >= end)) {
        return CommandResponse::Done;
    }
    set(step, queue.cloned().unwrap_or_else(|| ALL_QUEUES_KEY.into()), Some(end));
    CommandResponse::Done
}

fn set(step: &mut ApplyContext, name: Arc<str>, end: Option<ClusterMs>) {
    if step.state.paused.insert(name.clone(), end) {
        step.state.changes.put(RowKey::Paused(name), end.map_or(Row::Mark, Row::PausedUntil));
        step.emit(Effect::SettingsChanged);
    }
}

fn resume(step: &mut ApplyContext, name: &Arc<str>) {
    if step.state.paused.remove(name) {
        step.state.changes.delete(RowKey::Paused(name.clone()));
        if name.is_empty() {
            step.wake_all();
        } else {
            step.wake(name);
        }
        step.emit(Effect::SettingsChanged);
    }
}

/// Resumes at most `chunk` queues whose timed pause has expired.
pub fn expire(step: &mut ApplyContext, chunk: usize) {
    for _ in 0..chunk {
        let Some(name) = step.state.paused.next_expired(step.now()).cloned() else { return };
        resume(step, &name);
    }
}

fn check(step: &ApplyContext, queue: Option<&Arc<str>>, paused: bool) -> Result<(), Refusal> {
    queue.map_or(Ok(()), |queue| limits::check_queue("queue", queue))?;
    if paused && queue.is_some_and(|queue| !step.state.paused.contains(queue)) {
        limits::check_count("queue", step.state.paused.all().len() + 1, limits::QUEUES_MAX)?;
    }
    Ok(())
}
