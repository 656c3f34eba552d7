//! The state of a submitted job.

use std::fmt;

use raftq_api::{Field, JobId, JobState, MaybeKnown, WallMs};
use serde::{Deserialize, Deserializer, Serialize, de::value::StrDeserializer};
use serde_json::Value;

/// The stage of a job's life (docs/reference/jobs.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum JobStatus {
    /// Ready for a worker.
    Queued,
    /// Waiting for its delay or its retry backoff.
    Delayed,
    /// Waiting for other jobs, or suspended in a step.
    Blocked,
    /// Failed or put on hold, until a user retries the job.
    Buried,
    /// Claimed, but not yet started.
    Reserved,
    /// Started by a worker.
    Running,
    /// Canceled, but still held by a worker.
    Canceling,
    /// Finished successfully.
    Success,
    /// Finished with a failure.
    Error,
    /// Finished because a user canceled the job.
    Canceled,
    /// A status that a later version of raftq added.
    #[serde(other)]
    Unknown,
}

/// The most useful fields of a job. For all fields, read a [`JobRecord`](raftq_api::JobRecord) with
/// [`Client::get`](crate::Client::get).
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct JobInfo {
    pub id: JobId,
    /// What is happening to the job. `None` for a state that a later version of raftq added.
    #[serde(default, deserialize_with = "known_state")]
    pub state: Option<JobState>,
    pub status: JobStatus,
    /// One short line, such as `mail(to="ann")`.
    pub title: Option<String>,
    /// The job's position in a sweep.
    pub index: Option<i64>,
    /// The job's parameters in a sweep.
    pub params: Option<Value>,
    pub kind: Option<String>,
    pub queue: Option<String>,
    /// The number of attempts that have started.
    #[serde(default)]
    pub attempts: u32,
    /// Why the latest attempt failed, such as `error` or `panic`.
    pub fail_reason: Option<String>,
    /// The latest value that the handler reported.
    pub progress: Option<Value>,
    pub meta: Option<Value>,
    pub started_at: Option<WallMs>,
    pub ended_at: Option<WallMs>,
}

impl JobInfo {
    /// A list contains only the fields that the request names.
    pub(super) const FIELDS: &[Field] = &[
        Field::Id,
        Field::State,
        Field::Status,
        Field::Title,
        Field::Index,
        Field::Params,
        Field::Kind,
        Field::Queue,
        Field::Attempts,
        Field::FailReason,
        Field::Progress,
        Field::Meta,
        Field::StartedAt,
        Field::EndedAt,
    ];
}

impl JobStatus {
    /// Returns whether the job will not succeed unless a user retries the job.
    pub fn is_unsuccessful(self) -> bool {
        matches!(self, Self::Buried | Self::Error | Self::Canceled)
    }

    /// Returns the state of a record that has only a status.
    pub(super) fn likely_state(self) -> JobState {
        match self {
            Self::Queued | Self::Blocked | Self::Unknown => JobState::Waiting,
            Self::Delayed => JobState::Scheduled,
            Self::Reserved | Self::Running | Self::Canceling => JobState::Running,
            Self::Success => JobState::Succeeded,
            Self::Buried | Self::Error => JobState::Failed,
            Self::Canceled => JobState::Canceled,
        }
    }

    pub(super) fn of_record(status: &raftq_api::JobStatus) -> Self {
        Self::deserialize(StrDeserializer::<serde_json::Error>::new(status.name())).unwrap_or(Self::Unknown)
    }
}

impl fmt::Display for JobStatus {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

fn known_state<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<JobState>, D::Error> {
    Ok(Option::<MaybeKnown<JobState>>::deserialize(deserializer)?.and_then(|state| state.known()))
}
