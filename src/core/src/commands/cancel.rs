//! The `cancel` command. A waiting job is canceled immediately, and the holder of a running job is signaled to stop
//! (docs/concepts.md, States).

use raftq_types::{
    applied::{CommandResponse, Effect, JobBrief},
    command::CancelHow,
    feature_level::Rules,
    ids::JobId,
    job::{CancelSignal, Job, LeaseEnd, OpStatus, Status},
    refusal::Refusal,
    workflow::Compensation,
};

use crate::{
    commands::{recall, workflow::orphans},
    context::{ApplyContext, attempt::append_reason, authorized_job::AuthorizedJob, view::RequestView},
};

/// What a cancel does with one job.
pub struct Cancellation {
    pub target: AuthorizedJob,
    pub action: CancelAction,
    /// The way of stopping that applies to this job, which can be gentler than the requested one.
    how: CancelHow,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CancelAction {
    /// The job is already undoing its steps.
    AwaitCompensation,
    /// The holder has already been asked to stop.
    AwaitHolder,
    EndWaiting,
    EndReserved,
    Recall,
    StopAfterOp,
    Terminate,
    /// A second `kill` ends the grace period.
    Escalate,
}

impl CancelAction {
    pub fn changes_job(self) -> bool {
        !matches!(self, Self::AwaitCompensation | Self::AwaitHolder)
    }
}

pub fn cancel(context: &mut ApplyContext, ids: &[JobId], how: CancelHow, reason: Option<&str>) -> CommandResponse {
    super::apply_to_each(context, ids, reason, |context, id| cancel_one(context, id, how, reason))
}

pub fn check(view: RequestView, id: JobId, requested: CancelHow) -> Result<Cancellation, Refusal> {
    let rules = view.state.rules();
    let found = if rules.ids_name_current_jobs { view.find_current(id) } else { view.find_latest_continuation(id) }?;
    let target = found.authorized();
    let job = found.require_live()?;

    let how = match requested {
        CancelHow::Force => CancelHow::Kill,
        _ if stops_at_step_boundary(rules, job, requested) => CancelHow::AfterOp,
        _ => requested,
    };
    let action = if requested != CancelHow::Force && is_compensation_due(job) {
        CancelAction::AwaitCompensation
    } else {
        choose_action(rules, job, how)?
    };
    Ok(Cancellation { target, action, how })
}

pub fn cancel_one(
    context: &mut ApplyContext,
    id: JobId,
    requested: CancelHow,
    reason: Option<&str>,
) -> Result<JobBrief, Refusal> {
    let Cancellation { target, action, how } = check(context.view(), id, requested)?;
    let id = target.id();
    if action == CancelAction::AwaitCompensation {
        return Ok(context.brief(id, false));
    }

    if requested == CancelHow::Force {
        context.change(target, |job, _| job.skip_undos());
        context.expose_compensations(id);
    }
    if how != CancelHow::Waiting || recall::can_recall(context.state.rules(), &context.state.live[&id]) {
        orphans::confirm_cancellation(context, id);
    }

    // The children are canceled only when the job has stopped, so the job must remember how.
    if how == CancelHow::Kill && context.state.live[&id].has_steps() {
        context.change_silently(target, |job, _| job.workflow_mut().kills_children = true);
    }

    match action {
        CancelAction::AwaitCompensation | CancelAction::AwaitHolder => {}
        CancelAction::EndWaiting => cancel_waiting(context, target, reason),
        CancelAction::EndReserved => cancel_reserved(context, target, reason),
        CancelAction::Recall => recall::recall(context, target, |lease| &mut lease.cancel_after, reason),
        CancelAction::StopAfterOp => cancel_after(context, target, reason),
        CancelAction::Terminate => request_stop(context, target, CancelSignal::Term, reason),
        CancelAction::Escalate => request_stop(context, target, CancelSignal::Kill, None),
    }
    Ok(context.brief(id, action.changes_job()))
}

/// Cancels a job whose work is obsolete. A job that is already stopping keeps its grace period.
pub fn stop(context: &mut ApplyContext, id: JobId, reason: &str) {
    if context.live_job(id).is_some_and(|job| job.status() != Status::Canceling) {
        cancel_one(context, id, CancelHow::Kill, Some(reason)).ok();
    }
}

/// Returns whether a running workflow finishes its current steps first. Its steps give it safe places to stop, so it
/// needs no `kill`, and an interrupted compensation would leave its work half undone.
fn stops_at_step_boundary(rules: &Rules, job: &Job, how: CancelHow) -> bool {
    // A continuation is a part of a workflow even before its first step.
    let is_workflow = job.has_steps() || (rules.ids_name_current_jobs && job.chain().is_some());

    rules.reliable_compensation
        && is_workflow
        && job.status() == Status::Running
        && (how == CancelHow::Waiting || job.run_facts().is_in_compensation_step)
}

/// A running job keeps its lease, because only the holder can stop the work.
fn choose_action(rules: &Rules, job: &Job, how: CancelHow) -> Result<CancelAction, Refusal> {
    let is_kill = how == CancelHow::Kill;
    let can_recall = recall::can_recall(rules, job);

    Ok(match &job.current_op().status {
        OpStatus::Reserved(_) => CancelAction::EndReserved,
        OpStatus::Running(_) if is_kill => CancelAction::Terminate,
        OpStatus::Running(_) if how == CancelHow::Waiting && !can_recall => {
            return Err(Refusal::NotCancelable { status: Status::Running });
        }
        OpStatus::Running(lease) if lease.cancel_after => CancelAction::AwaitHolder,
        OpStatus::Running(_) if can_recall => CancelAction::Recall,
        OpStatus::Running(_) => CancelAction::StopAfterOp,
        OpStatus::Canceling(_, CancelSignal::Term) if is_kill => CancelAction::Escalate,
        OpStatus::Canceling(..) => CancelAction::AwaitHolder,
        OpStatus::Queued | OpStatus::Success | OpStatus::Error | OpStatus::Canceled => CancelAction::EndWaiting,
    })
}

/// Returns whether the job is already undoing its steps or compensating. That includes a failed undo, which only a
/// forced cancel discards.
fn is_compensation_due(job: &Job) -> bool {
    job.is_winding_down() || (job.compensation() == Compensation::OnCancel && job.status() == Status::Canceling)
}

fn cancel_waiting(context: &mut ApplyContext, target: AuthorizedJob, reason: Option<&str>) {
    let principal = context.principal.clone();
    let job = &context.state.live[&target.id()];
    let discards_failure =
        job.awaits_retry() && !(context.state.rules().workflows_keep_history && job.undoes_on_cancel());
    let queue = context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        if discards_failure {
            // The handler has already ended, and has nothing to undo.
            job.cancel_rest(writer.clocks.wall);
        } else {
            job.cancel_or_compensate(writer.clocks.wall);
        }
        job.shape.queue.clone()
    });

    // Discarding a failed job does not remove the failure from the totals.
    if discards_failure && context.state.rules().canceled_failures_stay_counted {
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

fn request_stop(context: &mut ApplyContext, target: AuthorizedJob, signal: CancelSignal, reason: Option<&str>) {
    let principal = context.principal.clone();
    let lease = context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        job.request_stop(signal);
        job.lease().expect("a running op has a lease").id
    });
    context.emit(Effect::Stop { job: target.id(), lease, signal });
}

/// Lets the current op finish first.
fn cancel_after(context: &mut ApplyContext, target: AuthorizedJob, reason: Option<&str>) {
    let principal = context.principal.clone();
    context.change(target, |job, writer| {
        reason.inspect(|text| append_reason(job, writer, &principal, text));
        job.current_op_mut().status.lease_mut().expect("a running op has a lease").cancel_after = true;
    });

    let job = &context.state.live[&target.id()];
    if let Some(lease) = job.lease().filter(|_| job.stops_between_steps()) {
        context.emit(Effect::Recall { job: target.id(), lease: lease.id });
    }
}
