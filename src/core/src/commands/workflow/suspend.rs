//! The `suspend` call, which records steps and ends the lease without a failure or a loss.
//!
//! No attempt is stored, so that suspensions do not evict failures from the job's history.

use std::collections::BTreeSet;

use raftq_types::{
    command::CancelHow,
    ids::{ClusterMs, JobId},
    job::{Job, LeaseEnd},
    refusal::Refusal,
    workflow::{Receipt, RunReport, WaitRole, Workflow},
};

use super::{
    backoff, divergence, receipt,
    record::{self, PlannedStep, StepCall},
};
use crate::context::{ApplyContext, authorized_job::AuthorizedJob};

pub fn suspend(context: &mut ApplyContext, target: AuthorizedJob, call: StepCall) -> Result<(), Refusal> {
    if let Some(diverged) = &call.history.diverged {
        divergence::report(context, target, diverged);
        return Ok(());
    }

    // What the worker knows is compared with the history before this call changes it.
    let job = &context.state.live[&target.id()];
    let is_ending = record::is_ending(job);
    let has_missed_changes = has_missed_changes(job, call.report);
    let had_final_run = job.final_run().is_some();
    let outcomes_before = job.workflow().map_or(0, |workflow| workflow.outcomes);

    record::apply_receipt(context, target, call);
    if let Some(receipt) = call.receipt.filter(|_| !has_missed_changes && !call.report.resumes) {
        receipt::reclaim_unreceived(context, target, receipt);
    }

    let planned = record::plan(context, target, call)?;
    if is_ending {
        store_outcomes(context, target, planned, call)?;
    } else {
        record::store(context, target, &planned, call)?;
    }

    let job = &context.state.live[&target.id()];
    let has_news = job.workflow().is_some_and(|workflow| {
        if job.has_outcome_worker() {
            has_missed_changes || workflow.outcomes != outcomes_before
        } else {
            workflow.has_news
        }
    });
    let resumption = if has_news || call.report.resumes {
        Resumption::Now
    } else {
        resumption_of_blocked_run(context, job, call.receipt, had_final_run)
    };

    context.change(target, |job, writer| {
        job.end_lease(LeaseEnd::Suspended, writer.clocks.wall);
        job.update_step_state(|state| state.running.clear());
        match resumption {
            _ if is_ending => job.cancel_or_compensate(writer.clocks.wall),
            Resumption::Now => {}
            Resumption::AfterWait => job.update_workflow(|workflow| workflow.is_suspended = true),
            Resumption::AtLatest(at) => job.resume_at(at),
        }
    });

    // The receipt has shown that the cancellation must be delivered again.
    let is_due_again = |job: &Job| {
        !had_final_run && !is_ending && context.state.rules().final_runs_follow_work && job.final_run().is_some()
    };
    if context.live_job(target.id()).is_some_and(is_due_again) {
        context.prepare_final_run(target.id(), CancelHow::AfterOp);
    }
    Ok(())
}

/// Requeues a suspended job, because a branch of its last run has reached a step after the suspension.
pub fn resume(context: &mut ApplyContext, id: JobId) {
    let is_suspended =
        |job: &Job| job.awaits_steps() || job.step_state().is_some_and(|state| state.resumes_at.is_some());
    if context.live_job(id).is_some_and(is_suspended) && !context.awaits_stopping_children(id) {
        context.change(AuthorizedJob::system(id), |job, _| job.resume());
    }
}

/// Stores the call of a job that is being canceled. Its new waits never start, so they have nothing to undo.
fn store_outcomes(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    planned: Vec<PlannedStep>,
    call: StepCall,
) -> Result<(), Refusal> {
    let (waits, outcomes): (Vec<_>, Vec<_>) = planned.into_iter().partition(|planned| planned.new.action.opens_wait());
    let new_waits: BTreeSet<_> = waits.iter().filter(|wait| wait.old.is_none()).map(|wait| &wait.new.name).collect();

    let mut history = call.history.clone();
    history.undos.retain(|name| !new_waits.contains(name));
    record::store(context, target, &outcomes, StepCall { history: &history, ..call })
}

/// When a suspended job runs again.
#[derive(Clone, Copy)]
enum Resumption {
    Now,
    AfterWait,
    /// After a wait or at this time, whichever comes first.
    AtLatest(ClusterMs),
}

fn resumption_of_blocked_run(
    context: &ApplyContext,
    job: &Job,
    receipt: Option<&Receipt>,
    had_final_run: bool,
) -> Resumption {
    // A final run waits for nothing but compensation steps. One that this call has made due must run at once.
    let backoff_ends = receipt.and_then(|receipt| backoff::first_due(job, receipt));
    let is_compensating = || had_final_run && context.state.waits.has_wait_with_role(job.id, WaitRole::Compensation);
    if job.final_run().is_some() && backoff_ends.is_none() && !is_compensating() {
        return Resumption::Now;
    }

    let requested = receipt.and_then(|receipt| receipt.resume_after_ms).map(|ms| context.now().after(ms));
    match backoff_ends.into_iter().chain(requested).min() {
        Some(at) if at > context.now() => Resumption::AtLatest(at),
        None if context.state.waits.of_job(job.id).next().is_some() => Resumption::AfterWait,
        _ => Resumption::Now,
    }
}

/// Returns whether the history has changed since the version that the worker knows.
fn has_missed_changes(job: &Job, report: &RunReport) -> bool {
    match report.known_change {
        Some(known) => known != job.step_state().map_or(0, |state| state.changes),
        None => job.workflow().is_some_and(Workflow::has_steps),
    }
}
