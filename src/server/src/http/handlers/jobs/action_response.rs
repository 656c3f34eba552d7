//! Adds each job's state to the responses to actions on jobs.
//!
//! The stored response of a command has only the status, and `buried` and `delayed` each stand for two states. For
//! those, this module reads the job. If the job has changed again, the state is omitted instead of guessed.

use raftq_api::{JobState, StateField, full::JobBrief};
use raftq_raft::Consistency;

use crate::http::request::ApiRequest;

pub async fn add_state(call: &ApiRequest, job: &mut JobBrief) {
    job.state = match StateField::implied_by(&job.status.into()).state {
        None => read_state(call, job).await.map(Into::into),
        implied => implied,
    };
}

async fn read_state(call: &ApiRequest, brief: &JobBrief) -> Option<JobState> {
    // The action has been applied, so a failed read must not fail the request.
    let view = call.command_view(Consistency::Local, brief.version.0, call.context.deadline).await.ok()?;
    view.with_state(|reading| {
        let job = reading.state().job(brief.id)?;
        (job.version == brief.version && job.status() == brief.status.0).then(|| job.state())
    })
}
