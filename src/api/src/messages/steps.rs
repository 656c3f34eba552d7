//! The steps of workflows as workers record them and as readers see them.

use std::{fmt, sync::Arc};

use raftq_types::{
    command::BatchItem,
    cycles::reject_in_request as reject_cycles,
    ids::{JobId, WallMs},
    job::OnFailure,
    limits,
    refusal::Refusal,
    workflow::{AnnouncedStep, ClosedStep, Divergence, NewStep, NewSteps, StepAction, StepCause, StepStatus, StepType},
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::job_status::JobStatus;
#[cfg(test)]
use crate::openapi::schema;
use crate::{
    Spec,
    json::{decode::decode, lossy_text, object, raw::validate_optional_json},
};

/// A step to record. The accepted fields depend on `type`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StepSpec {
    /// Identifies the step within its op.
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub name: Arc<str>,
    #[serde(rename = "type")]
    pub step_type: StepType,
    /// For `run`: any JSON value of at most 2 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<RawValue>>,
    /// The final error, instead of a result. Longer text is
    /// truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::TEXT_BYTES_MAX), transform = schema::truncated))]
    pub error: Option<Box<str>>,
    /// For a step that ends with this call: the run time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = schema::NUMBER_MAX)))]
    pub wall_ms: Option<u64>,
    /// For `children`: the jobs to submit and wait for. Their `on_failure` defaults to `error`.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(with = "Vec<crate::Spec>", length(max = limits::JOBS_PER_REQUEST_MAX)))]
    pub jobs: Vec<Box<RawValue>>,
    /// For `children`: identifies their kinds and arguments, so that a replay can compare them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(max = limits::STEP_DIGEST_BYTES_MAX)))]
    pub digest: Option<Box<str>>,
    /// For `sleep`: the duration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX)))]
    pub ms: Option<u64>,
    /// For `signal`: the name of the signal. The default is the step's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<Arc<str>>,
    /// For `signal`: how long to wait. The default is forever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX)))]
    pub timeout_ms: Option<u64>,
    /// Gives up on the step, even if it has an outcome.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub abandoned: bool,
    /// For a `children` step that fails or is abandoned: the number of its jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::JOBS_PER_REQUEST_MAX)))]
    pub children: Option<u32>,
    /// With `error`: the name of its class. Longer text is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::NAME_BYTES_MAX), transform = schema::truncated))]
    pub error_type: Option<Box<str>>,
    /// With `error` or `abandoned`: the cause, as a word. Longer text is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::NAME_BYTES_MAX), transform = schema::truncated))]
    pub reason: Option<Box<str>>,
    /// With `error`: any JSON value of at most 64 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RawValue>>,
}

/// A step that is running, or is about to start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RunningStepSpec {
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub name: Arc<str>,
    /// Replaces the job's retries during this step. A lost or interrupted attempt then uses one too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::RETRIES_MAX)))]
    pub retries: Option<u32>,
}

impl From<RunningStepSpec> for AnnouncedStep {
    fn from(step: RunningStepSpec) -> Self {
        Self { name: step.name, retries: step.retries }
    }
}

/// How a replay has differed from its job's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Divergence"))]
pub struct DivergenceView {
    /// The steps that the code has skipped or changed.
    #[serde(default, deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::DIVERGED_STEPS_MAX)))]
    pub steps: Vec<Arc<str>>,
    /// What differs, and how to repair it. Longer text is truncated.
    #[cfg_attr(test, schemars(length(max = limits::TEXT_BYTES_MAX), transform = schema::truncated))]
    pub message: Box<str>,
}

impl From<&Divergence> for DivergenceView {
    fn from(divergence: &Divergence) -> Self {
        Self { steps: divergence.steps.clone(), message: divergence.message.clone() }
    }
}

impl From<DivergenceView> for Divergence {
    fn from(DivergenceView { steps, mut message }: DivergenceView) -> Self {
        lossy_text::keep_start(&mut message, limits::TEXT_BYTES_MAX);
        Self { steps, message }
    }
}

/// `pending`: the step has an undo that has not run. `done`: it has run. `unknown`: the step's worker could not declare
/// an undo, so only a replay can tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub enum UndoStatus {
    Pending,
    Done,
    Unknown,
}

/// A state of a job's history. Workers treat its text as opaque.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepVersion {
    /// A part of the cluster's ID. A restored cluster has a new ID, and its histories can diverge from the old ones.
    pub cluster: u64,
    pub generation: u32,
    pub change: u32,
}

impl StepVersion {
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster, rest) = text.split_once('-')?;
        let (generation, change) = rest.split_once('-')?;
        let cluster = u64::from_str_radix(cluster, 16).ok()?;
        Some(Self { cluster, generation: generation.parse().ok()?, change: change.parse().ok()? })
    }

    /// Returns whether `later` is the same state, or a later state of the same history.
    pub fn leads_to(self, later: Self) -> bool {
        self.cluster == later.cluster && self.generation == later.generation && self.change <= later.change
    }
}

impl fmt::Display for StepVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{}-{}", self.cluster, self.generation, self.change)
    }
}

/// Converts the steps of a lease call to the core's type.
pub(super) fn to_new_steps(specs: Vec<StepSpec>) -> Result<NewSteps, Refusal> {
    // Count first, so that an oversized call is rejected before its jobs are decoded.
    limits::check_count("jobs", specs.iter().map(|spec| spec.jobs.len()).sum(), limits::JOBS_PER_REQUEST_MAX)?;
    let mut new = NewSteps::default();
    for (at, spec) in specs.into_iter().enumerate() {
        new.jobs.extend(spec.jobs.iter().map(|raw| decode_child(raw)));
        new.steps.push(spec.into_step().map_err(|refusal| refusal.within(&format!("steps[{at}]")))?);
    }
    reject_cycles(&mut new.jobs);
    // Oversized values must not reach the log.
    new.check()?;
    Ok(new)
}

/// A failed child finishes by default, because its parent handles the failure.
fn decode_child(raw: &RawValue) -> BatchItem {
    let mut spec = decode::<Spec>(raw.get().as_bytes())?;
    spec.on_failure.get_or_insert(OnFailure::Error);
    spec.into_queue().map(Arc::new).map_err(Refusal::short)
}

impl StepSpec {
    fn into_step(mut self) -> Result<NewStep, Refusal> {
        self.check_fields()?;
        if let Some(error) = &mut self.error {
            lossy_text::keep_start(error, limits::TEXT_BYTES_MAX);
        }
        let cause = self.take_cause()?;
        let wall_ms = self.wall_ms.unwrap_or(0);

        // Older feature levels can store only the plain error of a `run` step.
        let is_plain_run = self.step_type == StepType::Run && cause == StepCause::default();
        let action = match self.step_type {
            step_type if self.abandoned || (self.error.is_some() && !is_plain_run) => {
                let children = self.children.unwrap_or(0);
                StepAction::Close(Box::new(ClosedStep { step_type, children, wall_ms, error: self.error, cause }))
            }
            StepType::Children => StepAction::Children { count: self.jobs.len() as u32 },
            StepType::Sleep => {
                StepAction::Sleep { ms: self.ms.ok_or_else(|| Refusal::invalid("ms", "expected a duration"))? }
            }
            StepType::Signal => StepAction::Signal {
                name: self.signal.unwrap_or_else(|| self.name.clone()),
                timeout_ms: self.timeout_ms,
            },
            _ => {
                let result = validate_optional_json("result", self.result)?;
                StepAction::Run { outcome: self.error.map_or(Ok(result), Err), wall_ms }
            }
        };

        Ok(NewStep { name: self.name, action })
    }

    fn take_cause(&mut self) -> Result<StepCause, Refusal> {
        for text in [&mut self.error_type, &mut self.reason].into_iter().flatten() {
            lossy_text::keep_start(text, limits::NAME_BYTES_MAX);
        }
        let data = validate_optional_json("data", self.data.take())?;
        Ok(StepCause { error_type: self.error_type.take(), reason: self.reason.take(), data })
    }

    fn check_fields(&self) -> Result<(), Refusal> {
        if self.result.is_some() && self.error.is_some() {
            return Err(Refusal::invalid("error", "expected a result or an error, not both"));
        }

        let is_closed = self.abandoned || self.error.is_some();
        let is_open = |step_type| self.step_type == step_type && !is_closed;
        // For each field: its name, whether it is present, and whether the step allows it.
        let fields = [
            ("result", self.result.is_some(), is_open(StepType::Run)),
            ("error", self.error.is_some(), !self.abandoned),
            ("wall_ms", self.wall_ms.is_some(), is_closed || self.step_type == StepType::Run),
            ("jobs", !self.jobs.is_empty(), is_open(StepType::Children)),
            ("digest", self.digest.is_some(), self.step_type == StepType::Children),
            ("ms", self.ms.is_some(), is_open(StepType::Sleep)),
            ("signal", self.signal.is_some(), is_open(StepType::Signal)),
            ("timeout_ms", self.timeout_ms.is_some(), is_open(StepType::Signal)),
            ("children", self.children.is_some(), is_closed && self.step_type == StepType::Children),
            ("error_type", self.error_type.is_some(), self.error.is_some()),
            ("reason", self.reason.is_some(), is_closed),
            ("data", self.data.is_some(), self.error.is_some()),
        ];

        match fields.into_iter().find(|(_, is_present, is_allowed)| *is_present && !is_allowed) {
            Some((field, ..)) if is_closed => {
                Err(Refusal::invalid(field, format!("a step that ends in this way does not accept {field}")))
            }
            Some((field, ..)) => Err(Refusal::invalid(field, format!("a step of this type does not accept {field}"))),
            None => Ok(()),
        }
    }
}

/// A part of a job's steps. The pages list all steps first, and then their children.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StepPage {
    /// In the order in which they were first recorded, or with `since`, in which they last changed.
    pub steps: Vec<StepRecord>,
    /// By step, and then by index.
    pub children: Vec<ChildRecord>,
    /// The `after` parameter for the next page, or null after the last page.
    pub next: Option<String>,
    /// On the last page for a worker with step outcomes: the `since` parameter for its next read or call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// On the first page: `since` does not belong to this history, so the pages list all steps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reset: bool,
    /// The read returned early, because a queue in `yield_to` has a job that is ready to run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub contended: bool,
    /// On the first page of a history that is read without a lease: the `scheduled_at` of the job's grants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled_at: Option<WallMs>,
}

/// Compares the JSON forms, because raw JSON values have no equality of their own.
impl PartialEq for StepPage {
    fn eq(&self, other: &Self) -> bool {
        serde_json::to_vec(self).ok() == serde_json::to_vec(other).ok()
    }
}

/// One step of a workflow.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Step"))]
pub struct StepRecord {
    /// The index of the op that recorded the step.
    pub op: u32,
    pub name: Arc<str>,
    #[serde(rename = "type")]
    pub step_type: StepType,
    pub status: StepStatus,
    /// Ascends in the order in which the job's steps were first stored.
    #[serde(default)]
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub position: u32,
    /// For a worker: a replay need not call this step. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
    /// Absent if the step has no undo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<UndoStatus>,
    /// The digest that the worker has sent with a `children` step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Box<str>>,
    /// A replay must deliver concurrent outcomes in ascending order. Absent if the step has no outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<u64>,
    /// The result of a `run` step, or the value of a signal. Absent if null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<RawValue>>,
    /// The error that the worker recorded, and its class, reason and data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Box<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_type: Option<Box<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Box<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RawValue>>,
    /// The number of jobs of a `children` step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub children: Option<u32>,
    /// The signal that the step waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<Arc<str>>,
    /// When an open sleep ends, or an open wait for a signal times out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallMs>,
    pub started_at: WallMs,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<WallMs>,
}

/// A job that a step waits for, with the parent's copy of its outcome.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StepChild"))]
pub struct ChildRecord {
    /// The op and name of the step.
    pub op: u32,
    pub step: Arc<str>,
    /// The job's position in the step's `jobs`.
    pub index: u32,
    pub id: JobId,
    /// `success`, `error` or `canceled`. Null if the step has not received an outcome.
    pub status: Option<JobStatus>,
    /// Absent if null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<RawValue>>,
    /// The reason of the last attempt, `deleted`, or `result_too_large` if the result did not fit into the parent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fail_reason: Option<Box<str>>,
    /// The start of the last attempt's error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Box<str>>,
    /// The job's `error_line`, if the job has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<Box<str>>,
    /// The time from the job's first start until its outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_ms: Option<u64>,
    /// The state that goes with `status`. Absent if the node cannot tell which of two states the job had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<crate::MaybeKnown<crate::JobState>>,
}

/// Why a workflow has no attempts left.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FinalRun"))]
pub struct FinalRunView {
    /// The failure reason of the last attempt, such as `time` or `lost_contact`, or `canceled`.
    pub reason: Box<str>,
    /// One line that describes the cause.
    pub error: Box<str>,
}
