//! The `release` call, with which a lease holder returns a job without consuming a retry.

use raftq_types::{
    command::FinishReport,
    fail_reason,
    job::{Job, LeaseEnd, OpStatus},
};

use crate::step::{ApplyContext, attempt, authorized_job::AuthorizedJob, counts, writer::JobRowWriter};

/// Describes how a lease terminates without a success or a failure.
pub struct LeaseRelease<'a> {
    pub ended_by: LeaseEnd,
    pub delay_ms: u64,
    pub reason: &'a str,
    pub report: &'a FinishReport,
}

pub fn release(step: &mut ApplyContext, named: AuthorizedJob, delay_ms: u64, reason: Option<&str>) {
    let (reason, report) = (reason.unwrap_or("released"), &FinishReport::default());
    let ending = LeaseRelease { ended_by: LeaseEnd::Released, delay_ms, reason, report };
    step.change(named, |job, writer| requeue(job, writer, &ending));
    counts::update(step, named.id(), |counts| counts.releases += 1);
}

/// Requeues or delays the job. A started job that must not run twice is treated as lost instead.
pub fn requeue(job: &mut Job, writer: &mut JobRowWriter, ending: &LeaseRelease) {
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
        attempt::record_loss(job, writer);
    } else {
        attempt::delay(job, writer.clocks.cluster, ending.delay_ms);
    }
}

pub fn is_canceling(job: &Job) -> bool {
    matches!(job.current_op().status, OpStatus::Canceling(..))
}
