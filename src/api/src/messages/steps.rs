//! The steps of workflows as workers record them and as readers see them, and signals.

use std::sync::Arc;

use raftq_types::{
    command::BatchItem,
    cycles::reject_in_request as reject_cycles,
    ids::{JobId, WallMs},
    job::OnFailure,
    limits,
    refusal::Refusal,
    workflow::{NewStep, NewSteps, Signal, StepAction, StepStatus, StepType},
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
    /// For `run`: the final error, instead of a result. Longer text is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::TEXT_BYTES_MAX), transform = schema::truncated))]
    pub error: Option<Box<str>>,
    /// For `run`: the run time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = schema::NUMBER_MAX)))]
    pub wall_ms: Option<u64>,
    /// For `children`: the jobs to submit and wait for. Their `on_failure` defaults to `error`.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "object::short_list_or_absent")]
    #[cfg_attr(test, schemars(with = "Vec<crate::Spec>", length(max = limits::JOBS_PER_REQUEST_MAX)))]
    pub jobs: Vec<Box<RawValue>>,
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
    fn into_step(self) -> Result<NewStep, Refusal> {
        self.check_fields()?;
        let action = match self.step_type {
            StepType::Children => StepAction::Children { count: self.jobs.len() as u32 },
            StepType::Sleep => {
                StepAction::Sleep { ms: self.ms.ok_or_else(|| Refusal::invalid("ms", "expected a duration"))? }
            }
            StepType::Signal => StepAction::Signal {
                name: self.signal.unwrap_or_else(|| self.name.clone()),
                timeout_ms: self.timeout_ms,
            },
            _ => {
                let outcome = match self.error {
                    Some(mut error) => {
                        lossy_text::keep_start(&mut error, limits::TEXT_BYTES_MAX);
                        Err(error)
                    }
                    None => Ok(validate_optional_json("result", self.result)?),
                };
                StepAction::Run { outcome, wall_ms: self.wall_ms.unwrap_or(0) }
            }
        };
        Ok(NewStep { name: self.name, action })
    }

    fn check_fields(&self) -> Result<(), Refusal> {
        if self.result.is_some() && self.error.is_some() {
            return Err(Refusal::invalid("error", "expected a result or an error, not both"));
        }
        let fields = [
            ("result", self.result.is_some(), StepType::Run),
            ("error", self.error.is_some(), StepType::Run),
            ("wall_ms", self.wall_ms.is_some(), StepType::Run),
            ("jobs", !self.jobs.is_empty(), StepType::Children),
            ("ms", self.ms.is_some(), StepType::Sleep),
            ("signal", self.signal.is_some(), StepType::Signal),
            ("timeout_ms", self.timeout_ms.is_some(), StepType::Signal),
        ];
        match fields.into_iter().find(|(_, is_present, owner)| *is_present && *owner != self.step_type) {
            Some((field, ..)) => Err(Refusal::invalid(field, format!("a step of this type does not accept {field}"))),
            None => Ok(()),
        }
    }
}

/// A part of a job's steps. The pages list all steps first, and then their children.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StepPage {
    /// In the order in which they were first recorded.
    pub steps: Vec<StepRecord>,
    /// By step, and then by index.
    pub children: Vec<ChildRecord>,
    /// The `after` parameter for the next page, or null after the last page.
    pub next: Option<String>,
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
    /// A replay must deliver concurrent outcomes in ascending order. Absent if the step has no outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<u64>,
    /// The result of a `run` step, or the value of a signal. Absent if null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<RawValue>>,
    /// The final error of a `run` step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Box<str>>,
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
    /// The time from the job's first start until its outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_ms: Option<u64>,
}

/// A message for a job's step that waits for it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Signal"))]
pub struct SignalRequest {
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub name: Arc<str>,
    /// Any JSON value of at most 2 MiB. The default is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Box<RawValue>>,
    /// The job accepts only the first signal with this key, for as long as the job exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1, max = limits::NAME_BYTES_MAX)))]
    pub key: Option<Box<str>>,
}

impl SignalRequest {
    /// Converts the request to the core's type.
    #[doc(hidden)]
    pub fn into_queue(self) -> Result<Signal, Refusal> {
        let signal = Signal { name: self.name, value: validate_optional_json("value", self.value)?, key: self.key };
        signal.check().map(|()| signal)
    }
}
