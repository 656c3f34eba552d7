//! Applies dependency outcomes to a job. This is the last step of every job change.

use raftq_types::{
    fail_reason::DEPENDENCY,
    feature_level::FeatureLevel,
    job::{
        Dependency, Hold, Job, Status,
        dependency::{DependencyState, evaluate},
    },
};

use crate::step::{attempt, writer::JobRowWriter};

/// Updates a job's hold from the dependencies of its next op, or terminates the job if a dependency has failed.
pub fn apply_dependency_outcomes(job: &mut Job, deps: &[Dependency], writer: &mut JobRowWriter, level: FeatureLevel) {
    if !is_subject_to_dependencies(job, level) {
        return;
    }
    match evaluate(deps, job.current()) {
        DependencyState::Failed(dep) => fail(job, dep, writer),
        _ if job.status() == Status::Delayed => {}
        DependencyState::Satisfied if matches!(job.hold, Hold::Elsewhere(_) | Hold::Next(_)) => {}
        DependencyState::Satisfied => job.hold = Hold::None,
        DependencyState::Pending => job.hold = Hold::Blocked,
    }
}

/// Returns whether a failed dependency terminates the job now. Since feature level 7, a delayed job does not wait for
/// its delay to expire, because the job can never run.
pub fn is_subject_to_dependencies(job: &Job, level: FeatureLevel) -> bool {
    match job.status() {
        Status::Queued | Status::Blocked => true,
        Status::Delayed => level >= FeatureLevel(7),
        _ => false,
    }
}

fn fail(job: &mut Job, dep: &Dependency, writer: &mut JobRowWriter) {
    let text = dep.failure_message();
    if dep.outcome == Some(Status::Canceled) {
        attempt::append_reason(job, writer, DEPENDENCY, &text);
        job.cancel_rest(writer.clocks.wall);
        return;
    }
    let current = job.current();
    attempt::record_without_lease(job, writer, current, DEPENDENCY, Some(&text));
    attempt::fail(job, writer);
}
