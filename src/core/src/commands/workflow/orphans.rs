//! Cancels the children of jobs that have ended.
//!
//! A child becomes an orphan when the step that created the child stops waiting, or waits only for it to stop. An orphan
//! is canceled once no other step needs it.

use std::collections::BTreeSet;

use raftq_types::{
    command::{CancelHow, panic_record::BackgroundTask},
    ids::{JobId, LeaseId},
    job::{Job, Status},
    workflow::Child,
};

use crate::{
    commands::{cancel, lease::touch::current_lease},
    context::{ApplyContext, authorized_job::AuthorizedJob},
    rows::workflow::parent_stop_key,
};

/// The reason in the history of an orphan. The state hash covers this text.
pub const PARENT_ENDED: &str = "its parent job has ended";

/// Cancels one orphan, and returns whether any was due.
pub fn cancel_next(context: &mut ApplyContext) -> bool {
    let Some((id, how)) = context.state.waits.first_orphan(context.state.rules()) else { return false };
    context.state.waits.remove_orphan(&mut context.state.changes, id);
    context.run_unit(|context| cancel(context, id, how));
    true
}

/// Cancels a job that a claim is about to grant, if the job's cancellation was postponed for lack of budget.
/// Rejected alternative: holding back all claims would stop unrelated work during a large cancellation.
pub fn cancel_if_due(context: &mut ApplyContext, id: JobId) -> bool {
    let Some(how) = due_cancellation(context, id) else { return false };

    // The cancellation is not the claimant's request, so the claimant's permissions must not restrict it.
    let rights = context.rights.take();
    context.run_background_task(BackgroundTask::Job(id), |context| cancel(context, id, how));
    context.rights = rights;
    true
}

/// Returns how the job will be canceled, if every chain of waiting parents leads to an orphan.
fn due_cancellation(context: &ApplyContext, id: JobId) -> Option<CancelHow> {
    let rules = context.state.rules();
    let waits = &context.state.waits;
    waits.first_orphan(rules).filter(|_| rules.settles_before_claims)?;

    let mut how = CancelHow::AfterOp;
    let mut visited = BTreeSet::new();
    let mut unvisited = vec![id];
    while let Some(id) = unvisited.pop() {
        context.charge_visits(1);
        if !visited.insert(id) {
            continue;
        }

        // The children of a running job are canceled only after that job stops.
        let job = context.live_job(id)?;
        let is_running = matches!(job.status(), Status::Running | Status::Canceling);
        // A job that winds down has been stopped already, and must run.
        if is_running || job.is_winding_down() || !waits.is_step_child(id) {
            return None;
        }

        if waits.orphan(id) == Some(CancelHow::Kill) {
            how = CancelHow::Kill;
        }
        unvisited.extend(waits.needing_slots_of(id).map(|(step, _)| step.job));
    }
    Some(how)
}

fn cancel(context: &mut ApplyContext, id: JobId, how: CancelHow) {
    if context.live_job(id).is_some_and(|job| context.outlives_step(job)) {
        context.change_silently(AuthorizedJob::system(id), |job, _| job.extras_mut().outlived_step = true);
    }

    let was_stopping = final_lease(context, id).is_some();
    // The only possible rejection is that the job has already ended.
    drop(cancel::cancel_one(context, id, how, Some(PARENT_ENDED)));

    // Mark only a stop that this call caused, because `adopt` may withdraw a marked stop.
    if let Some(lease) = final_lease(context, id).filter(|_| !was_stopping) {
        context.state.changes.put(parent_stop_key(id), lease.0);
    }
}

/// Withdraws the cancellation of a running child that a step awaits again, unless a user has also canceled the child.
pub fn adopt(context: &mut ApplyContext, child: Child) {
    let Some(lease) = final_lease(context, child.id) else { return };
    if context.read(parent_stop_key(child.id)) != Some(lease.0) {
        return;
    }

    context.state.changes.delete(parent_stop_key(child.id));
    context.change(AuthorizedJob::system(child.id), |job, _| current_lease(job).cancel_after = false);
    if !child.is_owned {
        context.state.waits.add_orphan(&mut context.state.changes, child.id, CancelHow::AfterOp);
    }
}

/// Makes a job's cancellation final, so that [`adopt`] cannot withdraw the cancellation.
pub fn confirm_cancellation(context: &mut ApplyContext, id: JobId) {
    if context.state.rules().settles_before_claims && final_lease(context, id).is_some() {
        context.state.changes.delete(parent_stop_key(id));
    }
}

/// Returns the job's lease, if the job is canceled when that lease ends.
fn final_lease(context: &ApplyContext, id: JobId) -> Option<LeaseId> {
    context.live_job(id).and_then(Job::lease).filter(|lease| lease.cancel_after).map(|lease| lease.id)
}
