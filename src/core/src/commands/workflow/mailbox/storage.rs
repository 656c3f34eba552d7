//! Keeps the rows of a mailbox and its counters in step.

use std::sync::Arc;

use raftq_types::{ids::JobId, limits, workflow::Mailbox};

use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob},
    rows::{
        keys,
        mailbox::{QueuedSignal, SignalSlots},
    },
};

/// A mailbox can outlive any number of jobs, so it remembers only as many keys as one job can receive.
const KEYS_KEPT: u64 = limits::STEPS_MAX as u64;

/// Changes the mailbox of a live job, and returns its ID.
pub fn update(context: &mut ApplyContext, job: JobId, edit: impl FnOnce(&mut Mailbox)) -> JobId {
    context.change_silently(AuthorizedJob::system(job), |job, _| {
        let mailbox = job.mailbox_mut();
        edit(mailbox);
        mailbox.id
    })
}

/// Queues a signal that has just arrived.
pub fn push(context: &mut ApplyContext, job: JobId, name: &Arc<str>, signal: QueuedSignal) {
    let mailbox = count(context, job, &signal);
    let slots = context.read(keys::MailboxQueue(mailbox, name.clone())).unwrap_or_default();

    let changes = &mut context.state.changes;
    changes.put(keys::MailboxSignal(mailbox, name.clone(), slots.slot(slots.count)), signal);
    changes.put(keys::MailboxQueue(mailbox, name.clone()), SignalSlots { count: slots.count + 1, ..slots });
}

/// Queues a signal again, in the order of its arrival.
pub fn put_back(context: &mut ApplyContext, job: JobId, name: &Arc<str>, signal: QueuedSignal) {
    let mailbox = count(context, job, &signal);
    let old = context.read(keys::MailboxQueue(mailbox, name.clone())).unwrap_or_default();
    let slots = SignalSlots { first: old.first.wrapping_sub(1), count: old.count + 1 };
    let key_at = |position| keys::MailboxSignal(mailbox, name.clone(), slots.slot(position));

    // Only signals that were returned earlier can be older than this one, and they are at the front.
    let mut position = 0;
    while let Some(older) =
        context.read(key_at(position + 1)).filter(|next| next.arrival.number < signal.arrival.number)
    {
        context.state.changes.put(key_at(position), older);
        position += 1;
    }

    context.state.changes.put(key_at(position), signal);
    context.state.changes.put(keys::MailboxQueue(mailbox, name.clone()), slots);
}

pub fn oldest(context: &ApplyContext, job: JobId, name: &Arc<str>) -> Option<QueuedSignal> {
    let mailbox = context.live_job(job)?.mailbox().filter(|mailbox| mailbox.queued > 0)?.id;
    let slots = context.read(keys::MailboxQueue(mailbox, name.clone()))?;
    context.read(keys::MailboxSignal(mailbox, name.clone(), slots.first))
}

/// Removes the signal that [`oldest`] has returned.
pub fn remove_oldest(context: &mut ApplyContext, job: JobId, name: &Arc<str>, signal: &QueuedSignal) {
    let mailbox = update(context, job, |mailbox| {
        mailbox.queued -= 1;
        mailbox.queued_with_spec -= u32::from(signal.arrival.has_spec);
        mailbox.queued_bytes -= signal.bytes();
    });

    let slots = context.read(keys::MailboxQueue(mailbox, name.clone())).expect("a queued signal has a queue");
    let rest = SignalSlots { first: slots.slot(1), count: slots.count - 1 };
    context.state.changes.delete(keys::MailboxSignal(mailbox, name.clone(), slots.first));
    context.state.changes.set(keys::MailboxQueue(mailbox, name.clone()), (rest.count > 0).then_some(rest));
}

pub fn has_key(context: &ApplyContext, mailbox: &Mailbox, key: &str) -> bool {
    context.read(keys::MailboxKey(mailbox.id, key.into())).is_some()
}

/// Remembers a deduplication key, and forgets the oldest if there are too many.
pub fn add_key(context: &mut ApplyContext, job: JobId, key: Arc<str>) {
    let number = context.state.live[&job].mailbox().map_or(0, |mailbox| mailbox.keys);
    let mailbox = update(context, job, |mailbox| mailbox.keys += 1);

    if number >= KEYS_KEPT {
        remove_key(context, mailbox, number % KEYS_KEPT);
    }
    context.state.changes.mark(keys::MailboxKey(mailbox, key.clone()));
    context.state.changes.put(keys::MailboxKeySlot(mailbox, number % KEYS_KEPT), key);
}

/// Deletes all rows of a mailbox whose job is being deleted.
pub fn delete(context: &mut ApplyContext, mailbox: &Mailbox) {
    if mailbox.queued > 0 {
        let queues = context.state.changes.scan_prefix(context.rows, keys::MailboxQueue(mailbox.id, "".into()));
        for (name, slots) in queues.map_all(|keys::MailboxQueue(_, name), slots| (name, slots)) {
            for position in 0..slots.count {
                context.state.changes.delete(keys::MailboxSignal(mailbox.id, name.clone(), slots.slot(position)));
            }
            context.state.changes.delete(keys::MailboxQueue(mailbox.id, name));
        }
    }

    for slot in 0..mailbox.keys.min(KEYS_KEPT) {
        remove_key(context, mailbox.id, slot);
    }
    context.state.changes.delete(keys::MailboxSpec(mailbox.id));
    context.state.changes.delete(keys::MailboxOwner(mailbox.id));
}

fn remove_key(context: &mut ApplyContext, mailbox: JobId, slot: u64) {
    let key = context.read(keys::MailboxKeySlot(mailbox, slot)).expect("the slots of keys are filled in order");
    context.state.changes.delete(keys::MailboxKey(mailbox, key));
    context.state.changes.delete(keys::MailboxKeySlot(mailbox, slot));
}

/// Counts a queued signal, and returns the mailbox's ID.
fn count(context: &mut ApplyContext, job: JobId, signal: &QueuedSignal) -> JobId {
    update(context, job, |mailbox| {
        mailbox.queued += 1;
        mailbox.queued_with_spec += u32::from(signal.arrival.has_spec);
        mailbox.queued_bytes += signal.bytes();
    })
}
