//! The `bury` command, which puts a job on hold until it is kicked. The lease holder can bury a job, which is treated
//! as a failure. An operator can bury a job that is not leased, or recall a prefetched job.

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
    },
};

pub fn bury(context: &mut ApplyContext, ids: &[JobId], reason: Option<&str>) -> CommandResponse {
    super::apply_to_each(context, ids, reason, |context, id| bury_one(context, id, reason))
}

fn bury_one(context: &mut ApplyContext, id: JobId, reason: Option<&str>) -> Result<JobBrief, Refusal> {
    let found = context.find_authorized(id)?;
    let target = found.authorized();
    if recall::can_recall(context, id) {
        let changed = recall::recall(context, target, |lease| &mut lease.hold_after, reason);
        return Ok(context.brief(id, changed));
    }
    let job = found.require_waiting()?;
    // Without a new hold, an unschedulable job would be requeued when a larger worker appears, and a failed job would
    // be kicked along with all other failed jobs.
    let would_run = job.is_unschedulable() || (job.awaits_retry() && context.state.rules().failed_jobs_can_be_held);
    if job.status() == Status::Buried && !would_run {
        return Ok(context.brief(id, false));
    }
    let suspension = if context.state.rules().holds { Suspension::OnHold } else { Suspension::Failed };
    let principal = context.principal.clone();
    context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        attempt::suspend(job, writer, suspension);
    });
    Ok(context.brief(id, true))
}

/// Buries a job on behalf of its lease holder.
pub fn bury_leased(context: &mut ApplyContext, target: AuthorizedJob, reason: Option<&str>) {
    let principal = context.principal.clone();
    context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        if !matches!(job.current_op().status, OpStatus::Reserved(_)) {
            attempt::record(job, writer, Some("buried"), &FinishReport::default());
        }
        let canceling = is_canceling(job);
        let lease = job.end_lease(LeaseEnd::Buried, writer.clocks.wall);
        let ends_compensation = job.is_compensating() && !writer.rules.reliable_compensation;
        if canceling || lease.cancel_after || ends_compensation {
            job.cancel_or_compensate(writer.clocks.wall);
        } else {
            job.wait.suspend(Suspension::Failed);
        }
    });
}
