//! Holds, and a lease holder's way to give up, which counts as a failure. An operator can hold a job that is not
//! leased, or recall a prefetched job.

use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::FinishReport,
    ids::JobId,
    job::{LeaseEnd, OpStatus, Status, Suspension},
    refusal::Refusal,
};

use crate::{
    commands::{lease::release::is_canceling, recall},
    context::{
        ApplyContext,
        attempt::{self, append_reason},
        authorized_job::AuthorizedJob,
        view::RequestView,
    },
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HoldAction {
    Nothing,
    Recall,
    Suspend,
}

pub fn hold(context: &mut ApplyContext, ids: &[JobId], reason: Option<&str>) -> CommandResponse {
    super::apply_to_each(context, ids, reason, |context, id| hold_one(context, id, reason))
}

/// Returns the job, and what a hold does with it.
pub fn check(view: RequestView, id: JobId) -> Result<(AuthorizedJob, HoldAction), Refusal> {
    let rules = view.state.rules();
    let found = view.find_current(id)?;
    let target = found.authorized();

    if recall::can_recall(rules, found.job()) {
        let is_recalled = found.job().lease().is_some_and(|lease| lease.hold_after);
        return Ok((target, if is_recalled { HoldAction::Nothing } else { HoldAction::Recall }));
    }

    // Without a new hold, an unschedulable job would be requeued when a larger worker appears, and a failed job would
    // be requeued along with all other failed jobs.
    let job = found.require_waiting()?;
    let would_run = job.is_unschedulable() || (job.awaits_retry() && rules.failed_jobs_can_be_held);
    let is_held = job.status() == Status::Suspended && !would_run;
    Ok((target, if is_held { HoldAction::Nothing } else { HoldAction::Suspend }))
}

fn hold_one(context: &mut ApplyContext, id: JobId, reason: Option<&str>) -> Result<JobBrief, Refusal> {
    let (target, action) = check(context.view(), id)?;
    match action {
        HoldAction::Nothing => {}
        HoldAction::Recall => recall::recall(context, target, |lease| &mut lease.hold_after, reason),
        HoldAction::Suspend => suspend(context, target, reason),
    }
    Ok(context.brief(target.id(), action != HoldAction::Nothing))
}

pub(super) fn suspend(context: &mut ApplyContext, target: AuthorizedJob, reason: Option<&str>) {
    let suspension = if context.state.rules().holds { Suspension::OnHold } else { Suspension::Failed };
    let principal = context.principal.clone();
    context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        attempt::suspend(job, writer, suspension);
    });
}

/// Fails a job without a retry, on behalf of its lease holder.
pub fn give_up(context: &mut ApplyContext, target: AuthorizedJob, reason: Option<&str>) {
    let principal = context.principal.clone();
    context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        if !matches!(job.current_op().status, OpStatus::Reserved(_)) {
            attempt::record(job, writer, Some("buried"), &FinishReport::default());
        }
        let canceling = is_canceling(job);
        let lease = job.end_lease(LeaseEnd::GivenUp, writer.clocks.wall);
        let ends_compensation = job.is_compensating() && !writer.rules.reliable_compensation;
        if canceling || lease.cancel_after || ends_compensation {
            job.cancel_or_compensate(writer.clocks.wall);
        } else {
            job.wait.suspend(Suspension::Failed);
        }
    });
}
