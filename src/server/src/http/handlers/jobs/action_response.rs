//! Completes the responses to actions on jobs with what the state machine does not store.
//!
//! The stored response of a command has only the status, and `buried` and `delayed` each stand for two states. For
//! those, this module reads the job. If the job has changed again, the state is omitted instead of guessed.

use raftq_api::{JobBrief, JobState, JobStatus};
use raftq_raft::Consistency;
use raftq_types::ids::JobId;

use crate::{
    http::request::ApiRequest,
    views::{
        jobs::{read, select::live_continuation},
        stepwise::Stepwise,
    },
};

pub async fn add_state(call: &ApiRequest, job: &mut JobBrief) {
    job.state = match JobStatus::from(job.status).implied_state() {
        None => read_state(call, job).await.map(Into::into),
        implied => implied,
    };
}

/// Returns the live jobs of the workflows that continue although the entry at `index` has deleted one of these first jobs.
pub async fn continued_workflows(call: &ApiRequest, ids: Vec<JobId>, index: u64) -> Vec<JobId> {
    // The action has been applied, so a failed read must not fail the request.
    let Ok(view) = call.command_view(Consistency::Local, index, call.context.deadline).await else { return Vec::new() };
    view.select(ids, |state, rows, id| {
        live_continuation(state, rows, id).filter(|_| read::read_finished_job(rows, id).is_none())
    })
}

/// Like [`continued_workflows`], for the count in a bulk response.
pub async fn count_continued(call: &ApiRequest, ids: Vec<JobId>, index: u64) -> Option<u64> {
    let count = continued_workflows(call, ids, index).await.len() as u64;
    (count > 0).then_some(count)
}

async fn read_state(call: &ApiRequest, brief: &JobBrief) -> Option<JobState> {
    // The action has been applied, so a failed read must not fail the request.
    let view = call.command_view(Consistency::Local, brief.version.0, call.context.deadline).await.ok()?;
    view.with_state(|reading| {
        let job = reading.state().job(brief.id)?;
        (job.version == brief.version && job.status() == brief.status.0).then(|| job.state())
    })
}
