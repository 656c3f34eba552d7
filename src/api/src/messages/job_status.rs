//! Statuses and other enumerations as clients decode them. A newer node can send values that this release lacks.

use std::fmt;

use raftq_types::job::{JobState, Status};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::job_actions::{StatusName, parse_status};
#[cfg(test)]
use crate::openapi::schema;

/// The status of a job or an op (docs/reference/jobs.md).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum JobStatus {
    /// Ready for a worker.
    Queued,
    /// Waiting for its delay or its retry backoff.
    Delayed,
    /// Waiting for other jobs.
    Blocked,
    /// Failed or on hold, until a user retries the job.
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
    /// The name of a status that a later release added, or an empty string if the response has no status.
    Unknown(String),
}

#[cfg(test)]
schema::same_as!(JobStatus, StatusName);

/// A value of the enumeration `T`, or the name of a value that a later release added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum MaybeKnown<T> {
    Known(T),
    Unknown(String),
}

#[cfg(test)]
impl<T: schemars::JsonSchema> schemars::JsonSchema for MaybeKnown<T> {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        T::schema_name()
    }

    fn schema_id() -> std::borrow::Cow<'static, str> {
        T::schema_id()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        T::json_schema(generator)
    }
}

impl JobStatus {
    /// Returns the job's state if this status permits no other. A `buried` job can be failed or on hold, for example.
    pub fn implied_state(&self) -> Option<MaybeKnown<JobState>> {
        let is_same = |permitted: &Status| permitted.name() == self.name();
        let mut states = JobState::ALL.into_iter().filter(|state| state.statuses().iter().any(is_same));
        let first = states.next();
        first.filter(|_| states.next().is_none()).map(Into::into)
    }

    /// The statuses of a job that will run without a user's action.
    pub const WAITING: [Self; 3] = [Self::Queued, Self::Delayed, Self::Blocked];
    /// The statuses of a job that a worker holds.
    pub const LEASED: [Self; 3] = [Self::Reserved, Self::Running, Self::Canceling];
    /// The statuses of a job that has finished.
    pub const FINAL: [Self; 3] = [Self::Success, Self::Error, Self::Canceled];
    /// The statuses of a job that has not finished.
    pub const LIVE: [Self; 7] =
        [Self::Queued, Self::Delayed, Self::Blocked, Self::Buried, Self::Reserved, Self::Running, Self::Canceling];

    /// Returns the status's name in the API, or `unknown` if the response has no status.
    pub fn name(&self) -> &str {
        let status = match self {
            Self::Queued => Status::Queued,
            Self::Delayed => Status::Delayed,
            Self::Blocked => Status::Blocked,
            Self::Buried => Status::Suspended,
            Self::Reserved => Status::Reserved,
            Self::Running => Status::Running,
            Self::Canceling => Status::Canceling,
            Self::Success => Status::Success,
            Self::Error => Status::Error,
            Self::Canceled => Status::Canceled,
            Self::Unknown(name) if name.is_empty() => return "unknown",
            Self::Unknown(name) => return name,
        };
        status.name()
    }

    /// Returns the `status` parameter that selects these statuses.
    pub fn join(statuses: &[Self]) -> String {
        statuses.iter().map(Self::name).collect::<Vec<_>>().join(",")
    }

    /// Returns whether the job is queued, delayed or blocked.
    pub fn is_waiting(&self) -> bool {
        Self::WAITING.contains(self)
    }

    /// Returns whether a worker holds the job.
    pub fn is_leased(&self) -> bool {
        Self::LEASED.contains(self)
    }

    /// Returns whether a worker has started the job and still holds it.
    pub fn is_executing(&self) -> bool {
        matches!(self, Self::Running | Self::Canceling)
    }

    /// Returns whether the job has finished.
    pub fn is_final(&self) -> bool {
        Self::FINAL.contains(self)
    }

    /// Returns whether the job is final or buried, so that waiting for it is pointless.
    pub fn is_settled(&self) -> bool {
        self.is_final() || *self == Self::Buried
    }
}

impl Default for JobStatus {
    fn default() -> Self {
        Self::Unknown(String::new())
    }
}

impl From<Status> for JobStatus {
    fn from(status: Status) -> Self {
        match status {
            Status::Queued => Self::Queued,
            Status::Delayed => Self::Delayed,
            Status::Blocked => Self::Blocked,
            Status::Suspended => Self::Buried,
            Status::Reserved => Self::Reserved,
            Status::Running => Self::Running,
            Status::Canceling => Self::Canceling,
            Status::Success => Self::Success,
            Status::Error => Self::Error,
            Status::Canceled => Self::Canceled,
        }
    }
}

impl From<StatusName> for JobStatus {
    fn from(status: StatusName) -> Self {
        status.0.into()
    }
}

impl From<&str> for JobStatus {
    fn from(name: &str) -> Self {
        parse_status(name).map_or_else(|| Self::Unknown(name.to_owned()), Self::from)
    }
}

impl fmt::Display for JobStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl Serialize for JobStatus {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for JobStatus {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(String::deserialize(deserializer)?.as_str().into())
    }
}

impl<T: Copy> MaybeKnown<T> {
    /// Returns the value if this release knows it.
    pub fn known(&self) -> Option<T> {
        match self {
            Self::Known(value) => Some(*value),
            Self::Unknown(_) => None,
        }
    }
}

impl<T> From<T> for MaybeKnown<T> {
    fn from(value: T) -> Self {
        Self::Known(value)
    }
}
