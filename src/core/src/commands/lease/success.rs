//! Handles a finish call that reports success: stores the op's result and submits the child jobs.

use std::sync::Arc;

use raftq_types::{
    command::{BatchItem, FinishReport},
    ids::JobId,
    job::{ChildResult, Job, Json, LeaseEnd, OpResult, OpStatus},
    refusal::Refusal,
};

use crate::{
    commands::{
        lease::{release::is_canceling, touch},
        placement::{devices, learn, start_failure},
        submit::children::{self, ChildRejectionPolicy},
    },
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob, writer::JobRowWriter},
    rows::{Row, RowKey},
};

pub struct SuccessReport<'a> {
    pub result: &'a Option<Json>,
    pub jobs: &'a [BatchItem],
    pub on_refusal: ChildRejectionPolicy,
    pub report: &'a FinishReport,
}

pub fn finish_with_success(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    done: &SuccessReport,
) -> Result<(), Refusal> {
    let id = target.id();
    let job = context.live_job(id).expect("a job under a lease is live");
    let canceling = is_canceling(job) || job.is_compensating();
    let jobs = if canceling { Vec::new() } else { submit_children(context, id, done)? };
    learn::record_usage(context, id, done.report);
    start_failure::record_success(context, id);
    devices::record_success(context, id);
    context.change(target, |job, writer| {
        if matches!(job.current_op().status, OpStatus::Reserved(_)) {
            job.start(writer.clocks.wall);
        }
        touch::add_log(job, writer, &done.report.log, done.report.log_seq);
        if !canceling {
            store_result(job, writer, OpResult { result: done.result.clone(), jobs });
        }
        // Record the attempt after the result. The result is known to fit, whereas outputs can be omitted.
        attempt::record(job, writer, None, done.report);
        let lease = job.end_lease(LeaseEnd::FinishedSuccess, writer.clocks.wall);
        if !canceling {
            // The next op can need other programs and files.
            job.wait.clear_exclusions();
            if job.shape.failed_on.is_some() {
                Arc::make_mut(&mut job.shape).failed_on = None;
            }
            job.succeed(writer.clocks.wall);
        }
        let rest = !job.status().is_final();
        if rest && !canceling {
            // The checkpoint and progress belong to the op that just finished.
            writer.changes.delete(RowKey::Checkpoint(id));
            writer.changes.delete(RowKey::Progress(id));
        }
        if rest && (canceling || lease.cancel_after) {
            job.cancel_rest(writer.clocks.wall);
        }
    });
    // The steps belong to the op, so its open waits end even if another op follows.
    context.cancel_waits(id, false);
    Ok(())
}

fn submit_children(context: &mut ApplyContext, id: JobId, done: &SuccessReport) -> Result<Vec<ChildResult>, Refusal> {
    check_size(context.live_job(id).expect("a job under a lease is live"), done)?;
    children::submit(context, id, done.jobs, done.on_refusal)
}

fn check_size(job: &Job, done: &SuccessReport) -> Result<(), Refusal> {
    let bytes = done.result.as_ref().map_or(0, |json| json.0.len() as u64);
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
    writer.changes.put(RowKey::Result(job.id, job.current() as u32), Row::Result(result));
}
