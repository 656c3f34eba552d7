//! A human-readable summary of a job's steps. The summary has a bounded size, regardless of the workflow's size.

use raftq_types::{
    ids::{JobId, WallMs},
    job::{JobState, Suspension},
    workflow::{StepStatus, StepType},
};
use serde::{Deserialize, Serialize};

use super::{
    groups::GroupCountsView,
    job_status::{JobStatus, MaybeKnown},
    steps::{DivergenceView, FinalRunView, UndoStatus},
};
#[cfg(test)]
use crate::openapi::schema;

/// The most relevant steps of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WorkflowSummary {
    /// Up to 100 steps, in order. The steps that succeeded are omitted first, starting with the oldest.
    pub steps: Vec<StepSummary>,
    /// The number of steps that are not listed.
    pub omitted: u32,
    /// The steps that have started and have no outcome. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub running: Vec<RunningStepSummary>,
    /// Present until the final run has recorded its cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub final_run: Option<FinalRunView>,
    /// Whether the job was canceled, and finishes when its compensation does. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compensating: bool,
    /// Present while the job's code does not repeat its history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diverged: Option<DivergenceView>,
    /// The number of steps that a cancellation would undo, or that remain to be undone.
    #[serde(default)]
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub pending_undos: u32,
    /// Whether the job is undoing its steps, or has failed to do so.
    #[serde(default)]
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub undoing: bool,
    /// The first step that the job has undone. A retry must start from that step or an earlier one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_undone: Option<String>,
    /// Up to 100 names of signals that no handler has received. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signals: Vec<StoredSignalSummary>,
    /// The failed step whose stored failure a plain retry would only replay. A retry with `from_step` runs it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_failure: Option<String>,
}

/// A step that has started and has no outcome.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RunningStepSummary {
    pub name: String,
    pub status: RunningStepStatus,
    /// When the worker reported the step.
    pub started_at: WallMs,
    /// The step's own retry limit.
    pub retries: Option<u32>,
}

/// `retrying`: the step's attempt has ended, and it runs again. `interrupted`: the job has no attempts left, or was
/// canceled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum RunningStepStatus {
    Running,
    Retrying,
    Interrupted,
}

/// The stored signals with one name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StoredSignalSummary {
    pub name: String,
    pub count: u32,
}

/// A step with its most relevant children.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StepSummary {
    /// The index of the op that recorded the step.
    pub op: u32,
    pub name: String,
    #[serde(rename = "type")]
    pub step_type: StepType,
    pub status: StepStatus,
    /// Absent if the step has no undo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<UndoStatus>,
    pub started_at: WallMs,
    pub ended_at: Option<WallMs>,
    /// When an open sleep ends, or an open wait for a signal times out.
    pub until: Option<WallMs>,
    /// The signal that the step waits for.
    pub signal: Option<String>,
    /// The start of the result's JSON text, or of the signal's value.
    pub result_preview: Option<String>,
    /// The start of the error that the worker recorded.
    pub error: Option<String>,
    /// The number of children in each state. Null unless the type is `children`.
    pub counts: Option<GroupCountsView>,
    /// Up to 20 children. Those that failed come first, and those that succeeded come last.
    pub children: Vec<ChildSummary>,
}

/// A job that a step waits for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChildSummary {
    pub id: JobId,
    /// The job's name, or else its kind. Null if the job was deleted, or the token cannot see it.
    pub name: Option<String>,
    /// The outcome that the step has received, or else the job's current status. Null if neither is available.
    pub status: Option<JobStatus>,
    /// Absent if `status` is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MaybeKnown<JobState>>,
    /// Why the job does not run until someone acts.
    pub suspended: Option<Suspension>,
    /// The time from the job's first start until its outcome.
    pub run_ms: Option<u64>,
    /// The start of the result's JSON text.
    pub result_preview: Option<String>,
    pub fail_reason: Option<String>,
    /// The start of the last attempt's error.
    pub error: Option<String>,
    /// The job's `error_line`, if the job has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
}
