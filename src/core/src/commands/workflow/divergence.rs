//! Handles a replay that has not repeated its history, and the `accept` command, which lets such a job continue.
//!
//! A divergence changes nothing in the history and uses no retry, so the job recovers as soon as a worker with matching
//! code claims it.

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    ids::JobId,
    job::{LeaseEnd, Suspension},
    refusal::{Refusal, StateCause},
    workflow::{Divergence, StepType},
};

use super::{mailbox, record};
use crate::{
    commands::apply_to_each,
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob, view::RequestView},
};

const BACKOFF_BASE_MS: u64 = 1_000;
const BACKOFF_CAP_MS: u64 = 60_000;

/// Ends the lease of a run that has diverged. What else the run reports is ignored, because other code has produced it.
pub fn report(context: &mut ApplyContext, target: AuthorizedJob, divergence: &Divergence) {
    let job = &context.state.live[&target.id()];
    let is_ending = record::is_ending(job);
    let is_accepted = job.step_state().is_some_and(|state| state.replay.accepts_run);

    context.change(target, |job, writer| {
        job.end_lease(LeaseEnd::Suspended, writer.clocks.wall);
        if is_ending {
            return job.cancel_or_compensate(writer.clocks.wall);
        }

        let replay = &mut job.step_state_mut().replay;
        let delay_ms = BACKOFF_BASE_MS.saturating_mul(2u64.saturating_pow(replay.diverged_runs)).min(BACKOFF_CAP_MS);
        replay.diverged_runs = replay.diverged_runs.saturating_add(1);
        replay.divergence = Some(Box::new(divergence.clone()));
        attempt::delay(job, writer.clocks.cluster, delay_ms);
    });

    if is_accepted && !is_ending {
        accept_now(context, target);
    }
}

/// Notes that the current run has repeated the history, or has ended for another reason.
pub fn clear(context: &mut ApplyContext, target: AuthorizedJob) {
    if context.state.live[&target.id()].divergence().is_some() {
        context.change(target, |job, _| job.step_state_mut().replay.clear_divergence());
    }
}

pub fn accept_code(context: &mut ApplyContext, ids: &[JobId]) -> CommandResponse {
    apply_to_each(context, ids, None, accept_one)
}

pub fn check_acceptance(view: RequestView, id: JobId) -> Result<AuthorizedJob, Refusal> {
    let found = view.find_current(id)?;
    let target = found.authorized();
    found.job().divergence().map(|_| target).ok_or_else(|| StateCause::NotDiverged.into())
}

fn accept_one(context: &mut ApplyContext, id: JobId) -> Result<JobBrief, Refusal> {
    let target = check_acceptance(context.view(), id)?;
    if context.state.live[&target.id()].lease().is_some() {
        // The history cannot change under a run, which may also have the old code and succeed.
        context.change(target, |job, _| job.step_state_mut().replay.accepts_run = true);
    } else {
        accept_now(context, target);
    }
    Ok(context.brief(target.id(), true))
}

fn accept_now(context: &mut ApplyContext, target: AuthorizedJob) {
    // A wait that the new code does not call would take the signals of those that it does.
    let open = context.state.waits.of_job(target.id()).filter(|(_, wait)| wait.step_type != StepType::Children);
    let open: Vec<_> = open.map(|(id, _)| id).collect();
    mailbox::withdraw(context, &open);

    context.change(target, |job, _| {
        let is_undoing = job.is_undoing();
        let state = job.step_state_mut();
        state.generation = state.generation.wrapping_add(1);
        state.reached = 0;
        state.replay.acceptances += 1;
        state.replay.clear_divergence();
        // An undo run still learns from these which steps had started.
        if !is_undoing {
            state.running.clear();
            state.backoffs.clear();
        }

        job.wait.suspension.take_if(|suspension| *suspension == Suspension::Failed);
        job.wait.set_not_before(None);
    });
}
