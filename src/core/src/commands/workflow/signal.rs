//! The `signal` commands, which find a signal's recipient and put the signal into its [`mailbox`].

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, Delivery},
    ids::JobId,
    job::{Job, OnConflict, Spec},
    limits,
    refusal::{Refusal, StateCause},
    workflow::{Arrival, Signal},
};

use super::{
    mailbox::{self, storage},
    record,
};
use crate::{
    commands::submit,
    context::{ApplyContext, authorized_job::AuthorizedJob, brief},
    migrate::rows::signal_queues,
    rows::{keys, mailbox::QueuedSignal},
};

pub fn send(context: &mut ApplyContext, id: JobId, signal: &Signal) -> CommandResponse {
    if !context.state.rules().receipts {
        return signal_queues::send(context, id, signal);
    }

    match signal.check().and_then(|()| send_to_job(context, id, signal, None)) {
        Ok(delivery) => CommandResponse::Delivered(delivery),
        Err(refusal) => CommandResponse::Jobs(vec![Err(refusal)]),
    }
}

/// Signals the job with this unique key. With a spec, the recipient is the job that submitting the spec returns.
pub fn send_by_key(
    context: &mut ApplyContext,
    unique: &str,
    signal: &Signal,
    spec: Option<&Arc<Spec>>,
) -> CommandResponse {
    if !context.state.rules().receipts {
        return signal_queues::send_by_key(context, unique, signal, spec);
    }

    send_to_key_holder(context, unique, signal, spec).map_or_else(CommandResponse::Refused, CommandResponse::Delivered)
}

/// Counts a signal toward the limits of a live job, if it fits.
pub fn count_signal(context: &mut ApplyContext, target: AuthorizedJob, signal: &Signal) -> Result<(), Refusal> {
    let workflow = context.state.live[&target.id()].workflow().cloned().unwrap_or_default();

    // Otherwise, signals that no code awaits would keep an entity from ever reaching its next continuation.
    let is_awaited =
        context.state.rules().successors_keep_work && context.state.waits.listener(target.id(), &signal.name).is_some();
    // A signal that is held back will end the wait, so that wait has no room for another.
    let is_taken = || {
        let is_held = context.state.live[&target.id()].holds_signals();
        is_held && storage::oldest(context, target.id(), &signal.name).is_some()
    };
    if workflow.signals >= limits::STEPS_MAX && (!is_awaited || is_taken()) {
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
    Ok(())
}

fn send_to_key_holder(
    context: &mut ApplyContext,
    unique: &str,
    signal: &Signal,
    spec: Option<&Arc<Spec>>,
) -> Result<Delivery, Refusal> {
    limits::check_name("unique", unique)?;
    signal.check()?;

    let holder = context.state.indexes.job_with_unique_key(unique);
    let visible_holder = holder.filter(|id| context.view().can_disclose(*id));
    if let Some(id) = visible_holder {
        submit::other_work::check_tenant(context, id, spec.map(|spec| &**spec))?;
    }
    let Some(spec) = spec else {
        let id = visible_holder.ok_or_else(|| StateCause::NoUniqueJob { name: unique.into() })?;
        return send_to_job(context, id, signal, None);
    };
    if holder != visible_holder {
        return Err(StateCause::UniqueKeyTaken.into());
    }

    // A redelivery must not apply the conflict policy a second time.
    let job = holder.and_then(|id| context.live_job(id));
    match job.filter(|job| !could_conflict(job, spec) || is_duplicate(context, job, signal)) {
        Some(job) => send_to_job(context, job.id, signal, Some(spec)),
        None => submit_and_send(context, spec, signal),
    }
}

/// Returns whether submitting the spec could do more than find this job. Other signals skip the submission, so that
/// they still reach their workflows during a drain.
fn could_conflict(holder: &Job, spec: &Spec) -> bool {
    let policy_applies = match spec.on_conflict.unwrap_or(OnConflict::Keep) {
        OnConflict::Keep => false,
        OnConflict::Replace => true,
        OnConflict::RetryFailed | OnConflict::AddIfFailed | OnConflict::SkipSucceeded => holder.awaits_retry(),
    };
    policy_applies || spec.unique_until_start
}

fn submit_and_send(context: &mut ApplyContext, spec: &Arc<Spec>, signal: &Signal) -> Result<Delivery, Refusal> {
    let submitted = match submit::submit_for_signal(context, spec) {
        CommandResponse::Submitted(mut results) => results.remove(0).map_err(|refusal| refusal.within("job"))?,
        CommandResponse::Refused(refusal) => return Err(refusal),
        other => panic!("a submission cannot respond with {other:?}"),
    };
    let delivery = send_to_job(context, submitted.id, signal, Some(spec))?;

    let created = !submitted.existed();
    if created {
        // This signal has had its new job, so it does not justify another.
        storage::update(context, submitted.id, |mailbox| mailbox.is_active = false);
    }
    Ok(Delivery { created, ..delivery })
}

fn send_to_job(
    context: &mut ApplyContext,
    id: JobId,
    signal: &Signal,
    spec: Option<&Arc<Spec>>,
) -> Result<Delivery, Refusal> {
    let mut found = context.view().find_current(id)?;
    if let Some(owner) = found.job().handover().and_then(|handover| context.read(keys::MailboxOwner(handover.mailbox)))
    {
        found = context.find_authorized(JobId(owner))?;
    }

    // This comes first, because the original signal may have let the job finish.
    if is_duplicate(context, found.job(), signal) {
        let mut delivery = describe(found.job());
        delivery.job.changed = false;
        return Ok(delivery);
    }

    let target = found.authorized();
    found.require_live()?;
    count_signal(context, target, signal)?;

    store(context, target.id(), signal, spec);
    Ok(describe(&context.state.live[&target.id()]))
}

pub(super) fn is_duplicate(context: &ApplyContext, job: &Job, signal: &Signal) -> bool {
    let Some(key) = &signal.key else { return false };
    let Some(mailbox) = job.mailbox() else { return signal_queues::has_key(context, job.id, key) };

    // Keys from before feature level 14 stay with the job that had the mailbox first.
    storage::has_key(context, mailbox, key) || signal_queues::has_key(context, mailbox.id, key)
}

fn store(context: &mut ApplyContext, id: JobId, signal: &Signal, spec: Option<&Arc<Spec>>) {
    let spec = spec.and_then(|spec| spec_for_successor(context, spec));
    // Numbers start at 1, after the signals from before feature level 14.
    let number = context.state.live[&id].mailbox().map_or(0, |mailbox| mailbox.arrivals) + 1;
    let arrival = Arrival { number, has_spec: spec.is_some() };
    let mailbox = storage::update(context, id, |mailbox| {
        mailbox.arrivals += 1;
        mailbox.is_active |= arrival.has_spec;
    });

    if let Some(spec) = spec {
        context.state.changes.put(keys::MailboxSpec(mailbox), spec);
        note_if_late(context, id);
    }
    if let Some(key) = signal.key.as_deref() {
        storage::add_key(context, id, key.into());
    }
    mailbox::accept(context, id, &signal.name, QueuedSignal { arrival, value: signal.value.clone() });
}

/// A cancellation discards the signals that it finds, but not those that arrive while the job undoes its steps.
fn note_if_late(context: &mut ApplyContext, id: JobId) {
    let job = &context.state.live[&id];
    let is_late = job.has_pending_cancellation() || (job.undoes_on_cancel() && record::is_ending(job));
    if is_late && context.state.rules().successors_keep_work {
        context.change_silently(AuthorizedJob::system(id), |job, _| job.step_state_mut().has_late_signal = true);
    }
}

/// Applies the sender's token to the spec now, because a worker's call submits it. Returns `None` if the spec could
/// not start a job after this one has succeeded.
fn spec_for_successor(context: &ApplyContext, spec: &Arc<Spec>) -> Option<Arc<Spec>> {
    if spec.on_conflict == Some(OnConflict::SkipSucceeded) {
        return None;
    }
    context.view().authorize_new_job(&spec.queue, spec.unique.as_deref()).ok()?;

    let mut spec = submit::with_submitter(spec.clone(), &context.principal);
    context.apply_token_tenant(&mut spec);
    Some(spec)
}

pub(super) fn describe(job: &Job) -> Delivery {
    Delivery { job: brief(job, true), created: false, state: job.state(), stream_position: job.stream_position() }
}
