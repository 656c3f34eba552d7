//! Confines the delay after a step's error to that step.
//!
//! The error still fails the attempt, so the job's history, state and `retry` work as for any other job. But the delay
//! is stored with the step, and the job runs again as soon as any other branch can continue.

use raftq_types::{
    ids::ClusterMs,
    job::Job,
    limits,
    workflow::{Receipt, StepBackoff},
};

use crate::context::writer::JobRowWriter;

/// Counts the earlier failures of the failing steps again, which the progress of other branches may have reset.
pub fn restore_failures(job: &mut Job, receipt: &Receipt) {
    let failing = job.step_backoffs().iter().filter(|backoff| receipt.retrying.contains(&backoff.name));
    let failures = failing.map(|backoff| backoff.failures).max().unwrap_or(0);

    let runs = job.current_op_mut().runs_mut();
    runs.retries_used = runs.retries_used.max(failures);
}

/// Moves the delay of a failed attempt from the job to the steps that have failed.
pub fn assign_to_steps(job: &mut Job, receipt: &Receipt, delay_ms: u64, writer: &JobRowWriter) {
    let has_other_steps = job.has_steps() || receipt.resume;
    if receipt.retrying.is_empty() || !has_other_steps {
        return;
    }

    // The job becomes a workflow here, so it had nowhere to store the receipt. Its replay needs that to keep new values.
    if writer.rules.workflows_keep_history && job.step_state().is_none() {
        job.step_state_mut().advance(receipt.received, receipt.emitted);
    }

    let clocks = writer.clocks;
    let until = clocks.cluster.after(delay_ms);
    let failures = job.current_op().runs().retries_used;
    let backoffs = &mut job.step_state_mut().backoffs;
    backoffs.retain(|backoff| !receipt.retrying.contains(&backoff.name));
    // The list stays in memory. A step that is missing from it would start at once, so the whole job has to wait.
    if backoffs.len() + receipt.retrying.len() > limits::RUNNING_STEPS_MAX {
        return;
    }
    for name in &receipt.retrying {
        backoffs.push(StepBackoff { name: name.clone(), failures, failed_at: clocks.wall, until });
    }

    let first_due = first_due(job, receipt).map_or(until, |other| other.min(until));
    if receipt.resume || has_unreceived_outcome(job, receipt) || first_due <= clocks.cluster {
        job.wait.set_not_before(None);
    } else {
        job.resume_at(first_due);
    }
}

/// Returns when the first of the steps is due for whose backoff the handler was waiting.
pub fn first_due(job: &Job, receipt: &Receipt) -> Option<ClusterMs> {
    let awaited = job.step_backoffs().iter().filter(|backoff| receipt.backoff.contains(&backoff.name));
    awaited.map(|backoff| backoff.until).min()
}

/// Returns whether a wait has ended during the run, too late for the handler.
fn has_unreceived_outcome(job: &Job, receipt: &Receipt) -> bool {
    job.workflow().is_some_and(|workflow| workflow.has_news && receipt.received < workflow.upcoming_commit_order())
}
