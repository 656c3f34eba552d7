//! Signals before feature level 14. Each name has its own order, and a signal is consumed as soon as its wait ends.
//!
//! Later levels still drain these queues. They cannot all be converted, because level 12 did not store their names.

use std::{cmp::Reverse, sync::Arc};

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    ids::JobId,
    job::{OnConflict, Spec},
    limits,
    refusal::{Refusal, StateCause},
    workflow::{Arrival, Signal, Step, StepStatus},
};

use crate::{
    commands::{
        submit,
        workflow::{mailbox::storage, signal::count_signal},
    },
    context::{ApplyContext, brief},
    rows::{
        mailbox::QueuedSignal,
        workflow::{SignalNameKey, SignalQueue, StepId, received_key, signal_key, signal_name_key, signal_queue_key},
    },
};

pub fn send(context: &mut ApplyContext, id: JobId, signal: &Signal) -> CommandResponse {
    CommandResponse::Jobs(vec![send_to_job(context, id, signal)])
}

/// Signals the live job with this unique key. If there is none, first submits `job`.
pub fn send_by_key(
    context: &mut ApplyContext,
    unique: &str,
    signal: &Signal,
    job: Option<&Arc<Spec>>,
) -> CommandResponse {
    let mut send = || {
        limits::check_name("unique", unique)?;
        signal.check()?;
        let (id, created) = find_or_submit(context, unique, job)?;
        let changed = send_to_job(context, id, signal)?.changed;
        Ok(CommandResponse::Signaled { id, created, changed })
    };
    send().unwrap_or_else(CommandResponse::Refused)
}

/// Returns the job, and whether it was created.
fn find_or_submit(context: &mut ApplyContext, unique: &str, job: Option<&Arc<Spec>>) -> Result<(JobId, bool), Refusal> {
    let holder = context.state.indexes.job_with_unique_key(unique);
    match (holder, job) {
        (Some(id), _) if context.view().can_disclose(id) => Ok((id, false)),
        (Some(_), Some(_)) => Err(StateCause::UniqueKeyTaken.into()),
        (_, None) => Err(StateCause::NoUniqueJob { name: unique.into() }.into()),
        (None, Some(spec)) => {
            match submit::submit(context, &[Ok(spec.clone())], submit::Atomicity::AllOrNothing, OnConflict::Keep) {
                CommandResponse::Submitted(mut results) => {
                    let submitted = results.remove(0).map_err(|refusal| refusal.within("job"))?;
                    Ok((submitted.id, !submitted.existed()))
                }
                CommandResponse::Refused(refusal) => Err(refusal),
                other => panic!("a submission cannot respond with {other:?}"),
            }
        }
    }
}

fn send_to_job(context: &mut ApplyContext, id: JobId, signal: &Signal) -> Result<JobBrief, Refusal> {
    signal.check()?;
    let found = context.find_authorized(id)?;
    let received = signal.key.as_ref().map(|key| received_key(id, key));
    // This comes first, because the original signal may have let the job finish.
    if signal.key.as_ref().is_some_and(|key| has_key(context, id, key)) {
        return Ok(brief(found.job(), false));
    }

    let target = found.authorized();
    found.require_live()?;
    count_signal(context, target, signal)?;
    if let Some(key) = received {
        context.state.changes.mark(key);
    }

    match context.state.waits.listener(id, &signal.name) {
        Some(wait) => context.end_wait(wait, StepStatus::Success, signal.value.clone()),
        None => store(context, id, signal),
    }
    Ok(context.brief(id, true))
}

fn store(context: &mut ApplyContext, id: JobId, signal: &Signal) {
    let SignalQueue { oldest, next } = read_queue(context, id, &signal.name);
    context.state.changes.put(signal_key(id, &signal.name, next), signal.value.clone());
    write_queue(context, id, &signal.name, oldest, next + 1);
}

/// Ends as many waits for this name as there are stored signals.
pub fn deliver_all(context: &mut ApplyContext, id: JobId, name: &Arc<str>) {
    while context.state.waits.listener(id, name).is_some_and(|wait| deliver_stored(context, wait, name)) {}
}

/// Moves the stored signals to the front of the job's mailbox, so that a successor receives them first.
pub fn move_to_mailbox(context: &mut ApplyContext, id: JobId) {
    let names = context.state.changes.scan_prefix(context.rows, SignalNameKey::first_of(id)).map_all(|_, name| name);
    let arrival = Arrival { number: 0, has_spec: false };

    for name in names {
        let SignalQueue { oldest, next } = read_queue(context, id, &name);
        for position in (0..next.wrapping_sub(oldest)).rev() {
            let key = signal_key(id, &name, oldest.wrapping_add(position));
            let value = context.read(key).expect("a queue has no gaps");
            context.state.changes.delete(key);
            storage::put_back(context, id, &name, QueuedSignal { arrival, value });
        }
        write_queue(context, id, &name, next, next);
    }
}

pub fn has_key(context: &ApplyContext, id: JobId, key: &str) -> bool {
    context.read(received_key(id, key)).is_some()
}

/// Ends a wait with the oldest stored signal of this name. Returns false if there is none.
pub fn deliver_stored(context: &mut ApplyContext, wait: StepId, name: &Arc<str>) -> bool {
    let SignalQueue { oldest, next } = read_queue(context, wait.job, name);
    let key = signal_key(wait.job, name, oldest);
    let Some(value) = context.read(key) else { return false };
    context.state.changes.delete(key);
    write_queue(context, wait.job, name, oldest.wrapping_add(1), next);
    context.end_wait(wait, StepStatus::Success, value);
    true
}

/// Returns the signals that these replaced steps had consumed to the front of their queues, in their original order.
pub fn give_back<'a>(context: &mut ApplyContext, id: JobId, replaced: impl Iterator<Item = &'a Step>) {
    let consumers = replaced.filter(|step| step.status == StepStatus::Success && step.arrival.is_none());
    let mut consumers: Vec<_> = consumers.filter_map(|step| Some((step.signal.as_ref()?, step))).collect();
    consumers.sort_by_key(|(_, step)| Reverse(step.order));

    for (name, step) in &consumers {
        let SignalQueue { oldest, next } = read_queue(context, id, name);
        // A signal that went straight to its wait never had a serial number, so the numbers can fall below 0.
        let serial = oldest.wrapping_sub(1);
        context.state.changes.put(signal_key(id, name, serial), step.result.clone());
        write_queue(context, id, name, serial, next);
    }

    for (name, _) in consumers {
        if let Some(wait) = context.state.waits.listener(id, name) {
            deliver_stored(context, wait, name);
        }
    }
}

fn read_queue(context: &ApplyContext, id: JobId, name: &str) -> SignalQueue {
    context.read(signal_queue_key(id, name)).unwrap_or_default()
}

fn write_queue(context: &mut ApplyContext, id: JobId, name: &Arc<str>, oldest: u32, next: u32) {
    context.state.changes.put(signal_queue_key(id, name), SignalQueue { oldest, next });
    if context.state.rules().step_outcomes {
        context.state.changes.set(signal_name_key(id, name), (oldest != next).then(|| name.clone()));
    }
}
