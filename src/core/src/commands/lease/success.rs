//! Handles a finish call that reports success: stores the op's result and submits the child jobs.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::{BatchItem, CancelHow, FinishReport, StatedOption},
    feature_level::Rules,
    ids::JobId,
    job::{ChildResult, Job, Json, Lease, LeaseEnd, OpResult, OpStatus},
    refusal::{Refusal, StateCause},
    workflow::Receipt,
};

use crate::{
    commands::{
        lease::{release::is_canceling, touch},
        placement::{devices, learn, start_failure},
        submit::children::{self, ChildRejectionPolicy},
        workflow::{divergence, handover, receipt, undo},
    },
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob, writer::JobRowWriter},
    rows::keys,
};

pub struct SuccessReport<'a> {
    pub result: &'a Option<Json>,
    pub jobs: &'a [BatchItem],
    pub on_refusal: ChildRejectionPolicy,
    pub report: &'a FinishReport,
    pub receipt: Option<&'a Receipt>,
    /// Whether `jobs` has the job's continuation instead of its children.
    pub continues: bool,
    /// See [`raftq_types::command::LeaseActionModifier::Inherit`].
    pub stated: Option<&'a BTreeSet<StatedOption>>,
}

pub fn finish_with_success(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    success: &SuccessReport,
) -> Result<(), Refusal> {
    let id = target.id();
    let verdict = judge(&context.state.live[&id], success, context.state.rules());

    // Only a submission can still reject the call, so it comes before any other change.
    let mut children = Vec::new();
    let mut continuation = None;
    match verdict {
        Verdict::Succeeded if success.continues => {
            continuation = Some(handover::submit_continuation(context, id, success.jobs, success.stated)?);
        }
        Verdict::Succeeded => children = submit_children(context, id, success)?,
        Verdict::Undone if context.state.live[&id].pending_undos() > 0 => return Err(StateCause::PendingUndos.into()),
        Verdict::Canceled | Verdict::Interrupted | Verdict::Undone => {}
    }

    divergence::clear(context, target);
    learn::record_usage(context, id, success.report);
    start_failure::record_success(context, id);
    devices::record_success(context, id);
    if continuation.is_some() && context.state.rules().successors_keep_work {
        handover::warn_of_open_children(context, target);
    }
    match verdict {
        Verdict::Succeeded => handover::pass_on_mailbox(context, id, continuation, success.report),
        Verdict::Canceled | Verdict::Undone => handover::pass_on_late_signals(context, id, success.report),
        Verdict::Interrupted => {}
    }

    context.change(target, |job, writer| {
        if matches!(job.current_op().status, OpStatus::Reserved(_)) {
            job.start(writer.clocks.wall);
        }
        touch::add_log(job, writer, &success.report.log, success.report.log_seq);
        if verdict == Verdict::Succeeded {
            store_result(job, writer, OpResult { result: success.result.clone(), jobs: children });
        }

        // Record the attempt after the result. The result is known to fit, whereas outputs can be omitted.
        attempt::record(job, writer, None, success.report);
        let lease = job.end_lease(LeaseEnd::FinishedSuccess, writer.clocks.wall);
        match verdict {
            Verdict::Succeeded => complete_op(job, writer, &lease),
            Verdict::Canceled => job.cancel_rest(writer.clocks.wall),
            Verdict::Interrupted => job.cancel_or_compensate(writer.clocks.wall),
            Verdict::Undone => undo::finish(job, writer),
        }
    });

    // The steps belong to the op, so its open waits end even if another op follows. An interrupted job instead waits
    // until its children have stopped.
    if verdict != Verdict::Interrupted || !context.state.rules().workflows_keep_history {
        context.cancel_waits(id, CancelHow::AfterOp);
    }
    Ok(())
}

/// What a reported success means for a job that may have been canceled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Succeeded,
    Canceled,
    /// A handler with work to undo was told to stop, and may have returned early.
    Interrupted,
    /// The run has only undone the job's steps.
    Undone,
}

fn judge(job: &Job, success: &SuccessReport, rules: &Rules) -> Verdict {
    if !rules.reliable_compensation {
        return if is_canceling(job) || job.is_compensating() { Verdict::Canceled } else { Verdict::Succeeded };
    }

    if job.is_undoing() {
        Verdict::Undone
    } else if is_canceling(job) && job.undoes_on_cancel() {
        Verdict::Interrupted
    } else if is_canceling(job) || receipt::has_received_cancellation(job, success.receipt) {
        Verdict::Canceled
    } else {
        Verdict::Succeeded
    }
}

fn complete_op(job: &mut Job, writer: &mut JobRowWriter, lease: &Lease) {
    // A cancellation that came too late for this op still stops the following ones.
    let is_canceled = lease.cancel_after || job.is_compensating();

    // The next op can need other programs and files.
    job.wait.clear_exclusions();
    if job.shape.failed_on.is_some() {
        Arc::make_mut(&mut job.shape).failed_on = None;
    }
    job.succeed(writer.clocks.wall);
    if job.status().is_final() {
        return;
    }

    // The checkpoint and progress belong to the op that just finished.
    writer.changes.delete(keys::Checkpoint(job.id));
    writer.changes.delete(keys::Progress(job.id));
    if is_canceled {
        job.cancel_rest(writer.clocks.wall);
    }
}

fn submit_children(
    context: &mut ApplyContext,
    id: JobId,
    success: &SuccessReport,
) -> Result<Vec<ChildResult>, Refusal> {
    check_size(context.live_job(id).expect("a job under a lease is live"), success)?;
    children::submit(context, id, success.jobs, success.on_refusal)
}

fn check_size(job: &Job, success: &SuccessReport) -> Result<(), Refusal> {
    let bytes = success.result.as_ref().map_or(0, |json| json.0.len() as u64);
    if attempt::fits_size_limit(job, bytes) {
        return Ok(());
    }
    Err(attempt::too_large())
}

fn store_result(job: &mut Job, writer: &mut JobRowWriter, result: OpResult) {
    let bytes = result.result.as_ref().map_or(0, |json| json.0.len() as u64);
    if bytes == 0 && result.jobs.is_empty() {
        return;
    }
    attempt::add_output_bytes(job, bytes);
    writer.changes.put(keys::Result(job.id, job.current() as u32), result);
}
