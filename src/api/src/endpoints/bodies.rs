//! Request and response bodies that only raftq's own crates use.

use std::sync::Arc;

use raftq_types::ids::{JobId, LeaseId, WallMs};
use serde::{Deserialize, Deserializer, Serialize};

#[cfg(test)]
use crate::openapi::schema;
use crate::{JobRecord, JobState, JobStatus, LogDoc, MaybeKnown, StatusName, TakenView, TokenView};

/// A body of bytes, of the type `application/octet-stream`.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(test, derive(Serialize, Deserialize))]
pub struct OctetStream;

#[cfg(test)]
schema::implement!(OctetStream, |_| serde_json::json!({ "type": "string", "format": "binary" }));

/// A response that is not JSON, such as a command's output or a web page.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(test, derive(Serialize, Deserialize))]
pub struct TextBody;

#[cfg(test)]
schema::same_as!(TextBody, String);

/// The names of schedules.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ScheduleNames {
    pub names: Vec<Arc<str>>,
}

/// All tokens.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TokenList", deny_unknown_fields))]
pub struct TokenList {
    pub tokens: Vec<TokenRecord>,
}

/// A token without its secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Token", deny_unknown_fields))]
pub struct TokenRecord {
    #[serde(flatten)]
    pub token: TokenView,
    /// The tenant of all jobs that the token submits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Arc<str>>,
    /// `join-node` or `join-worker` for a join token, and `worker` for the token of a joined worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purpose: Option<String>,
}

/// The part of a worker to pause or resume.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "PauseWorker"))]
pub struct WorkerPauseRequest {
    /// Applies only to the GPUs with these IDs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpus: Option<Vec<Arc<str>>>,
}

/// The jobs that dependencies connect to one job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "JobGraph"))]
pub struct JobGraph {
    pub jobs: Vec<GraphJob>,
    pub edges: Vec<GraphEdge>,
    /// Whether the graph has more jobs than the response lists.
    pub truncated: bool,
}

/// A job in a dependency graph.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GraphJob {
    pub id: JobId,
    pub state: MaybeKnown<JobState>,
    pub status: JobStatus,
    pub title: String,
    pub name: Option<String>,
    pub queue: String,
}

/// A dependency of the job `to` on the job `from`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GraphEdge {
    pub from: JobId,
    pub to: JobId,
    /// The final statuses that the dependency accepts.
    pub accept: Vec<JobStatus>,
}

/// A page of jobs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "JobList"))]
pub struct JobListResponse<J = JobRecord> {
    pub jobs: Vec<J>,
    /// The `after` parameter for the next page, or null on the last page.
    pub next: Option<String>,
    /// If a request waits for its `ids` to finish, fail or be put on hold, and none has: those that cannot run without a user's
    /// action. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stuck: Vec<StuckJob>,
}

/// A blocked job for which nothing that it needs can run, because a job has failed or is on hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StuckJob {
    pub id: JobId,
    /// The job that needs the action. Null if the token cannot read that job.
    pub cause: Option<JobId>,
    /// For people.
    pub message: String,
}

/// The job, or a timeout.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "WaitAnswer"))]
pub enum WaitResponse<J = JobRecord> {
    Changed(ChangedJob<J>),
    Unchanged(UnchangedJob),
}

// Serde's untagged enums buffer their input, so they cannot decode the raw JSON in a job.
impl<'de, J: Deserialize<'de>> Deserialize<'de> for WaitResponse<J> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Fields<J> {
            job: Option<J>,
            #[serde(default)]
            log: Vec<LogDoc>,
        }
        let Fields { job, log } = Fields::deserialize(deserializer)?;
        Ok(job.map_or(Self::Unchanged(UnchangedJob { unchanged: true }), |job| Self::Changed(ChangedJob { job, log })))
    }
}

/// A job that has changed or finished.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "News"))]
pub struct ChangedJob<J = JobRecord> {
    pub job: J,
    /// The lines after `log_serial`.
    #[serde(default)]
    pub log: Vec<LogDoc>,
}

/// The job did not change before the timeout. Repeat the request to keep waiting.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Unchanged"))]
pub struct UnchangedJob {
    #[cfg_attr(test, schemars(extend("const" = true)))]
    pub unchanged: bool,
}

/// A part of a job's log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Log"))]
pub struct LogResponse {
    pub log: Vec<LogDoc>,
    /// The number of the newest line.
    pub log_serial: u64,
    /// How many lines were dropped, oldest first.
    pub log_dropped: u64,
}

/// A job's output.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Output"))]
pub struct OutputResponse {
    /// The op that ran last.
    pub op: u32,
    /// The attempt number, or 0 if the op has not run.
    pub attempt: u32,
    /// The lease of that attempt, which distinguishes it from an interrupted attempt with the same number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
    /// Whether the command has finished.
    pub complete: bool,
    /// The line `... omitting N bytes ...` marks a gap.
    pub stdout: Option<String>,
    pub stderr: Option<String>,
    /// The total bytes written to standard output. Absent if unknown. In `stdout`, each invalid UTF-8 byte becomes
    /// U+FFFD.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdout_bytes: Option<u64>,
    /// Like `stdout_bytes`, for standard error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stderr_bytes: Option<u64>,
    /// The command's current memory usage, if the built-in pool runs the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ram_mb: Option<u64>,
    pub exit_code: Option<i32>,
}

/// The data of a job event or a schedule event.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Event"))]
pub struct EventDoc<'a> {
    /// The job ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<JobId>,
    /// The previous status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub was: Option<StatusName>,
    /// The new status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<StatusName>,
    /// The new state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<JobState>,
    /// The schedule's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<&'a str>,
    /// The outcome of a schedule's occurrence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slot: Option<TakenView>,
    /// Milliseconds since 1970.
    pub at: WallMs,
}

/// The options of a recovery.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Recover"))]
pub struct RecoverRequest {
    /// Must be true. Otherwise, the node only checks whether it could recover, and responds with `invalid` if it could.
    pub accept_data_loss: bool,
    /// The highest job ID that the old cluster issued, if it is known.
    #[cfg_attr(test, schemars(transform = schema::nullable))]
    pub after_job: Option<u64>,
}

/// A skip of the test clock.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "AdvanceClock"))]
pub struct AdvanceClockRequest {
    /// The time to skip. All skips together are limited to 100 years.
    pub advance_ms: u64,
}

/// The test clock after a skip.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TestClock"))]
pub struct AdvanceClockResponse {
    /// The node's time, in milliseconds since 1970.
    pub now: WallMs,
    /// The sum of all skips.
    pub skipped_ms: u64,
}

/// The work that a test node can do without a skip.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Idle"))]
pub struct IdleResponse {
    /// Whether no job is running, ready or about to become ready.
    pub idle: bool,
    /// The number of jobs that workers hold.
    pub running: u64,
    /// The number of jobs that could run now if there were workers.
    pub ready: u64,
}

/// A JSON merge patch (RFC 7396) for a job's spec. Null removes a field.
#[derive(Clone, Debug, Default, Serialize)]
pub struct EditRequest(pub serde_json::Map<String, serde_json::Value>);

/// The result of withdrawing a worker's offers.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Withdrawn"))]
pub struct WithdrawResponse {
    /// The number of claims that were waiting.
    pub withdrawn: usize,
}
