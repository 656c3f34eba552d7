//! Responses about one job, and the partial job types of earlier releases. [`JobRecord`](crate::JobRecord) has more.
//!
//! A response contains only the requested fields, and nodes of other releases have other fields. Every field therefore
//! has a default, and statuses are strings, so that an unknown status still decodes.

use raftq_types::job::{LeasePhase, PRECEDING_OP, Suspension};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::job_record::null_as_default;
#[cfg(test)]
use crate::openapi::schema;
use crate::{JobState, MaybeKnown};
use crate::{ResourceAmounts, WaitReasonView, inferred_facts};

/// The commonly used fields of a job. Prefer [`JobRecord`](crate::JobRecord), which has more.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct JobView {
    pub id: u64,
    /// Whether a list entry stands for a requested ID that does not exist.
    pub missing: bool,
    pub status: Option<String>,
    pub queue: Option<String>,
    pub name: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub groups: Vec<String>,
    pub effective_needs: Option<EffectiveNeedsView>,
    pub rerun_on_loss: Option<bool>,
    #[serde(deserialize_with = "null_as_default")]
    pub ops: Vec<OpView>,
    pub exit_code: Option<i64>,
    pub fail_reason: Option<String>,
    pub received_at: Option<u64>,
    pub started_at: Option<u64>,
    pub ended_at: Option<u64>,
    pub changed_at: Option<u64>,
    /// When a delayed job is due.
    pub ready_at: Option<u64>,
    pub archived: bool,
    pub version: u64,
    #[serde(deserialize_with = "null_as_default")]
    pub blocked_by: Vec<BlockerView>,
    /// Human-readable reasons why the job is waiting.
    #[serde(deserialize_with = "null_as_default")]
    pub held_by: Vec<String>,
    /// The number of similar jobs that this job represents in a list.
    pub similar: Option<u64>,
    pub tenant: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub resources: ResourceAmounts,
    pub max_fails: Option<u32>,
    /// Older nodes send only `held_by`, and omit this field and the following fields.
    #[serde(deserialize_with = "null_as_default")]
    pub wait_reasons: Vec<WaitReasonView>,
    /// Why the status is `buried`.
    pub suspended: Option<Suspension>,
    pub failed_at: Option<u64>,
    /// The job that took over this job's work.
    pub replaced_by: Option<u64>,
    pub lease_phase: Option<LeasePhase>,
    /// The signal that terminated the last attempt.
    pub signal: Option<i32>,
    /// Whether the last attempt started a process.
    pub process_started: Option<bool>,
}

/// The resources that the scheduler assumes for a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct EffectiveNeedsView {
    pub ram_mb: Option<u64>,
    pub disk_mb: Option<u64>,
    pub time_s: Option<u64>,
}

/// One op of a job. `args`, `body` and `result` are the user's JSON, and are null if absent.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct OpView {
    pub kind: Option<String>,
    pub args: Value,
    pub body: Value,
    pub status: Option<String>,
    pub result: Value,
    pub attempts: Option<u64>,
    pub retries_left: Option<u64>,
    pub lost: Option<u64>,
    /// When the current attempt's command started.
    pub exec_at: Option<u64>,
    /// Present while a worker holds the op, like `worker`, `host` and `heard_at`.
    pub lease: Option<u64>,
    pub worker: Option<String>,
    pub host: Option<String>,
    /// When the worker claimed the op or last renewed the lease.
    pub heard_at: Option<u64>,
    /// The signal that terminated the last attempt.
    pub signal: Option<i32>,
    /// Whether the last attempt started a process.
    pub process_started: Option<bool>,
    /// The retained attempts, oldest first.
    #[serde(deserialize_with = "null_as_default")]
    pub history: Vec<AttemptView>,
}

/// A finished attempt of an op.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct AttemptView {
    pub attempt: u64,
    pub lease: Option<u64>,
    pub worker: Option<String>,
    pub host: Option<String>,
    pub pid: Option<u64>,
    pub started_at: Option<u64>,
    pub ended_at: Option<u64>,
    pub exit_code: Option<i64>,
    pub fail_reason: Option<String>,
    pub error: Option<String>,
    pub wall_ms: Option<u64>,
    pub cpu_ms: Option<u64>,
    pub peak_ram_mb: Option<u64>,
    pub stdout: Option<String>,
    pub stderr: Option<String>,
    /// Older nodes omit this field. [`Self::terminating_signal`] works with every node.
    pub signal: Option<i32>,
    pub process_started: Option<bool>,
    /// One line that explains a failure. Older nodes omit this field.
    pub summary: Option<String>,
}

#[cfg(test)]
schema::same_as!(BlockerView, full::BlockerView);

#[cfg(test)]
schema::same_as!(full::BlockerView, crate::full::BlockerRecord);

super::messages! {
    /// Why a job is not running.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default)]
    #[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Why"))]
    pub struct WhyResponse {
        /// The jobs that this job waits for.
        pub blocked_by: Vec<BlockerView>,
        pub id: u64,
        /// When a delayed job will be queued.
        pub ready_at: Option<u64>,
        #[cfg_attr(test, schemars(with = "crate::StatusName"))]
        pub status: String,
        pub version: u64,
        /// A copy of `explanation`, which clients of version 0.15.0 require.
        pub why: Vec<String>,
        /// The obstacles, the last failure and a hint, for people.
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub explanation: Vec<String>,
        /// Why the job is not running.
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub wait_reasons: Vec<WaitReasonView>,
        /// The jobs at the ends of the dependency chains that this job waits for.
        #[cfg_attr(test, schemars(transform = schema::optional))]
        pub root_causes: Vec<RootCauseView>,
    } adds {
        /// The state that goes with `status`. Absent if the node cannot tell which of two states the job had.
        pub state: Option<MaybeKnown<JobState>>,
    }

    /// A job that another job waits for.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default)]
    pub struct BlockerView {
        pub id: u64,
        /// Null if the job finished while the node built the response.
        pub status: Option<String>,
    } adds {
        /// The state that goes with `status`. Absent if the node cannot tell which of two states the job had.
        pub state: Option<MaybeKnown<JobState>>,
    }

    /// A job that another job waits for, directly or indirectly, and that does not itself wait for a job.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default)]
    #[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RootCause"))]
    pub struct RootCauseView {
        pub id: u64,
        #[cfg_attr(test, schemars(with = "crate::StatusName"))]
        pub status: String,
        pub suspended: Option<Suspension>,
        /// Why the job is not running.
        pub wait_reasons: Vec<WaitReasonView>,
    } adds {
        /// The state that goes with `status`. Absent if the node cannot tell which of two states the job had.
        pub state: Option<MaybeKnown<JobState>>,
    }
}

/// The text and attempt number in the response of `GET /v1/jobs/{id}/output`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct OutputView {
    /// Zero if the job has not run yet.
    pub attempt: Option<u64>,
    pub stdout: Option<String>,
    pub stderr: Option<String>,
}

/// The response of an action on one job. Some actions omit the job.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct JobActionResponse {
    pub job: Option<JobView>,
    pub changed: Option<bool>,
    /// The other jobs that a cancel also ended.
    pub dependents: Vec<u64>,
}

impl JobView {
    /// Returns the last attempt that actually ran.
    pub fn last_attempt(&self) -> Option<&AttemptView> {
        self.ops.iter().rev().find_map(|op| op.history.iter().rfind(|attempt| attempt.has_run()))
    }
}

impl AttemptView {
    /// Returns the signal that terminated the process, also if an older node sent the attempt.
    pub fn terminating_signal(&self) -> Option<i32> {
        self.signal.or_else(|| inferred_facts::signal(self.fail_reason.as_deref(), self.error.as_deref()))
    }

    /// Returns false for the attempt of an op after a failed op, which only copies the failure.
    pub fn has_run(&self) -> bool {
        self.fail_reason.as_deref() != Some(PRECEDING_OP)
    }
}

impl JobActionResponse {
    /// Returns the job's status after the action.
    pub fn status(&self) -> Option<&str> {
        self.job.as_ref()?.status.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn decode_with_nulls_and_unknown_fields_uses_defaults() {
        let job = json!({ "id": 7, "status": "future", "groups": null, "ops": null, "added_later": 1 });
        let expected = JobView { id: 7, status: Some("future".into()), ..JobView::default() };
        assert_eq!(JobView::deserialize(job).unwrap(), expected);
    }

    #[test]
    fn last_attempt_after_failed_op_skips_copied_failure() {
        let ops = json!([{ "history": [{ "exit_code": 3 }] }, { "history": [{ "fail_reason": PRECEDING_OP }] }]);
        let job = JobView::deserialize(json!({ "ops": ops })).unwrap();
        assert_eq!(job.last_attempt().unwrap().exit_code, Some(3));
    }
}
