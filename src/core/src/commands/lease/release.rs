//! The `release` call, with which a lease holder returns a job without consuming a retry.

use raftq_types::{
    command::Report,
    fail_reason,
    job::{Job, LeaseEnd, OpStatus},
};

use crate::step::{Step, attempt, authorized_job::Named, counts, writer::Writer};

/// Describes how a lease terminates without a success or a failure.
pub struct Ending<'a> {
    pub ended_by: LeaseEnd,
    pub delay_ms: u64,
    pub reason: &'a str,
    pub report: &'a Report,
}

pub fn release(step: &mut Step, named: Named, delay_ms: u64, reason: Option<&str>) {
    let (reason, report) = (reason.unwrap_or("released"), &Report::default());
    let ending = Ending { ended_by: LeaseEnd::Released, delay_ms, reason, report };
    step.change(named, |job, writer| give_back(job, writer, &ending));
    counts::count(step, named.id(), |counts| counts.releases += 1);
}

/// Requeues or delays the job. A started job that must not run twice is treated as lost instead.
pub fn give_back(job: &mut Job, writer: &mut Writer, ending: &Ending) {
    let started = !matches!(job.current_op().status, OpStatus::Reserved(_));
    let lost = started && !job.policy.rerun_on_loss;
    if started {
        let reason = if lost { fail_reason::LOST_CONTACT } else { ending.reason };
        attempt::record(job, writer, Some(reason), ending.report);
    }
    let canceling = is_canceling(job);
    let lease = job.end_lease(ending.ended_by, writer.clocks.wall);
    if canceling || lease.cancel_after {
        job.cancel_rest(writer.clocks.wall);
    } else if lost {
        attempt::lose(job, writer);
    } else {
        attempt::delay(job, writer.clocks.cluster, ending.delay_ms);
    }
}

pub fn is_canceling(job: &Job) -> bool {
    matches!(job.current_op().status, OpStatus::Canceling(..))
}
