//! Builds the responses to actions on jobs, with each job's state beside its status.
//!
//! The stored response of a command has only the status, and `buried` and `delayed` each stand for two states. For
//! those, this module reads the job. If the job has changed again, the state is omitted instead of guessed.

use raftq_api::{BulkAnswer, BulkResult, JobAnswer, JobBrief, JobId, JobState, StateField, WithState};
use raftq_raft::Consistency;
use serde::Serialize;

use crate::http::request::ApiRequest;

/// The JSON of a [`JobAnswer`] or a [`raftq_api::CancelResponse`].
#[derive(Serialize)]
pub struct ActionResponse {
    job: WithState<JobBrief>,
    changed: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dependents: Vec<JobId>,
}

/// The JSON of a [`raftq_api::NamedAnswer`].
#[derive(Serialize)]
pub struct NamedResponse {
    #[serde(flatten)]
    counts: BulkAnswer,
    results: Vec<NamedResult>,
}

#[derive(Serialize)]
struct NamedResult {
    /// Its own `job` is `None`.
    #[serde(flatten)]
    result: BulkResult,
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<WithState<JobBrief>>,
}

impl ActionResponse {
    pub fn new(answer: JobAnswer, state: StateField) -> Self {
        Self { job: WithState::new(answer.job, state), changed: answer.changed, dependents: Vec::new() }
    }

    pub async fn read(call: &ApiRequest, answer: JobAnswer) -> Self {
        let state = state_of(call, &answer.job).await;
        Self::new(answer, state)
    }
}

impl NamedResponse {
    pub async fn read(call: &ApiRequest, counts: BulkAnswer, stored: Vec<BulkResult>) -> Self {
        let mut results = Vec::with_capacity(stored.len());
        for mut result in stored {
            let state = match &result.job {
                Some(job) => state_of(call, job).await,
                None => StateField::default(),
            };
            let job = result.job.take().map(|job| WithState::new(job, state));
            results.push(NamedResult { result, job });
        }
        Self { counts, results }
    }
}

async fn state_of(call: &ApiRequest, brief: &JobBrief) -> StateField {
    let implied = StateField::implied_by(&brief.status.into());
    if implied.state.is_some() {
        return implied;
    }
    read_state(call, brief).await.into()
}

async fn read_state(call: &ApiRequest, brief: &JobBrief) -> Option<JobState> {
    // The action has been applied, so a failed read must not fail the request.
    let view = call.command_view(Consistency::Local, brief.version.0, call.context.deadline).await.ok()?;
    view.with_state(|reading| {
        let job = reading.state().job(brief.id)?;
        (job.version == brief.version && job.status() == brief.status.0).then(|| job.state())
    })
}
