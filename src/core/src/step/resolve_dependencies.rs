//! Applies dependency outcomes to a job. This is the last step of every job change.

use raftq_types::{
    fail_reason::DEPENDENCY,
    feature_level::FeatureLevel,
    job::{
        Dep, Hold, Job, Status,
        dependency::{Verdict, verdict},
    },
};

use crate::step::{attempt, writer::Writer};

/// Updates a job's hold from the dependencies of its next op, or terminates the job if a dependency has failed.
pub fn settle(job: &mut Job, deps: &[Dep], writer: &mut Writer, level: FeatureLevel) {
    if !is_settled(job, level) {
        return;
    }
    match verdict(deps, job.current()) {
        Verdict::Failed(dep) => fail(job, dep, writer),
        _ if job.status() == Status::Delayed => {}
        Verdict::Met if matches!(job.hold, Hold::Elsewhere(_) | Hold::Next(_)) => {}
        Verdict::Met => job.hold = Hold::None,
        Verdict::Open => job.hold = Hold::Blocked,
    }
}

/// Returns whether a failed dependency terminates the job now. Since feature level 7, a delayed job does not wait for
/// its delay to expire, because the job can never run.
pub fn is_settled(job: &Job, level: FeatureLevel) -> bool {
    match job.status() {
        Status::Queued | Status::Blocked => true,
        Status::Delayed => level >= FeatureLevel(7),
        _ => false,
    }
}

fn fail(job: &mut Job, dep: &Dep, writer: &mut Writer) {
    let text = dep.failure();
    if dep.outcome == Some(Status::Canceled) {
        attempt::append_reason(job, writer, DEPENDENCY, &text);
        job.cancel_rest(writer.clocks.wall);
        return;
    }
    let current = job.current();
    attempt::record_unrun(job, writer, current, DEPENDENCY, Some(&text));
    attempt::fail(job, writer);
}
