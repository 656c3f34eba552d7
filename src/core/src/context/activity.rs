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

    Activity::Ended {
        job: job.id,
        queue: job.shape.queue.clone(),
        kind: op.unwrap_or_else(|| job.current_op()).kind.clone(),
        outcome: attempt_outcome(job, lease, attempt),
        run_ms: attempt.and_then(|attempt| attempt.wall_ms).or_else(|| elapsed_ms(op?)).unwrap_or(0),
    }
}

fn attempt_outcome(job: &Job, lease: LeaseId, attempt: Option<&Attempt>) -> AttemptOutcome {
    // An attempt that was stopped from outside says nothing about the job, and must not raise the failure rate.
    let was_interrupted =
        attempt.is_some_and(|attempt| attempt.fail_reason.as_deref() == Some(fail_reason::INTERRUPTED));
    let was_canceled = job.status() == Status::Canceled && job.extras().replaced_by.is_none();
    if was_interrupted || was_canceled {
        return AttemptOutcome::Other;
    }

    match job.last_of(lease).map(|last| last.ended_by) {
        Some(LeaseEnd::FinishedSuccess) => AttemptOutcome::Succeeded,
        Some(LeaseEnd::FinishedFailure | LeaseEnd::GivenUp | LeaseEnd::Expired) => AttemptOutcome::Failed,
        Some(LeaseEnd::Released | LeaseEnd::Suspended | LeaseEnd::Canceled) | None => AttemptOutcome::Other,
    }
}

/// Estimates the run time from the log's timestamps, for a worker that did not report it.
fn elapsed_ms(op: &Op) -> Option<u64> {
    let runs = op.runs();
    Some(runs.ended_at.time()?.0.saturating_sub(runs.exec_at.time()?.0))
}
