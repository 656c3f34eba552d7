//! Sends a signal to one step, for a person who has seen that step waiting.
//!
//! The signal bypasses the mailbox, which would pass it on to a later step if this one had ended or were withdrawn.

use raftq_types::{
    applied::{CommandResponse, Delivery},
    ids::JobId,
    limits,
    refusal::{Refusal, StateCause},
    workflow::{Signal, StepStatus},
};

use super::{
    find_step,
    mailbox::storage,
    signal::{count_signal, describe, is_duplicate},
};
use crate::{context::ApplyContext, rows::workflow::StepId};

pub fn send(context: &mut ApplyContext, id: JobId, op: Option<u32>, step: &str, signal: &Signal) -> CommandResponse {
    match end_wait(context, id, op, step, signal) {
        Ok(delivery) => CommandResponse::Delivered(delivery),
        Err(refusal) => CommandResponse::Jobs(vec![Err(refusal)]),
    }
}

fn end_wait(
    context: &mut ApplyContext,
    id: JobId,
    op: Option<u32>,
    step: &str,
    signal: &Signal,
) -> Result<Delivery, Refusal> {
    signal.check()?;
    limits::check_name("step", step)?;

    // A continuation's step is another step, even if it has the same name.
    let found = context.find_authorized(id)?;
    if is_duplicate(context, found.job(), signal) {
        let mut delivery = describe(found.job());
        delivery.job.changed = false;
        return Ok(delivery);
    }

    let target = found.authorized();
    let is_current_op = op.is_none_or(|op| op as usize == found.job().current());
    let listens =
        |wait: &StepId| context.state.waits.get(*wait).is_some_and(|wait| wait.signal.as_ref() == Some(&signal.name));
    let wait = find_step(context, id, step).filter(|wait| is_current_op && listens(wait));
    let wait = wait.ok_or_else(|| StateCause::StepNotWaiting { name: step.into() })?;
    count_signal(context, target, signal)?;

    if let Some(key) = signal.key.as_deref() {
        storage::add_key(context, id, key.into());
    }
    context.end_wait(wait, StepStatus::Success, signal.value.clone());
    Ok(describe(&context.state.live[&id]))
}
