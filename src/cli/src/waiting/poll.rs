//! The long polls for one job.

use std::time::Duration;

use raftq_api::{
    Field, JobId, JobStatus, LogDoc,
    endpoints::{JobListQuery, JobListResponse, ListJobs, WaitJob, WaitQuery},
};
use serde::Deserialize;
use tokio::time::Instant;

use crate::{
    context::{CliContext, UNREACHABLE_MAX},
    error::CliError,
    requests::{decoded::Decoded, job_json::JobJson},
};

const SETTLED: [JobStatus; 4] = [JobStatus::Success, JobStatus::Error, JobStatus::Canceled, JobStatus::Buried];

/// The response to one poll. Unlike `WaitResponse`, it keeps the JSON of the log lines for `--json`.
#[derive(Deserialize)]
pub struct PollResponse {
    /// The job, if it has changed.
    pub job: Option<JobJson>,
    #[serde(default)]
    pub log: Vec<Decoded<LogDoc>>,
}

/// The job state that the caller has already seen.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastSeen {
    pub version: Option<u64>,
    pub log_serial: Option<u64>,
}

/// Sends one long poll. Returns immediately if the job is final or newer than `known`, and otherwise when the job
/// changes or `poll` elapses.
pub async fn poll_once(
    context: &CliContext,
    id: u64,
    known: LastSeen,
    poll: Duration,
    fields: Option<&[Field]>,
) -> Result<PollResponse, CliError> {
    let (poll, deadline) = limit_poll(context, id, poll)?;
    let timeout_ms = Some(poll.as_millis() as u64);
    let fields = fields.map(Field::join);
    let query = WaitQuery { since: known.version, log_serial: known.log_serial, fields, timeout_ms };
    context
        .request(WaitJob(JobId(id)))
        .query(&query)
        .map_call(|call| call.deadline(deadline).waiting(poll))
        .send_as()
        .await
}

/// Returns the duration of a long poll that ends with the command's timeout, and the deadline of its request.
fn limit_poll(context: &CliContext, id: u64, poll: Duration) -> Result<(Duration, Instant), CliError> {
    let now = Instant::now();
    match context.wait_deadline() {
        None => Ok((poll, now + poll + UNREACHABLE_MAX)),
        Some(end) if end <= now => Err(CliError::TimedOut(format!("timed out waiting for job {id}"))),
        Some(end) => Ok((poll.min(end - now), context.deadline_between_polls())),
    }
}

/// Returns the job if it settles within `poll`. Unlike [`poll_once`], this ignores every other change, such as a step.
pub(super) async fn await_settling(
    context: &CliContext,
    id: u64,
    poll: Duration,
    fields: &[Field],
) -> Result<Option<JobJson>, CliError> {
    let (poll, deadline) = limit_poll(context, id, poll)?;
    let query = JobListQuery {
        ids: Some(id.to_string()),
        status: Some(JobStatus::join(&SETTLED)),
        archived: Some(true),
        fields: Some(Field::join(fields)),
        wait_ms: Some(poll.as_millis() as u64),
        ..JobListQuery::default()
    };
    let request = context.request(ListJobs).query(&query).map_call(|call| call.deadline(deadline).waiting(poll));
    let page: JobListResponse<JobJson> = request.send_as().await?;
    Ok(page.jobs.into_iter().find(|job| !job.missing))
}
