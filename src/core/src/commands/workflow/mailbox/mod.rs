//! Moves signals between a job's mailbox and its waits.
//!
//! ```text
//!   arrives ──► queued ── a wait takes it ──► unread ── a receipt lists it ──► consumed
//!                  ▲                            │
//!                  └─ abandoned or withdrawn ───┘
//! ```
//!
//! The cluster cannot see whether any code still awaits a wait: it may have lost a race, or a deploy may have renamed
//! it. A wait therefore only borrows its signal until the worker confirms that the handler has received it.

pub mod storage;
pub mod wake;

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use raftq_types::{
    command::CancelHow,
    ids::JobId,
    workflow::{Step, StepStatus},
};

use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob},
    migrate::rows::signal_queues,
    rows::{mailbox::QueuedSignal, workflow::StepId},
};

/// Gives a new signal to the oldest wait for it, or else queues it.
pub fn accept(context: &mut ApplyContext, job: JobId, name: &Arc<str>, signal: QueuedSignal) {
    match context.state.waits.listener(job, name) {
        Some(_) if context.state.live[&job].holds_signals() => storage::push(context, job, name, signal),
        // No other signal is queued while a wait for it is open, so this overtakes nothing.
        Some(wait) => lend(context, wait, signal),
        None => {
            storage::push(context, job, name, signal);
            wake::wake_for_unmatched(context, job, name);
        }
    }
}

/// Ends the open waits for these names with queued signals. The oldest signal goes first, and so wins a race.
pub fn deliver(context: &mut ApplyContext, job: JobId, mut names: Vec<Arc<str>>) {
    // Signals from before feature level 14 are older than any in the mailbox.
    for name in &names {
        signal_queues::deliver_all(context, job, name);
    }

    names.sort_unstable();
    names.dedup();
    let mut by_arrival: BTreeMap<_, _> = names.into_iter().filter_map(|name| next_match(context, job, name)).collect();

    while let Some((_, SignalMatch { name, wait, signal })) = by_arrival.pop_first() {
        storage::remove_oldest(context, job, &name, &signal);
        lend(context, wait, signal);
        by_arrival.extend(next_match(context, job, name));
    }
}

/// Takes the signals back from steps that have been replaced, and returns their names for [`deliver`].
pub fn take_back(context: &mut ApplyContext, mut replaced: Vec<(StepId, &Step)>) -> Vec<Arc<str>> {
    // Starting with the newest, each signal goes straight to the front of its queue.
    replaced.sort_by_key(|(_, step)| Reverse(step.order));

    let mut names = Vec::new();
    for (id, step) in replaced {
        let (Some(name), Some(arrival)) = (&step.signal, step.arrival) else { continue };
        storage::update(context, id.job, |mailbox| _ = mailbox.unread_waits.remove(&id.position));
        storage::put_back(context, id.job, name, QueuedSignal { arrival, value: step.result.clone() });
        names.push(name.clone());
    }
    names
}

/// Voids open or unread waits that no code awaits, and returns the names of their signals for [`deliver`]. A handler
/// that reaches such a wait after all opens it again, with the same deadline.
pub fn withdraw(context: &mut ApplyContext, waits: &[StepId]) -> Vec<Arc<str>> {
    let steps: Vec<_> = waits.iter().map(|id| (*id, context.read_step(*id))).collect();

    for (id, step) in &steps {
        if step.status == StepStatus::Waiting {
            context.close_wait(*id, CancelHow::AfterOp);
        }
        let void = Step {
            status: StepStatus::Canceled,
            order: None,
            result: None,
            arrival: None,
            ended_at: Some(context.wall()),
            ..Step::clone(step)
        };
        context.change_silently(AuthorizedJob::system(id.job), |job, writer| writer.put_step(job, *id, Box::new(void)));
    }

    take_back(context, steps.iter().map(|(id, step)| (*id, &**step)).collect())
}

/// Returns the waits whose signals no handler has received.
pub fn unread_waits(context: &ApplyContext, job: JobId) -> Vec<StepId> {
    context.state.live[&job].unread_waits().map(|position| StepId { job, position }).collect()
}

pub fn is_unread(context: &ApplyContext, wait: StepId) -> bool {
    context.state.live[&wait.job].mailbox().is_some_and(|mailbox| mailbox.unread_waits.contains(&wait.position))
}

/// Consumes the signal of a wait, unless the wait has none.
pub fn mark_read(context: &mut ApplyContext, wait: StepId) {
    if is_unread(context, wait) {
        storage::update(context, wait.job, |mailbox| {
            mailbox.unread_waits.remove(&wait.position);
            mailbox.is_active = true;
        });
    }
}

/// The oldest wait and the oldest signal with one name.
struct SignalMatch {
    name: Arc<str>,
    wait: StepId,
    signal: QueuedSignal,
}

/// Returns the match under its place in the order of delivery.
fn next_match(context: &ApplyContext, job: JobId, name: Arc<str>) -> Option<((u64, StepId), SignalMatch)> {
    let wait = context.state.waits.listener(job, &name)?;
    let signal = storage::oldest(context, job, &name)?;
    Some(((signal.arrival.number, wait), SignalMatch { name, wait, signal }))
}

fn lend(context: &mut ApplyContext, wait: StepId, signal: QueuedSignal) {
    storage::update(context, wait.job, |mailbox| _ = mailbox.unread_waits.insert(wait.position));
    context.end_wait_with_signal(wait, signal);
}
