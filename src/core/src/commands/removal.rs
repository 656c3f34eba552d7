//! Finish calls that also delete their job in the same entry.
//!
//! A retry of that call finds no job that remembers the lease. Recent removals are therefore stored in a ring of rows,
//! where each removal overwrites the previous removal whose lease maps to the same slot. The ring uses no memory and
//! needs no expiration.

use std::sync::Arc;

use raftq_types::{
    applied::{Effect, RemovedJob},
    command::{LeaseActionModifier, LeaseItem},
    ids::{JobId, LeaseId},
    job::Job,
    limits,
};

use crate::{
    commands::{delete, retention},
    context::{ApplyContext, authorized_job::AuthorizedJob},
    rows::{FinishedJob, Removal, keys},
};

/// Before feature level 15, the number of jobs that return to retention between two checks of the budget.
const LEGACY_RELEASED_JOBS_MAX: usize = 256;

/// Deletes the job unless it has another op to run. Dependents are woken as for any finished job.
pub fn remove_if_ended(context: &mut ApplyContext, target: AuthorizedJob, lease: LeaseId) {
    let id = target.id();
    if context.live_job(id).is_some() {
        return;
    }

    if context.state.rules().successors_keep_work {
        remove_predecessor(context, id);
    }

    // Readers still need the link to a successor, and unread signals must stay visible.
    let is_needed = |job: Box<Job>| job.successor().is_some() || job.has_unread_signals();
    if context.state.rules().receipts && context.finished_job(id).is_some_and(is_needed) {
        return;
    }

    if context.state.rules().removal_spares_inputs {
        let ended = context.finished_row(id).expect("a job that is no longer live has finished");
        remove_or_defer(context, ended);
    } else {
        delete::remove(context, target);
    }
    context.state.changes.put(slot(lease), Removal { job: id, lease });
}

/// Releases inputs of a reader that has ended, and resumes their deferred removals. Returns false if there are none.
pub fn release_next_inputs(context: &mut ApplyContext) -> bool {
    if !context.state.rules().removal_spares_inputs {
        return context.release_next_inputs(LEGACY_RELEASED_JOBS_MAX).is_some();
    }

    // A single deletion can use up the budget, so the caller checks it after each job.
    let Some(released) = context.release_next_inputs(1) else { return false };
    released.into_iter().for_each(|id| resume_removal(context, id));
    true
}

/// Returns whether this call is a retry of a call that already finished and deleted the job.
pub fn is_retry(context: &ApplyContext, item: &LeaseItem) -> bool {
    item.action.modifiers().any(|modifier| *modifier == LeaseActionModifier::Remove)
        && context.read(slot(item.lease)) == Some(Removal { job: item.job, lease: item.lease })
}

/// Deletes a chain one job behind, so that no entry has to delete all of it. The first job stays until the end.
fn remove_predecessor(context: &mut ApplyContext, id: JobId) {
    let Some(first) = context.finished_job(id).and_then(|job| job.chain()).filter(|first| *first != id) else { return };
    let Some(previous) = context.spec(id).and_then(|spec| spec.parent).filter(|job| *job != first) else { return };

    // Steps and dependents that have yet to move to the continuation find it through this job.
    let is_followed = context.state.waits.is_awaited(previous) || context.state.has_dependents(previous);
    if let Some(ended) = context.finished_row(previous).filter(|_| !is_followed) {
        remove_or_defer(context, ended);
    }
}

fn remove_or_defer(context: &mut ApplyContext, ended: FinishedJob) {
    let id = ended.job.id;
    let Some(unneeded) = retention::spare_inputs(context, vec![ended]).pop() else {
        return context.state.changes.mark(keys::DeferredRemoval(id));
    };
    report_results(context, &unneeded.job);
    delete::remove_finished(context, &[&unneeded.job]);

    let ends_chain = unneeded.job.continued_as().is_none() && context.state.rules().successors_keep_work;
    if let Some(first) = unneeded.job.chain().filter(|_| ends_chain).and_then(|first| context.finished_row(first)) {
        remove_or_defer(context, first);
    }
}

/// No reader ever sees the results of a job that is deleted in the entry that finishes it.
fn report_results(context: &mut ApplyContext, job: &Job) {
    if !context.state.rules().outcomes_reach_callers {
        return;
    }

    let spec = context.spec(job.id).expect("each job has a spec");
    let results = (0..job.ops.len() as u32).filter_map(|op| Some((op, context.read(keys::Result(job.id, op))?)));
    let removed = RemovedJob { job: job.clone(), spec, results: results.collect() };
    context.emit(Effect::RemovedOnSuccess(Arc::new(removed)));
}

fn resume_removal(context: &mut ApplyContext, id: JobId) {
    if context.read(keys::DeferredRemoval(id)).is_none() {
        return;
    }
    context.state.changes.delete(keys::DeferredRemoval(id));

    // A user may have deleted or retried the job in the meantime, and another reader may still need it.
    if let Some(ended) = context.finished_row(id).filter(|ended| ended.job.archived) {
        remove_or_defer(context, ended);
    }
}

fn slot(lease: LeaseId) -> keys::Removal {
    keys::Removal(lease.0 % limits::REMOVALS_KEPT)
}
