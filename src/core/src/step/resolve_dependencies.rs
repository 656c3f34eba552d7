//! What its dependencies mean for a job. Every change of a job ends with this.

use raftq_types::{
    fail_reason::DEPENDENCY,
    feature_level::FeatureLevel,
    job::{
        Dep, Hold, Job, Status,
        dependency::{Verdict, verdict},
    },
};

use crate::step::{attempt, writer::Writer};

/// Sets a job's hold by the dependencies of its next op, or ends the job.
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

/// Whether a failed dependency ends the job now. It does not wait for the end of a delay: the job can never run.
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
