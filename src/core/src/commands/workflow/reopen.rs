//! Lets a retry continue from the steps that failed the job. Their stored errors would otherwise replay forever.
//!
//! The worker names those steps, because only the worker knows whether a later step has started because of an error.
//! Reopening such an error could ship an order that was already refunded.

use std::sync::Arc;

use raftq_types::{
    fail_reason,
    ids::JobId,
    job::Job,
    workflow::{StepState, StepStatus},
};

use super::find_step;
use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob},
    rows::workflow::StepId,
};

/// Remembers the failed steps among these names until the job's next grant.
pub fn mark_failed_steps(context: &mut ApplyContext, target: AuthorizedJob, names: &[Arc<str>]) {
    // An undo run replays these errors, and a retry of that run must too.
    if context.state.live[&target.id()].is_undoing() {
        return;
    }

    let mut found: Vec<StepId> = names.iter().filter_map(|name| find_step(context, target.id(), name)).collect();
    if context.state.rules().entry_budget {
        // A step can be large, so a repeated name must not read it again.
        found.sort_unstable();
        found.dedup();
    }
    let failed = found.into_iter().filter(|id| context.read_step(*id).status.is_failure());
    let failed: Vec<u32> = failed.map(|id| id.position).collect();
    context.change_silently(target, |job, _| job.update_workflow(|workflow| workflow.failed_steps = failed));
}

/// Returns whether any of the marked steps has failed for another reason than the job's cancellation.
pub fn has_own_failure(context: &ApplyContext, job: &Job) -> bool {
    let mut positions = job.workflow().into_iter().flat_map(|workflow| &workflow.failed_steps);
    positions.any(|&position| {
        context.read_step(StepId { job: job.id, position }).cause.reason.as_deref() != Some(fail_reason::CANCELED)
    })
}

/// Makes the outcomes of the marked steps void, so that the next run sends those steps again.
pub fn reopen_failed_steps(context: &mut ApplyContext, job: JobId) {
    if context.live_job(job).is_some_and(|job| job.failure_owner().is_some()) {
        context.change_silently(AuthorizedJob::system(job), |job, _| job.lineage_mut().failure_owner = None);
    }
    if context.live_job(job).is_some_and(|job| job.step_state().is_some()) {
        context.change_silently(AuthorizedJob::system(job), |job, _| begin_retry(job.step_state_mut()));
    }

    let workflow = context.live_job(job).and_then(|job| job.workflow());
    for position in workflow.map_or_default(|workflow| workflow.failed_steps.clone()) {
        let id = StepId { job, position };
        let mut stored = context.read_step(id);
        stored.status = StepStatus::Reopened;
        stored.order = None;
        context.state.changes.put(id.key(), stored);
    }
}

/// Starts a new generation of the history, so that no worker relies on its cached copy.
fn begin_retry(state: &mut StepState) {
    state.generation = state.generation.wrapping_add(1);
    // The replay of a job that has diverged or is undoing still has to reach the steps that had started.
    if state.replay.divergence.is_none() && state.undo.cause.is_none() {
        state.running.clear();
        state.backoffs.clear();
    }
    state.reached = 0;
    state.lost_final_runs = 0;
    state.has_used_final_run = state.final_run.is_some();
}
