//! Archiving before feature level 6, which reveals the status of jobs outside the token's scope.

use raftq_types::{applied::JobBrief, ids::JobId, refusal::Refusal};

use crate::context::{ApplyContext, brief};

/// Returns the result for a live or already archived job without checking the token's scope.
pub fn unauthorized_result(context: &ApplyContext, id: JobId) -> Option<Result<JobBrief, Refusal>> {
    if let Some(job) = context.live_job(id) {
        return Some(Err(Refusal::NotFinal { status: job.status() }));
    }
    context.finished_job(id).filter(|job| job.archived).map(|job| Ok(brief(&job, false)))
}
