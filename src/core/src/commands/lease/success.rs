//! Handles a finish call that reports success: stores the op's result and submits the child jobs.

use raftq_types::{
    command::{Member, Report},
    ids::JobId,
    job::{Generated, Job, Json, LeaseEnd, OpResult, OpStatus},
    refusal::Refusal,
};

use crate::{
    commands::{
        lease::{release::is_canceling, touch},
        placement::{learn, start_failure},
        submit::children::{self, OnRefusal},
    },
    rows::{Row, RowKey},
    step::{Step, attempt, authorized_job::Named, writer::Writer},
};

pub struct Success<'a> {
    pub result: &'a Option<Json>,
    pub jobs: &'a [Member],
    pub on_refusal: OnRefusal,
    pub report: &'a Report,
}

pub fn success(step: &mut Step, named: Named, done: &Success) -> Result<(), Refusal> {
    let id = named.id();
    let job = step.live(id).expect("a job under a lease is live");
    let canceling = is_canceling(job);
    let jobs = if canceling { Vec::new() } else { take_along(step, id, done)? };
    learn::learn(step, id, done.report);
    start_failure::note_success(step, id);
    step.change(named, |job, writer| {
        if matches!(job.current_op().status, OpStatus::Reserved(_)) {
            job.start(writer.clocks.wall);
        }
        touch::add_log(job, writer, &done.report.log, done.report.log_seq);
        if !canceling {
            keep_result(job, writer, OpResult { result: done.result.clone(), jobs });
        }
        // Record the attempt after the result. The result is known to fit, whereas outputs can be omitted.
        attempt::record(job, writer, None, done.report);
        let lease = job.end_lease(LeaseEnd::FinishedSuccess, writer.clocks.wall);
        if !canceling {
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
    Ok(())
}

fn take_along(step: &mut Step, id: JobId, done: &Success) -> Result<Vec<Generated>, Refusal> {
    check_size(step.live(id).expect("a job under a lease is live"), done)?;
    children::submit(step, id, done.jobs, done.on_refusal)
}

fn check_size(job: &Job, done: &Success) -> Result<(), Refusal> {
    let bytes = done.result.as_ref().map_or(0, |json| json.0.len() as u64);
    if attempt::has_room(job, bytes) {
        return Ok(());
    }
    Err(attempt::too_large())
}

fn keep_result(job: &mut Job, writer: &mut Writer, result: OpResult) {
    let bytes = result.result.as_ref().map_or(0, |json| json.0.len() as u64);
    if bytes == 0 && result.jobs.is_empty() {
        return;
    }
    attempt::count_output(job, bytes);
    writer.changes.put(RowKey::Result(job.id, job.current() as u32), Row::Result(result));
}
