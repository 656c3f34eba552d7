//! The commands of durable workflows (docs/reference/workflows.md), and their background work.
//!
//! A worker [`record`]s steps and [`suspend`]s its job. A wait ends through a [`signal`], a deadline or its [`children`],
//! and [`ApplyContext::end_wait`] then resumes the job. A retry [`reopen`]s the steps that failed the job, or
//! all steps from a given one ([`retry_from`]). The children of a job that has ended become [`orphans`].
//!
//! Signals stay in the [`mailbox`] until a [`receipt`] confirms them, or until a [`handover`] passes them on.
//!
//! A replay that differs from its history is a [`divergence`]. A canceled or failed job runs its [`undo`]s before it ends.

pub mod backoff;
mod children;
mod cycles;
pub mod divergence;
pub mod handover;
mod inheritance;
pub mod mailbox;
pub mod orphans;
pub mod receipt;
pub mod record;
pub mod reopen;
pub mod restarting_edit;
pub mod retry_from;
mod run_report;
pub mod signal;
pub mod step_signal;
pub mod suspend;
pub mod undo;

use raftq_types::{
    command::panic_record::BackgroundTask,
    ids::JobId,
    job::Job,
    workflow::{StepStatus, StepType},
};

use crate::{
    context::{ApplyContext, view::RequestView},
    rows::workflow::{StepId, step_name_key},
};

/// Ends at most `chunk` waits whose deadline has passed, and returns their number.
pub fn expire_waits(context: &mut ApplyContext, chunk: usize) -> usize {
    let mut ended = 0;
    while ended < chunk
        && context.has_budget()
        && let Some(id) = next_due(context)
    {
        context.run_background_task(BackgroundTask::Job(id.job), |context| expire_wait(context, id));
        ended += 1;
    }
    ended
}

fn expire_wait(context: &mut ApplyContext, id: StepId) {
    // A signal that was held back has arrived in time.
    let held = mailbox::wake::release_signals(context, id.job);
    if !held.is_empty() {
        mailbox::deliver(context, id.job, held);
    }

    if let Some(wait) = context.state.waits.get(id) {
        context.end_wait(id, expired_status(wait.step_type), None);
    }
}

fn expired_status(step_type: StepType) -> StepStatus {
    if step_type == StepType::Sleep { StepStatus::Success } else { StepStatus::Timeout }
}

fn next_due(context: &ApplyContext) -> Option<StepId> {
    let mut due = context.state.waits.deadlines().take_while(|(at, _)| *at <= context.now()).map(|(_, id)| id);
    due.find(|id| !context.state.faults.is_job_suspended(id.job))
}

/// Finds a step of a live job's current op.
fn find_step(context: &ApplyContext, job: JobId, name: &str) -> Option<StepId> {
    find_step_of(context.view(), context.live_job(job)?, name)
}

fn find_step_of(view: RequestView, job: &Job, name: &str) -> Option<StepId> {
    if !job.has_steps() {
        return None;
    }
    let position = view.read(step_name_key(job.id, job.current() as u32, name))?;
    Some(StepId { job: job.id, position: position as u32 })
}
