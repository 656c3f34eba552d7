//! Tracks the undos of a job's steps.
//!
//! A worker declares a step's undo before the step starts, which makes the undo *pending*. After a cancellation or a
//! step's error, the job is *undoing*: its runs only execute undos, and record each as a step named `undo(NAME)`. Once no
//! undo is pending, the job ends.
//!
//! ```text
//!   cancel, or a step's error ──► children stop ──► undo runs ──► canceled, or failed with that error
//! ```

use std::sync::Arc;

use raftq_types::{
    command::FailureDetails,
    ids::JobId,
    job::{Job, Status},
    workflow::{Compensation, FinalRun, Step, StepAction, StepStatus, StepUndo, UndoCause, undone_name},
};

use super::{find_step, record::PlannedStep};
use crate::{
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob, view::RequestView, writer::JobRowWriter},
    rows::workflow::{StepId, step_name_key},
};

/// Marks the undos of these steps as pending. If a step is not stored yet, this stores it with the status `Started`.
pub fn declare(context: &mut ApplyContext, target: AuthorizedJob, names: &[Arc<str>]) {
    for name in names {
        let stored = find_step(context, target.id(), name).map(|id| (id, context.read_step(id)));
        if stored.as_ref().is_some_and(|(_, step)| matches!(step.undo, StepUndo::Pending | StepUndo::Done)) {
            continue;
        }

        context.change(target, |job, writer| {
            let (id, step) = match stored {
                // The step has no outcome and is about to start again, so later replays must call it.
                Some((id, step)) if step.status.is_void() => {
                    (id, Step { required_in: Some(job.acceptances()), ..*step })
                }
                Some((id, step)) => (id, *step),
                None => add_started_step(job, writer, name),
            };
            job.step_state_mut().undo.pending += 1;
            writer.put_step(job, id, Box::new(Step { undo: StepUndo::Pending, ..step }));
        });
    }
}

fn add_started_step(job: &mut Job, writer: &mut JobRowWriter, name: &Arc<str>) -> (StepId, Step) {
    let op = job.current() as u32;
    let id = StepId { job: job.id, position: job.workflow_mut().steps };
    job.workflow_mut().steps += 1;
    writer.changes.put(step_name_key(job.id, op, name), id.position.into());

    let step = Step {
        op,
        name: name.clone(),
        status: StepStatus::Started,
        started_at: writer.clocks.wall,
        required_in: Some(job.acceptances()),
        ..Step::default()
    };
    (id, step)
}

/// If `planned` is a successful `undo(NAME)`, returns the step `NAME`, provided that its undo is pending.
fn undone_step(context: &ApplyContext, planned: &PlannedStep) -> Option<(StepId, Box<Step>)> {
    let has_succeeded = matches!(planned.new.action, StepAction::Run { outcome: Ok(_), .. });
    let name =
        undone_name(&planned.new.name).filter(|_| has_succeeded && context.state.rules().workflows_keep_history)?;

    let id = find_step(context, planned.id.job, name)?;
    Some((id, context.read_step(id))).filter(|(_, step)| step.undo == StepUndo::Pending)
}

/// For each `undo(NAME)` among these steps, marks the undo of the step `NAME` as done.
pub(super) fn complete(context: &mut ApplyContext, target: AuthorizedJob, planned: &[PlannedStep]) {
    for planned in planned {
        let Some((id, step)) = undone_step(context, planned) else { continue };
        context.change(target, |job, writer| {
            let undo = &mut job.step_state_mut().undo;
            undo.pending -= 1;
            undo.rows += u32::from(planned.old.is_none());
            if undo.first_undone.as_ref().is_none_or(|(first, _)| id.position < *first) {
                undo.first_undone = Some((id.position, step.name.clone()));
            }

            job.reset_failure_counts();
            writer.put_step(job, id, Box::new(Step { undo: StepUndo::Done, ..*step }));
        });
    }
}

/// Returns whether this failure makes the job run its undos. Only a step's error does, and not a bug in the handler.
///
/// A job that uses `compensate_on_cancel` cleans up in its own steps once it has been canceled. From then on, it runs
/// undos only if it has declared some.
pub fn follows_failure(job: &Job, failure: &FailureDetails) -> bool {
    failure.step_failed && !job.is_undoing() && (job.pending_undos() > 0 || job.undoes_on_cancel())
}

/// Makes a job run its undos after this failure. The job stores the error, and fails with it afterward.
pub fn begin_after_failure(job: &mut Job, failure: &FailureDetails) {
    // The job was canceled before it failed, so it ends as canceled.
    if job.is_compensating() {
        return job.begin_undo(UndoCause::Canceled);
    }

    let report = failure.report;
    let error =
        FinalRun { reason: failure.reason.into(), error: report.error.clone(), summary: report.summary.clone() };
    let failed_steps = job.workflow().map_or_default(|workflow| workflow.failed_steps.clone());
    job.begin_undo(UndoCause::Failed { error, failed_steps });
}

/// Ends a job whose undos have all run.
pub fn finish(job: &mut Job, writer: &mut JobRowWriter) {
    let state = job.step_state_mut();
    state.compensation = Compensation::Off;

    let Some(UndoCause::Failed { error, failed_steps }) = state.undo.cause.take().map(|cause| *cause) else {
        return job.cancel_rest(writer.clocks.wall);
    };
    // `give_up` takes the job's error from `final_run`.
    state.final_run = Some(error);
    job.workflow_mut().failed_steps = failed_steps;
    attempt::give_up(job, writer);
}

/// Returns whether a child has run its undos. A retry of its parent must then submit a new child.
pub fn has_undone(context: &ApplyContext, child: JobId) -> bool {
    context.state.rules().workflows_keep_history
        && context.find_unchecked(child).is_some_and(|found| found.job().undone_step().is_some())
}

/// Returns the workflow that has begun its undos without the work of this failed or canceled job. A retry of the job
/// could ship an order that was refunded.
pub fn undone_ancestor(view: RequestView, job: &Job) -> Option<JobId> {
    if !view.state.rules().workflows_keep_history {
        return None;
    }

    let mut id = abandoning_parent(view, job)?;
    loop {
        let found = view.find_unchecked(id)?;
        let parent = found.job();
        if parent.first_undone().is_some() || (parent.is_undoing() && parent.pending_undos() > 0) {
            return Some(id);
        }
        id = abandoning_parent(view, parent)?;
    }
}

/// Returns the parent of a canceled job, or the parent that has received the job's failure. It has a lower ID.
fn abandoning_parent(view: RequestView, job: &Job) -> Option<JobId> {
    // A retry of this job only continues its own undos.
    if job.is_winding_down() {
        return None;
    }
    // The parent of a continuation is its predecessor.
    let parent = match job.status() {
        Status::Canceled => view.spec(job.first_of_chain())?.parent,
        _ => job.failure_owner(),
    };
    parent.filter(|parent| *parent < job.id)
}
