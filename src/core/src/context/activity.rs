//! Reports the facts from which each node builds its statistics.

use raftq_types::{
    applied::{Activity, AttemptOutcome},
    fail_reason,
    ids::{JobId, LeaseId},
    job::{Attempt, Job, LeaseEnd, Op, Status},
};

use crate::context::ApplyContext;

impl ApplyContext<'_> {
    pub fn report_name(&mut self, job: JobId, name: Option<&str>) {
        self.activity.extend(name.map(|name| Activity::Named { job, name: name.into() }));
    }
}

/// Describes the end of a lease. `attempt` is the latest attempt that the same change recorded.
pub fn lease_ended(job: &Job, lease: LeaseId, attempt: Option<&Attempt>) -> Activity {
    let attempt = attempt.filter(|attempt| attempt.lease == lease);
    let op = job.ops.iter().find(|op| op.runs().last.as_ref().is_some_and(|last| last.lease == lease));
    let was_stopped = attempt.is_some_and(|attempt| attempt.fail_reason.as_deref() == Some(fail_reason::INTERRUPTED))
        || (job.status() == Status::Canceled && job.extras().replaced_by.is_none());
    let outcome = match job.last_of(lease).map(|last| last.ended_by) {
        _ if was_stopped => AttemptOutcome::Other,
        Some(LeaseEnd::FinishedSuccess) => AttemptOutcome::Succeeded,
        Some(LeaseEnd::FinishedFailure | LeaseEnd::Buried | LeaseEnd::Expired) => AttemptOutcome::Failed,
        Some(LeaseEnd::Released | LeaseEnd::Suspended | LeaseEnd::Canceled) | None => AttemptOutcome::Other,
    };
    let elapsed_ms =
        || op.map(Op::runs).and_then(|runs| Some(runs.ended_at.time()?.0.saturating_sub(runs.exec_at.time()?.0)));
    let run_ms = attempt.and_then(|attempt| attempt.wall_ms).or_else(elapsed_ms).unwrap_or(0);
    let kind = op.unwrap_or_else(|| job.current_op()).kind.clone();
    Activity::Ended { job: job.id, queue: job.shape.queue.clone(), kind, outcome, run_ms }
}
