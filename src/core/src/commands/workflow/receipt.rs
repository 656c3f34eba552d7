//! Applies what a worker states about its handler: which outcomes, signals and cancellations it has received.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::FailureDetails,
    ids::JobId,
    job::Job,
    workflow::{Compensation, FinalRun, NewStep, NewSteps, Receipt, StepAction},
};

use super::{find_step, mailbox, record};
use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob},
    rows::workflow::StepId,
};

/// Stores how far the handler has come. These facts hold even if the rest of the call is rejected.
pub fn acknowledge(context: &mut ApplyContext, target: AuthorizedJob, receipt: Option<&Receipt>) {
    let Some(receipt) = receipt else { return assume_receipt(context, target) };

    context.change_silently(target, |job, _| {
        job.update_step_state(|state| state.advance(receipt.received, receipt.emitted));
    });
    for wait in find_steps(context, target.id(), &receipt.read) {
        mailbox::mark_read(context, wait);
    }
}

/// Like [`acknowledge`], for a failure. Its receipt decides where a retry continues.
pub fn acknowledge_failure(context: &mut ApplyContext, target: AuthorizedJob, failure: &FailureDetails) {
    acknowledge(context, target, failure.receipt);
    let id = target.id();
    let Some(receipt) = failure.receipt.filter(|_| context.state.rules().final_runs_follow_work) else { return };

    // The handler has passed on a step's error after other steps, which have undone its work even if they have no mark.
    let keeps_failure = context.state.live[&id].workflow().is_some_and(|workflow| workflow.failed_steps.is_empty());
    if receipt.compensating && failure.raised_by_handler && keeps_failure {
        // Such a job owes nothing anymore, unless it has yet to receive its cancellation.
        let job = &context.state.live[&id];
        let is_settled =
            context.state.rules().workflows_keep_history && !job.is_compensating() && !record::is_ending(job);
        context.change_silently(target, |job, _| {
            job.update_step_state(|state| {
                state.is_undoing = true;
                if is_settled {
                    state.compensation = Compensation::Off;
                }
            });
        });
    }

    // Renamed waits return their signals, so that the old waits receive them after a rollback.
    let named = find_steps(context, id, &receipt.withdrawn).into_iter();
    let waits: Vec<_> = named.filter(|wait| context.read_step(*wait).arrival.is_some()).collect();
    if !waits.is_empty() {
        let names = mailbox::withdraw(context, &waits);
        mailbox::deliver(context, id, names);
    }
}

/// Stores the facts of a `record` or `suspend` call, which can be the first to make its job a workflow.
pub fn note_run(context: &mut ApplyContext, target: AuthorizedJob, new: &NewSteps, receipt: &Receipt) {
    let is_undoing = is_undoing_after(context, &context.state.live[&target.id()], new, receipt);
    context.change_silently(target, |job, _| {
        let state = job.step_state_mut();
        state.is_undoing = is_undoing;
        state.advance(receipt.received, receipt.emitted);
        state.run.sends_receipts = true;
        state.run.has_compensated |= receipt.compensating;

        // A late duplicate of an earlier call must not expose a compensation step to a `kill`.
        let is_latest = state.received == Some(receipt.received);
        if is_latest || receipt.compensating {
            state.run.is_in_compensation_step = receipt.compensating;
        }
    });
}

/// Withdraws the waits that would take signals from the waits of this call.
pub fn withdraw_replaced_waits(context: &mut ApplyContext, job: JobId, new: &NewSteps, receipt: &Receipt) {
    // A repeated call opens nothing, and must not withdraw a wait that the handler has called in the meantime.
    let opens_wait = |step: &NewStep| step.action.opens_wait() && is_new(context, job, step);
    if receipt.withdrawn.is_empty() || !new.steps.iter().any(opens_wait) {
        return;
    }

    let listens = |id| context.state.waits.get(id).is_some_and(|wait| wait.signal.is_some());
    let named = find_steps(context, job, &receipt.withdrawn).into_iter();
    let waits: Vec<_> = named.filter(|id| listens(*id) || mailbox::is_unread(context, *id)).collect();

    let names = mailbox::withdraw(context, &waits);
    mailbox::deliver(context, job, names);
}

/// Withdraws the optional waits that would take or keep signals of the waits that this call opens. The handler cannot
/// have called them, because it may have only one open wait for a signal, and has reported what it has read.
pub fn withdraw_optional_waits(context: &mut ApplyContext, id: JobId, new: &NewSteps) {
    let job = &context.state.live[&id];
    if !job.has_undo_worker() {
        return;
    }
    let awaited_signal = |step: &NewStep| match &step.action {
        StepAction::Signal { name, .. } if is_new(context, id, step) => Some(name.clone()),
        _ => None,
    };
    let names: BTreeSet<_> = new.steps.iter().filter_map(awaited_signal).collect();

    let open = names.iter().filter_map(|name| context.state.waits.listener(id, name));
    let unread = if names.is_empty() { Vec::new() } else { mailbox::unread_waits(context, id) };
    let is_replaced = |wait: &StepId| {
        let step = context.read_step(*wait);
        !step.is_required(job) && step.signal.is_some_and(|signal| names.contains(&signal))
    };
    let waits: Vec<_> = open.chain(unread).filter(is_replaced).collect();

    let returned = mailbox::withdraw(context, &waits);
    mailbox::deliver(context, id, returned);
}

/// Handles a run that is blocked although it knows every outcome. What it has not received by now, no code awaits.
pub fn reclaim_unreceived(context: &mut ApplyContext, target: AuthorizedJob, receipt: &Receipt) {
    let id = target.id();
    let held_steps = find_steps(context, id, &receipt.held);
    let mut waits = mailbox::unread_waits(context, id);
    waits.retain(|wait| !held_steps.contains(wait));

    let names = mailbox::withdraw(context, &waits);
    mailbox::deliver(context, id, names);

    // The step that recorded the cancellation has lost a race, or a deploy has removed it.
    let job = &context.state.live[&id];
    if job.is_compensating() && job.final_run().is_none() && !receipt.canceled && !job.has_undo_worker() {
        context.change_silently(target, |job, _| job.step_state_mut().begin_final_run(FinalRun::canceled()));
    }
}

/// Returns whether the handler knows that its job was canceled. Without a receipt, a recorded failure has to suffice.
pub fn has_received_cancellation(job: &Job, receipt: Option<&Receipt>) -> bool {
    // A worker that supports undos reports no cancellation, and diverges unless it has replayed one.
    let receipt = receipt.filter(|_| !job.has_undo_worker());
    job.is_compensating() && !job.is_undoing() && receipt.map_or(job.final_run().is_none(), |receipt| receipt.canceled)
}

/// A worker that sends no receipts consumes every signal that its run can see.
fn assume_receipt(context: &mut ApplyContext, target: AuthorizedJob) {
    let id = target.id();
    for wait in mailbox::unread_waits(context, id) {
        let job = &context.state.live[&id];
        let is_visible = |order| job.workflow().is_some_and(|workflow| workflow.is_visible(order));
        if job.has_outcome_worker() || context.read_step(wait).order.is_some_and(is_visible) {
            mailbox::mark_read(context, wait);
        }
    }

    if context.state.live[&id].step_state().is_some_and(|state| state.received.is_some()) {
        context.change_silently(target, |job, _| {
            let state = job.step_state_mut();
            state.received = None;
            state.emitted = None;
        });
    }
}

/// A compensation starts the undoing, and the next ordinary step shows that the handler has carried on.
fn is_undoing_after(context: &ApplyContext, job: &Job, new: &NewSteps, receipt: &Receipt) -> bool {
    let was_undoing = job.step_state().is_some_and(|state| state.is_undoing);
    // Until a final run has recorded its cause, the steps that a deploy has added count as compensations.
    if !context.state.rules().final_runs_follow_work || job.final_run().is_some() {
        return was_undoing;
    }
    if receipt.compensating || !receipt.compensations.is_empty() {
        return true;
    }

    // A compensation is announced before it starts, so the call after the announcement has its outcome.
    let is_progress = |step: &NewStep| !step.action.is_abandonment() && is_new(context, job.id, step);
    was_undoing && (job.run_facts().is_in_compensation_step || !new.steps.iter().any(is_progress))
}

fn is_new(context: &ApplyContext, job: JobId, step: &NewStep) -> bool {
    find_step(context, job, &step.name).is_none_or(|id| context.read_step(id).status.is_void())
}

fn find_steps(context: &ApplyContext, job: JobId, names: &[Arc<str>]) -> BTreeSet<StepId> {
    names.iter().filter_map(|name| find_step(context, job, name)).collect()
}
