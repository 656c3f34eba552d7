//! Applies dependency outcomes to a job. This is the last step of every job change.

use raftq_types::{
    fail_reason::DEPENDENCY,
    feature_level::Rules,
    job::{
        Dependency, Job, Status,
        dependency::{DependencyState, evaluate},
    },
};

use crate::context::{attempt, writer::JobRowWriter};

/// Blocks or unblocks a job by the dependencies of its next op, or terminates the job if a dependency has failed.
pub fn apply_dependency_outcomes(job: &mut Job, deps: &[Dependency], writer: &mut JobRowWriter) {
    if !is_subject_to_dependencies(job, writer.rules) {
        return;
    }

    // A retried job can wait for its dependencies again, but needs none of them to undo its steps.
    let state = if job.is_undoing() { DependencyState::Satisfied } else { evaluate(deps, job.current()) };
    match state {
        DependencyState::Failed(dep) if job.pending_undos() > 0 => {
            let text = dep.failure_message(writer.rules);
            attempt::append_reason(job, writer, DEPENDENCY, &text);
            job.cancel_or_compensate(writer.clocks.wall);
        }
        DependencyState::Failed(dep) => fail(job, dep, writer),
        // The end of the delay is another change, which evaluates the dependencies again.
        _ if job.status() == Status::Delayed => {}
        DependencyState::Satisfied => job.wait.blocked = job.awaits_steps(),
        DependencyState::Pending => job.wait.blocked = true,
    }
}

/// Returns whether a failed dependency terminates the job now. Since feature level 7, a delayed job does not wait for
/// its delay to expire, because the job can never run.
pub fn is_subject_to_dependencies(job: &Job, rules: &Rules) -> bool {
    match job.status() {
        Status::Queued | Status::Blocked => true,
        Status::Delayed => rules.delayed_jobs_fail_early,
        _ => false,
    }
}

fn fail(job: &mut Job, dep: &Dependency, writer: &mut JobRowWriter) {
    let text = dep.failure_message(writer.rules);

    // A dependent of a group is a callback, and a callback that is not needed has not failed.
    if dep.outcome == Some(Status::Canceled) || dep.group_position().is_some() {
        attempt::append_reason(job, writer, DEPENDENCY, &text);
        job.cancel_rest(writer.clocks.wall);
        return;
    }

    let current = job.current();
    attempt::record_without_lease(job, writer, current, DEPENDENCY, Some(&text));
    attempt::fail(job, writer);
}
