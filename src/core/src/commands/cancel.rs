//! The `cancel` command. A waiting job is canceled immediately, and the holder of a running job is signaled to stop
//! (docs/reference/jobs.md, API statuses).

use raftq_types::{
    applied::{CommandResponse, Effect, JobBrief},
    command::CancelHow,
    ids::JobId,
    job::{CancelSignal, Job, LeaseEnd, OpStatus, Status},
    refusal::Refusal,
    workflow::Compensation,
};

use crate::{
    commands::{recall, workflow::orphans},
    context::{ApplyContext, attempt::append_reason, authorized_job::AuthorizedJob},
};

pub fn cancel(context: &mut ApplyContext, ids: &[JobId], how: CancelHow, reason: Option<&str>) -> CommandResponse {
    super::apply_to_each(context, ids, reason, |context, id| cancel_one(context, id, how, reason))
}

pub fn cancel_one(
    context: &mut ApplyContext,
    id: JobId,
    how: CancelHow,
    reason: Option<&str>,
) -> Result<JobBrief, Refusal> {
    // A workflow that has continued lives on as another job, which is the one to cancel.
    let mut found = context.find_authorized(id)?;
    if let Some(continuation) = context.latest_continuation(found.job()) {
        found = context.find_authorized(continuation)?;
    }
    let target = found.authorized();
    let id = target.id();
    let status = found.require_live()?.status();

    let how = match how {
        CancelHow::Force => skip_compensation(context, target),
        _ if stops_at_step_boundary(context, &context.state.live[&id], how) => CancelHow::AfterOp,
        _ => how,
    };
    if is_compensation_due(&context.state.live[&id]) {
        return Ok(context.brief(id, false));
    }

    if how != CancelHow::Waiting || recall::can_recall(context, id) {
        orphans::confirm_cancellation(context, id);
    }

    // The children are canceled only when the job has stopped, so the job must remember how.
    if how == CancelHow::Kill && context.state.live[&id].has_steps() {
        context.change_silently(target, |job, _| job.workflow_mut().kills_children = true);
    }

    let changed = match status {
        Status::Queued | Status::Delayed | Status::Blocked | Status::Buried => {
            cancel_waiting(context, target, reason);
            true
        }
        Status::Reserved => {
            cancel_reserved(context, target, reason);
            true
        }
        Status::Running if how != CancelHow::Kill && recall::can_recall(context, id) => {
            recall::recall(context, target, |lease| &mut lease.cancel_after, reason)
        }
        Status::Running => cancel_running(context, target, how, reason)?,
        Status::Canceling => escalate(context, target, how),
        Status::Success | Status::Error | Status::Canceled => panic!("job {id} is final and not live"),
    };
    Ok(context.brief(id, changed))
}

/// Cancels a job whose work is obsolete. A job that is already stopping keeps its grace period.
pub fn stop(context: &mut ApplyContext, id: JobId, reason: &str) {
    if context.live_job(id).is_some_and(|job| job.status() != Status::Canceling) {
        cancel_one(context, id, CancelHow::Kill, Some(reason)).ok();
    }
}

/// Returns whether a running workflow finishes its current steps first. Its steps give it safe places to stop, so it
/// needs no `kill`, and an interrupted compensation would leave its work half undone.
fn stops_at_step_boundary(context: &ApplyContext, job: &Job, how: CancelHow) -> bool {
    let is_running_workflow = job.status() == Status::Running && job.has_steps();
    context.state.rules().reliable_compensation
        && is_running_workflow
        && (how == CancelHow::Waiting || job.run_facts().is_in_compensation_step)
}

/// Returns how the cancellation continues.
fn skip_compensation(context: &mut ApplyContext, target: AuthorizedJob) -> CancelHow {
    context.change(target, |job, _| job.update_step_state(|state| state.compensation = Compensation::Off));
    CancelHow::Kill
}

/// Returns whether the job has already been canceled, and has yet to complete its compensation.
/// That includes a failed compensation, which only a forced cancel discards.
fn is_compensation_due(job: &Job) -> bool {
    job.is_compensating() || (job.compensation() == Compensation::OnCancel && job.status() == Status::Canceling)
}

fn cancel_waiting(context: &mut ApplyContext, target: AuthorizedJob, reason: Option<&str>) {
    let principal = context.principal.clone();
    let had_failed = context.live_job(target.id()).is_some_and(Job::awaits_retry);
    let queue = context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        match had_failed {
            // The handler has already ended, so no step is left to fail.
            true => job.cancel_rest(writer.clocks.wall),
            false => job.cancel_or_compensate(writer.clocks.wall),
        }
        job.shape.queue.clone()
    });

    // Discarding a failed job does not remove the failure from the totals.
    if had_failed && context.state.rules().canceled_failures_stay_counted {
        context.state.counters.ends.had_failed();
        context.state.totals.reclassify_as_failed(&queue);
    }
}

/// A reserved job has not started, so its lease can end without waiting for the holder.
fn cancel_reserved(context: &mut ApplyContext, target: AuthorizedJob, reason: Option<&str>) {
    let principal = context.principal.clone();
    let lease = context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        let lease = job.end_lease(LeaseEnd::Canceled, writer.clocks.wall);
        job.cancel_or_compensate(writer.clocks.wall);
        lease.id
    });
    context.emit(Effect::LeaseEnded { job: target.id(), lease, expired: false });
}

/// Returns whether the job has changed. It keeps its lease, because only the holder can stop the work.
fn cancel_running(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    how: CancelHow,
    reason: Option<&str>,
) -> Result<bool, Refusal> {
    match how {
        CancelHow::Waiting => Err(Refusal::NotCancelable { status: Status::Running }),
        CancelHow::Kill | CancelHow::Force => {
            request_stop(context, target, CancelSignal::Term, reason);
            Ok(true)
        }
        CancelHow::AfterOp => Ok(cancel_after(context, target, reason)),
    }
}

fn request_stop(context: &mut ApplyContext, target: AuthorizedJob, signal: CancelSignal, reason: Option<&str>) {
    let principal = context.principal.clone();
    let lease = context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        job.request_stop(signal);
        job.lease().expect("a running op has a lease").id
    });
    context.emit(Effect::Stop { job: target.id(), lease, signal });
}

/// Lets the current op finish first. Returns false if that was already requested.
fn cancel_after(context: &mut ApplyContext, target: AuthorizedJob, reason: Option<&str>) -> bool {
    let stop_requested =
        context.live_job(target.id()).and_then(|job| job.lease()).is_some_and(|lease| lease.cancel_after);
    if stop_requested {
        return false;
    }
    let principal = context.principal.clone();
    context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        job.current_op_mut().status.lease_mut().expect("a running op has a lease").cancel_after = true;
    });

    let job = &context.state.live[&target.id()];
    if let Some(lease) = job.lease().filter(|_| job.stops_between_steps()) {
        context.emit(Effect::Recall { job: target.id(), lease: lease.id });
    }
    true
}

/// Handles a job that is already canceling. A second `kill` escalates to KILL, and any other request has no effect.
fn escalate(context: &mut ApplyContext, target: AuthorizedJob, how: CancelHow) -> bool {
    let op_status = &context.live_job(target.id()).expect("a canceling job is live").current_op().status;
    let escalates = how == CancelHow::Kill && matches!(op_status, OpStatus::Canceling(_, CancelSignal::Term));
    if escalates {
        request_stop(context, target, CancelSignal::Kill, None);
    }
    escalates
}
