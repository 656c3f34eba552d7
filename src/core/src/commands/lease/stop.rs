//! Enforces time limits and cancellations (docs/reference/worker-protocol.md, Time limits and grace periods).
//!
//! The cluster cannot stop a worker's code, and revoking a lease early could make two attempts overlap. It therefore
//! tells the holder to stop, and later declines to renew the lease. Both decisions are made when the holder calls, so
//! a holder that vanishes without being told is simply lost.

use raftq_types::{
    command::{FailureDetails, FinishReport},
    fail_reason,
    ids::{ClusterMs, JobId},
    job::{CancelSignal, GRACE_MS_DEFAULT, Job, LeaseEnd, OpStatus, StopRequest, TimeLimit},
    refusal::{Refusal, StateCause},
};

use crate::{
    commands::lease::{failure, touch::current_lease},
    context::{ApplyContext, authorized_job::AuthorizedJob},
};

/// Rejects a renewal after the grace period. The first renewal whose result says to stop begins that period.
pub fn check_renewal(context: &mut ApplyContext, target: AuthorizedJob) -> Result<(), Refusal> {
    let now = context.now();
    let job = context.live_job(target.id()).expect("a job under a lease is live");
    let lease = job.lease().expect("the caller holds the lease");

    // The leases of the pool do not depend on renewals.
    if !context.state.rules().enforced_stops || lease.holder.leader_term.is_some() {
        return Ok(());
    }
    if lease.renewable_until.is_some_and(|until| until < now) {
        return Err(StateCause::GraceExpired.into());
    }

    let is_overdue = matches!(lease.time_limit, Some(TimeLimit::At(at)) if at <= now);
    let grace_ms = match job.current_op().status {
        OpStatus::Canceling(_, CancelSignal::Kill) => 0,
        OpStatus::Canceling(..) => job.policy.grace_ms.unwrap_or(GRACE_MS_DEFAULT),
        _ if is_overdue => job.policy.grace_ms.unwrap_or(GRACE_MS_DEFAULT),
        _ => return Ok(()),
    };

    // A later renewal can shorten the grace period, as after a second `kill`, but never extend it.
    let until = lease.renewable_until.unwrap_or(ClusterMs::NEVER).min(now.after(grace_ms));
    context.change_silently(target, |job, _| {
        let lease = current_lease(job);
        lease.renewable_until = Some(until);
        if is_overdue {
            lease.time_limit = Some(TimeLimit::Exceeded);
        }
    });
    Ok(())
}

/// Returns whether the holder was told that the op has exceeded its time limit, and the job is not being canceled.
pub fn has_timed_out(context: &ApplyContext, id: JobId) -> bool {
    context.live_job(id).and_then(Job::stop_request) == Some(StopRequest::Timeout)
}

/// Fails an attempt that has timed out and whose holder reported no failure of its own. After an expiry, the outcome is
/// unknown, so a job that must not run twice is not retried.
pub fn fail_as_timed_out(context: &mut ApplyContext, target: AuthorizedJob, ended_by: LeaseEnd) {
    let report = FinishReport { error: Some("the job exceeded its time limit".into()), ..FinishReport::default() };
    let can_rerun = context.live_job(target.id()).is_some_and(|job| job.policy.rerun_on_loss);
    let retryable = (ended_by == LeaseEnd::Expired && !can_rerun).then_some(false);
    let details = FailureDetails {
        reason: fail_reason::TIME,
        retryable,
        delay_ms: None,
        report: &report,
        raised_by_handler: false,
        step_failed: false,
        receipt: None,
    };
    failure::finish_with_failure(context, target, &details, ended_by);
}
