//! The commands of durable workflows (docs/reference/workflows.md), and their background work.
//!
//! A worker [`record`]s steps and suspends its job. A wait ends through a [`signal`], a deadline or its [`children`],
//! and [`ApplyContext::end_wait`] then resumes the job. A retry [`reopen`]s the steps that failed the job.

mod children;
mod cycles;
pub mod record;
pub mod reopen;
pub mod signal;

use raftq_types::{
    command::panic_record::BackgroundTask,
    ids::JobId,
    workflow::{StepStatus, StepType},
};

use crate::{
    commands::cancel,
    rows::{
        Row,
        workflow::{StepId, step_name_key},
    },
    step::{ApplyContext, wake},
};

/// The reason in the history of an orphan. The state hash covers this text.
const PARENT_ENDED: &str = "its parent job has ended";

/// Ends at most `chunk` waits whose deadline has passed, and returns their number.
pub fn expire_waits(step: &mut ApplyContext, chunk: usize) -> usize {
    let mut ended = 0;
    while ended < chunk
        && let Some(id) = next_due(step)
    {
        let is_sleep = step.state.waits.get(id).is_some_and(|wait| wait.step_type == StepType::Sleep);
        let status = if is_sleep { StepStatus::Success } else { StepStatus::Timeout };
        step.run_background_task(BackgroundTask::Job(id.job), |step| step.end_wait(id, status, None));
        ended += 1;
    }
    ended
}

fn next_due(step: &ApplyContext) -> Option<StepId> {
    let mut due = step.state.waits.deadlines().take_while(|(at, _)| *at <= step.now()).map(|(_, id)| id);
    due.find(|id| !step.state.faults.is_job_suspended(id.job))
}

/// Cancels the children of jobs that have ended, and their children in turn, up to the entry's remaining budget.
pub fn cancel_orphans(step: &mut ApplyContext) {
    // The parent's end decides this, regardless of the request during which the work happens.
    let rights = step.rights.take();
    while step.wakes_left > 0
        && let Some((id, how)) = step.state.waits.first_orphan()
    {
        step.wakes_left -= 1;
        step.state.waits.remove_orphan(&mut step.state.changes, id);
        step.run_unit(|step| cancel::cancel_one(step, id, how, Some(PARENT_ENDED)).ok());
        wake::dependents(step);
    }
    step.rights = rights;
}

/// Finds a step of a live job's current op.
fn find_step(step: &ApplyContext, job: JobId, name: &str) -> Option<StepId> {
    let live = step.live_job(job).filter(|job| job.has_steps())?;
    match step.read(&step_name_key(job, live.current() as u32, name))? {
        Row::Count(position) => Some(StepId { job, position: position as u32 }),
        _ => None,
    }
}
