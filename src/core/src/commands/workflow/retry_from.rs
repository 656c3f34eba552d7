//! Retries a workflow from one of its steps, which runs again together with all steps that were recorded after it.
//!
//! The steps are discarded from the last to the first, so the remaining history is always one that the job once had. If
//! the entry's budget runs out, the job is on hold until the request continues in a later entry.

use std::{ops::Range, sync::Arc};

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::CancelHow,
    ids::JobId,
    job::{Job, Status, Suspension},
    limits,
    refusal::{Refusal, StateCause},
    remainder::POSTPONED,
    workflow::{Step, StepCause, StepStatus, StepType, StepUndo},
};

use super::{find_step_of, mailbox};
use crate::{
    commands::requeue::{self, RequeueAction},
    context::{ApplyContext, authorized_job::AuthorizedJob, brief, view::RequestView},
    rows::workflow::StepId,
};

pub fn retry_from(context: &mut ApplyContext, id: JobId, step: &str) -> CommandResponse {
    CommandResponse::Jobs(vec![retry_job(context, id, step)])
}

/// Returns the job, the requeue that lets it run, and the positions of the steps to discard.
pub fn check(view: RequestView, id: JobId, step: &str) -> Result<(AuthorizedJob, RequeueAction, Range<u32>), Refusal> {
    limits::check_name("from_step", step)?;
    let found = view.find_current(id)?;
    let job = found.job();

    let is_stopped = matches!(job.status(), Status::Suspended | Status::Delayed | Status::Error | Status::Canceled);
    let has_diverged = job.divergence().is_some() && job.lease().is_none();
    if !(is_stopped || has_diverged) || job.is_winding_down() {
        return Ok((found.authorized(), RequeueAction::Nothing(brief(job, false)), 0..0));
    }

    let first = find_step_of(view, job, step).ok_or_else(|| StateCause::NoStep { name: step.into() })?.position;
    let end = job.workflow().map_or(0, |workflow| workflow.steps);
    if let Some((_, name)) = job.first_undone().filter(|(undone, _)| *undone < first) {
        return Err(StateCause::StepUndone { name: (&**name).into() }.into());
    }
    if let Some(name) = last_pending_undo(view, job, first..end) {
        let message = format!(
            "step '{name}' has a pending undo, which would cover only the step's next execution; cancel the job to \
             run its undos, or add --force to skip them, and then retry it"
        );
        return Err(Refusal::invalid("from_step", message));
    }
    let (target, action) = requeue::check_restart(view, job.id)?;
    Ok((target, action, first..end))
}

fn last_pending_undo(view: RequestView, job: &Job, positions: Range<u32>) -> Option<Arc<str>> {
    if job.pending_undos() == 0 {
        return None;
    }
    let mut steps = positions.rev().filter_map(|position| view.read(StepId { job: job.id, position }.key()));
    steps.find(|step| step.undo == StepUndo::Pending).map(|step| step.name)
}

fn retry_job(context: &mut ApplyContext, id: JobId, step: &str) -> Result<JobBrief, Refusal> {
    let (target, action, positions) = check(context.view(), id, step)?;
    let id = target.id();
    let requeued = requeue::carry_out(context, target, action)?;
    if !requeued.changed || requeued.status.is_final() {
        return Ok(requeued);
    }

    // Signals that no handler has received must not be discarded with their waits.
    let mut unread = mailbox::unread_waits(context, id);
    unread.retain(|wait| wait.position >= positions.start);
    let returned_signals = mailbox::withdraw(context, &unread);

    let (freed_bytes, is_complete) = discard_steps(context, id, positions.clone());
    mailbox::deliver(context, id, returned_signals);
    resume(context, target, freed_bytes);
    if !is_complete {
        context.change(target, |job, _| job.wait.suspend(Suspension::OnHold));
        return Err(POSTPONED);
    }

    if context.state.live[&id].needs_undo_worker() {
        context.change(target, |job, _| {
            let state = job.step_state_mut();
            state.undo.first_undone = None;
            state.replay.first_change.take_if(|position| positions.contains(position));
        });
    }
    Ok(context.brief(id, true))
}

/// Returns the size of the discarded outcomes, and whether the budget sufficed for all steps.
fn discard_steps(context: &mut ApplyContext, job: JobId, positions: Range<u32>) -> (u64, bool) {
    let mut freed_bytes = 0;
    let mut has_progressed = false;
    for position in positions.rev() {
        if has_progressed && !context.has_budget() {
            return (freed_bytes, false);
        }

        let id = StepId { job, position };
        let step = context.read_step(id);
        if step.is_discarded && step.status.is_void() {
            continue;
        }
        if step.status == StepStatus::Waiting {
            context.close_wait(id, CancelHow::AfterOp);
        }

        // A signal's value stays counted with the signal.
        freed_bytes += if step.step_type == StepType::Signal { 0 } else { step.outcome_bytes() };
        let discarded = Step {
            status: StepStatus::Reopened,
            order: None,
            result: None,
            arrival: None,
            error: None,
            cause: StepCause::default(),
            is_discarded: true,
            // An undo that a forced cancellation has skipped is due again once its step runs.
            undo: if step.undo == StepUndo::Done { StepUndo::Absent } else { step.undo },
            ..*step
        };
        context.state.changes.put(id.key(), Box::new(discarded));
        has_progressed = true;
    }
    (freed_bytes, true)
}

fn resume(context: &mut ApplyContext, target: AuthorizedJob, freed_bytes: u64) {
    context.change(target, |job, _| {
        let workflow = job.workflow_mut();
        workflow.bytes = workflow.bytes.saturating_sub(freed_bytes);
        workflow.is_suspended = false;
        job.update_step_state(|state| {
            state.final_run = None;
            state.has_used_final_run = false;
            state.is_undoing = false;
            state.running.clear();
            state.backoffs.clear();
            state.replay.clear_divergence();
        });
        if let Some(stream) = &mut job.extras_mut().stream {
            stream.repeats_steps = true;
        }
    });
}
