//! The `release` call, with which a lease holder returns a job without consuming a retry.

use raftq_types::{
    command::{FinishReport, ReleaseCause},
    fail_reason,
    ids::OptionalWallMs,
    job::{Job, LeaseEnd, OpStatus},
};

use crate::{
    commands::lease::stop,
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob, counts, writer::JobRowWriter},
};

/// Describes how a lease terminates without a success or a failure.
pub struct LeaseRelease<'a> {
    pub ended_by: LeaseEnd,
    pub cause: ReleaseCause,
    pub delay_ms: u64,
    pub reason: &'a str,
    pub report: &'a FinishReport,
}

/// Without a stated cause, the release of a started job is an interruption.
pub fn release(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    stated_cause: Option<ReleaseCause>,
    delay_ms: u64,
    reason: Option<&str>,
) {
    let cause = stated_cause.unwrap_or(ReleaseCause::Interrupted);
    if cause == ReleaseCause::Interrupted && stop::has_timed_out(context, target.id()) {
        return stop::fail_as_timed_out(context, target, LeaseEnd::Released);
    }

    context.change(target, |job, writer| {
        // Like a finish, a cause that says the job ran implies a start.
        let has_run = stated_cause.is_some_and(|cause| cause != ReleaseCause::Unstarted);
        if has_run && matches!(job.current_op().status, OpStatus::Reserved(_)) {
            job.start(writer.clocks.wall);
        }

        let is_killed = stated_cause == Some(ReleaseCause::Interrupted) && is_canceling(job);
        let reason = reason.unwrap_or(if is_killed { fail_reason::KILLED } else { "released" });
        let report = &FinishReport::default();
        requeue(job, writer, &LeaseRelease { ended_by: LeaseEnd::Released, cause, delay_ms, reason, report });
    });
    counts::update(context, target.id(), |counts| counts.releases += 1);
}

/// Requeues or delays the job. An interrupted job that must not run twice is treated as lost instead.
pub fn requeue(job: &mut Job, writer: &mut JobRowWriter, release: &LeaseRelease) {
    let was_canceling = is_canceling(job);

    // A claim can start a job in advance. If the holder then never ran it, that start was not an attempt.
    if release.cause == ReleaseCause::Unstarted && !matches!(job.current_op().status, OpStatus::Reserved(_)) {
        job.take_back_start();
        if job.ops.iter().all(|op| op.runs().attempts == 0 && op.runs().recorded == 0) {
            job.started_at = OptionalWallMs::NONE;
        }
    }

    let has_started = !matches!(job.current_op().status, OpStatus::Reserved(_));
    let is_lost = has_started && release.cause == ReleaseCause::Interrupted && job.counts_interruptions();
    if has_started {
        let has_stop_request = was_canceling && writer.rules.enforced_stops;
        let reason = if is_lost && !has_stop_request { fail_reason::LOST_CONTACT } else { release.reason };
        attempt::record(job, writer, Some(reason), release.report);
    }

    // A pending cancellation was waiting only for the holder to let go.
    let lease = job.end_lease(release.ended_by, writer.clocks.wall);
    if was_canceling || lease.cancel_after {
        job.cancel_or_compensate(writer.clocks.wall);
    } else if is_lost {
        attempt::record_loss(job, writer);
    } else {
        attempt::delay(job, writer.clocks.cluster, release.delay_ms);
    }
}

pub fn is_canceling(job: &Job) -> bool {
    matches!(job.current_op().status, OpStatus::Canceling(..))
}
