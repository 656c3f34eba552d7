//! The `signal` command. Signals queue by job and name, and each wait consumes the oldest.

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    ids::JobId,
    limits,
    refusal::{Refusal, StateCause},
    workflow::{Signal, StepStatus},
};

use crate::{
    context::{ApplyContext, brief},
    rows::{
        Row,
        workflow::{StepId, received_key, signal_key, signal_queue_key},
    },
};

pub fn send(context: &mut ApplyContext, id: JobId, signal: &Signal) -> CommandResponse {
    CommandResponse::Jobs(vec![send_to_job(context, id, signal)])
}

fn send_to_job(context: &mut ApplyContext, id: JobId, signal: &Signal) -> Result<JobBrief, Refusal> {
    signal.check()?;
    let found = context.find_authorized(id)?;
    let received = signal.key.as_ref().map(|key| received_key(id, key));
    // This comes first, because the original signal may have let the job finish.
    if received.as_ref().is_some_and(|key| context.read(key).is_some()) {
        return Ok(brief(found.job(), false));
    }
    let target = found.authorized();
    let workflow = found.require_live()?.workflow().cloned().unwrap_or_default();
    if workflow.signals >= limits::STEPS_MAX {
        return Err(StateCause::TooManySignals { max: limits::STEPS_MAX.into() }.into());
    }
    if !workflow.has_room_for(signal.bytes()) {
        return Err(StateCause::WorkflowTooLarge { max: limits::WORKFLOW_BYTES_MAX }.into());
    }
    context.change_silently(target, |job, _| {
        let workflow = job.workflow_mut();
        workflow.signals += 1;
        workflow.bytes += signal.bytes();
    });
    if let Some(key) = received {
        context.state.changes.put(key, Row::Mark);
    }
    match context.state.waits.listener(id, &signal.name) {
        Some(wait) => context.end_wait(wait, StepStatus::Success, signal.value.clone()),
        None => store(context, id, signal),
    }
    Ok(context.brief(id, true))
}

fn store(context: &mut ApplyContext, id: JobId, signal: &Signal) {
    let (oldest, next) = read_queue(context, id, &signal.name);
    context.state.changes.put(signal_key(id, &signal.name, next), Row::Signal(signal.value.clone()));
    context.state.changes.put(signal_queue_key(id, &signal.name), Row::SignalQueue(oldest, next + 1));
}

/// Ends a new wait with the oldest stored signal of this name, if there is one.
pub(super) fn deliver_stored(context: &mut ApplyContext, wait: StepId, name: &str) {
    let (oldest, next) = read_queue(context, wait.job, name);
    let key = signal_key(wait.job, name, oldest);
    let Some(Row::Signal(value)) = context.read(&key) else { return };
    context.state.changes.delete(key);
    context.state.changes.put(signal_queue_key(wait.job, name), Row::SignalQueue(oldest + 1, next));
    context.end_wait(wait, StepStatus::Success, value);
}

fn read_queue(context: &ApplyContext, id: JobId, name: &str) -> (u32, u32) {
    match context.read(&signal_queue_key(id, name)) {
        Some(Row::SignalQueue(oldest, next)) => (oldest, next),
        _ => (0, 0),
    }
}
