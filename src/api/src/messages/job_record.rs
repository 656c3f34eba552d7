//! The parts of a [`JobRecord`], and the facts that clients derive from a record. `job_fields` lists its fields.

use raftq_types::{
    ids::{JobId, LeaseId, WallMs},
    job::{LeasePhase, PRECEDING_OP, Suspension},
};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, value::RawValue};

use super::{
    field_type::{FieldType, Filterable, ValueKind, field_type_of, filterable},
    job_fields::JobRecord,
    job_status::{JobStatus, MaybeKnown},
};
#[cfg(test)]
use crate::openapi::schema;
use crate::{Body, Cores, Depends, JobState, Priority};

filterable! {
    /// One step of a job.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    #[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "JobOp"))]
    pub struct OpRecord {
        /// The op's position, starting at 0.
        pub index: u32,
        /// The type of work.
        pub kind: String,
        /// The arguments, as submitted.
        #[serde(skip_serializing_if = "UserJson::is_null")]
        pub args: UserJson,
        /// The input as text or bytes, instead of `args`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub body: Option<Body>,
        /// The time limit of each attempt. A command has its limit in `args`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub timeout_s: Option<serde_json::Number>,
        /// The jobs that must finish first.
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub depends: Vec<Depends>,
        /// Lower numbers run first.
        pub priority: i64 as Priority,
        /// The op's status.
        pub status: JobStatus,
        /// The op's result, or null. If the op submitted jobs, the result's `jobs` field lists them.
        pub result: UserJson,
        /// The number of attempts that have started.
        pub attempts: u32,
        /// The number of remaining retries.
        pub retries_left: u32,
        /// The number of lost attempts.
        pub lost: u32,
        /// When a worker claimed the op.
        pub started_at: Option<u64> as Option<WallMs>,
        /// When the command started.
        pub exec_at: Option<u64> as Option<WallMs>,
        /// When the op finished.
        pub ended_at: Option<u64> as Option<WallMs>,
        /// Present while a worker holds the op.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub lease: Option<LeaseId>,
        /// Present while a worker holds the op.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub worker: Option<String>,
        /// Null if the worker reported no host.
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub host: Option<String>,
        /// The command's process ID once known, otherwise the worker's. Null if not reported.
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub pid: Option<u32>,
        /// When the worker claimed the job or last renewed the lease. Absent if the leader's pool holds the job.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub heard_at: Option<u64> as Option<WallMs>,
        /// The signal that terminated the last attempt.
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub signal: Option<i32>,
        /// Whether the last attempt started a process. Null if unknown.
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub process_started: Option<bool>,
        /// The last 10 attempts, oldest first.
        pub history: Vec<AttemptRecord>,
    }

    /// One run of an op.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default)]
    #[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Attempt"))]
    pub struct AttemptRecord {
        /// The attempt number, starting at 1, or 0 if the run did not count as an attempt.
        pub attempt: u32,
        /// Null if no worker held the job.
        pub lease: Option<LeaseId>,
        /// Null if no worker held the job.
        pub worker: Option<String>,
        /// Null if the worker reported no host.
        pub host: Option<String>,
        /// The command's process ID, if any.
        pub pid: Option<u32>,
        /// When the attempt started.
        pub started_at: Option<u64> as Option<WallMs>,
        /// When the attempt finished.
        pub ended_at: Option<u64> as Option<WallMs>,
        /// Null if no command exited normally.
        pub exit_code: Option<i32>,
        /// The cause of the failure, as a word. Null after a success.
        pub fail_reason: Option<String>,
        /// The error message.
        pub error: Option<String>,
        /// One line that explains a failure: the worker's summary, or else the last line of standard error, of `error` or
        /// of standard output.
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub summary: Option<String>,
        /// The run time.
        pub wall_ms: Option<u64>,
        /// The CPU time.
        pub cpu_ms: Option<u64>,
        /// The peak memory.
        pub peak_ram_mb: Option<u64>,
        /// Standard output, possibly truncated.
        pub stdout: Option<String>,
        /// Standard error, possibly truncated.
        pub stderr: Option<String>,
        /// The shell that ran the command.
        pub shell: Option<String>,
        /// The signal that terminated the attempt.
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub signal: Option<i32>,
        /// Whether the attempt started a process. Null if unknown.
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub process_started: Option<bool>,
        /// The GPUs that the attempt used. Omitted if empty.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub gpus: Vec<String>,
        /// The position in the op's whole history, from 1. Unlike `attempt`, it also counts interrupted runs, and is
        /// never reused. Absent if no worker held the job.
        #[cfg_attr(test, schemars(transform = schema::list_marker))]
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub run: Option<u32>,
    }

    /// A job that another job waits for.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default)]
    #[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Blocker"))]
    pub struct BlockerRecord {
        /// The job ID.
        pub id: JobId,
        /// Null if the job finished while the node built the response.
        pub status: Option<JobStatus>,
        /// The state that goes with `status`. Absent if the node cannot tell which of two states the job had.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub state: Option<MaybeKnown<JobState>>,
    }

    /// A reason that a user gave for an action on a job.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default)]
    #[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Reason"))]
    pub struct ReasonRecord {
        /// `submit`, or the user who gave the reason.
        pub source: String,
        /// The reason.
        pub text: String,
        /// Milliseconds since 1970.
        pub at_ms: u64 as WallMs,
    }

    /// A job's resource requests. Unlike [`NeedsSpec`](crate::NeedsSpec), this type ignores unknown fields.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default)]
    pub struct NeedsRecord {
        /// The number of CPU cores.
        pub cores: Cores,
        /// The memory.
        pub ram_mb: u64,
        /// The scratch disk space.
        pub disk_mb: u64,
        /// The expected run time.
        pub time_s: u64,
    }

    /// How a job has ended.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    #[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "JobOutcome"))]
    pub struct OutcomeRecord {
        /// The result of the last op, once that op has succeeded.
        pub result: UserJson,
        /// The worker's error message in the latest attempt.
        pub error: Option<String>,
        /// That error in one line, if the worker has sent one.
        pub summary: Option<String>,
    }

    /// The delay between a job's retries.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default)]
    pub struct BackoffRecord {
        /// The delay before the first retry.
        pub base_ms: u64,
        /// The maximum delay.
        pub cap_ms: u64,
    }
}

#[cfg(test)]
schema::same_as!(NeedsRecord, crate::NeedsSpec);

#[cfg(test)]
schema::same_as!(BackoffRecord, crate::Backoff);

/// A user's JSON as unparsed text, which preserves large numbers and the order of keys. `None` means null or absent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UserJson(pub Option<Box<RawValue>>);

#[cfg(test)]
schema::same_as!(UserJson, Value);

impl JobRecord {
    /// Returns the last attempt that actually ran. Requires the field `ops`.
    pub fn last_attempt(&self) -> Option<&AttemptRecord> {
        self.ops.iter().rev().find_map(|op| op.history.iter().rfind(|attempt| attempt.has_run()))
    }

    /// Returns the field `suspended` if this release knows its value.
    pub fn known_suspension(&self) -> Option<Suspension> {
        self.suspended.as_ref()?.known()
    }

    /// Returns the field `lease_phase` if this release knows its value.
    pub fn known_lease_phase(&self) -> Option<LeasePhase> {
        self.lease_phase.as_ref()?.known()
    }
}

impl AttemptRecord {
    /// Returns false for the attempt of an op after a failed op, which only copies the failure.
    pub fn has_run(&self) -> bool {
        self.fail_reason.as_deref() != Some(PRECEDING_OP)
    }
}

impl UserJson {
    /// Returns whether the value is null or absent.
    pub fn is_null(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the JSON text, which is `null` if the value is absent.
    pub fn text(&self) -> &str {
        self.0.as_deref().map_or("null", RawValue::get)
    }

    /// Decodes the JSON as a `T`.
    pub fn decode<'a, T: Deserialize<'a>>(&'a self) -> Result<T, serde_json::Error> {
        serde_json::from_str(self.text())
    }

    /// Parses the JSON. Returns null if a [`Value`] cannot represent it.
    pub fn to_value(&self) -> Value {
        self.decode().unwrap_or_default()
    }
}

impl PartialEq for UserJson {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

/// Nodes send null for fields of a spec that is no longer stored or that the caller cannot read.
pub(super) fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}
