//! The steps of a durable workflow (docs/reference/workflows.md).
//!
//! A step is either code whose outcome the worker records, or a *wait* whose outcome the cluster decides. Each step is
//! a separate row, and a job holds only the counters in [`Workflow`].

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    command::BatchItem,
    ids::{ClusterMs, JobId, WallMs},
    job::{Json, Status},
    limits::{self, check_count, check_name, check_range, check_text},
    refusal::{Constraint, Refusal},
};

/// The steps that one lease call records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSteps {
    pub steps: Vec<NewStep>,
    /// The jobs of all [`StepAction::Children`] steps, in order.
    pub jobs: Vec<BatchItem>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewStep {
    pub name: Arc<str>,
    pub action: StepAction,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepAction {
    /// Code that has run, with its result or its final error.
    Run {
        outcome: Result<Option<Json>, Box<str>>,
        wall_ms: u64,
    },
    /// Submits the next `count` of [`NewSteps::jobs`], and waits until all of them have ended.
    Children {
        count: u32,
    },
    Sleep {
        ms: u64,
    },
    Signal {
        name: Arc<str>,
        timeout_ms: Option<u64>,
    },
}

/// What a step does: `run` records the outcome of code, and the other types wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub enum StepType {
    #[default]
    Run,
    Children,
    Sleep,
    Signal,
}

/// `canceled`: the job or op ended during the wait. `reopened`: the step had failed, and the job was retried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub enum StepStatus {
    #[default]
    Waiting,
    Success,
    Error,
    Timeout,
    Canceled,
    Reopened,
}

/// A stored step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub op: u32,
    pub name: Arc<str>,
    pub step_type: StepType,
    pub status: StepStatus,
    /// The position of the outcome among the job's outcomes ([`Workflow::next_order`]).
    pub order: Option<u64>,
    pub started_at: WallMs,
    pub ended_at: Option<WallMs>,
    pub result: Option<Json>,
    pub error: Option<Box<str>>,
    /// When a sleep ends, or a wait for a signal times out.
    pub deadline: Option<ClusterMs>,
    pub signal: Option<Arc<str>>,
    pub children: u32,
}

/// A job that a step waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Child {
    pub id: JobId,
    /// Whether the step created the job. A job that a unique key found is never canceled or retried with the parent.
    pub is_owned: bool,
}

/// The copy of a child's outcome in its parent's rows. Later changes to the child do not affect the copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChildOutcome {
    pub status: Status,
    pub result: Option<Json>,
    pub fail_reason: Option<Box<str>>,
    pub error: Option<Box<str>>,
    pub run_ms: Option<u64>,
}

/// A message to a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signal {
    pub name: Arc<str>,
    pub value: Option<Json>,
    /// A job accepts only the first signal with each key.
    pub key: Option<Box<str>>,
}

/// The counters of a job that has steps or signals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Workflow {
    /// The number of steps of all ops, and the position of the current op's first step.
    pub steps: u32,
    pub first_step: u32,
    pub signals: u32,
    /// The size that counts against [`limits::WORKFLOW_BYTES_MAX`].
    pub bytes: u64,
    /// The number of grants since these counters were created, and the number of outcomes since the last grant.
    pub run: u32,
    pub outcomes: u32,
    /// Whether a wait has ended since the last grant. A job that suspends itself then resumes immediately.
    pub has_news: bool,
    /// Whether the job is blocked until one of its waits ends.
    pub is_suspended: bool,
    /// Whether the job was canceled with `kill`, which also applies to its children.
    pub kills_children: bool,
    /// The steps that caused the last attempt to fail, which a retry reopens.
    pub failed_steps: Vec<u32>,
}

/// The range of orders for one kind of outcome in one run. Each step has at most one outcome per run.
const ORDERS_PER_PHASE: u64 = limits::STEPS_MAX as u64;

impl Workflow {
    /// Assigns the order in which a replay must deliver an outcome.
    ///
    /// A run never sees the waits that end after its grant. Those outcomes therefore follow all steps that the run
    /// records, even steps that commit later. Otherwise, a replay could pick another winner of a race.
    pub fn next_order(&mut self, step_type: StepType) -> u64 {
        let phase = 2 * u64::from(self.run) + u64::from(step_type != StepType::Run);
        let number = u64::from(self.outcomes).min(ORDERS_PER_PHASE - 1);
        self.outcomes = self.outcomes.saturating_add(1);
        phase * ORDERS_PER_PHASE + number
    }

    /// Returns whether the current run can see the outcome with this order.
    pub fn is_visible(&self, order: u64) -> bool {
        order < (2 * u64::from(self.run) + 1) * ORDERS_PER_PHASE
    }

    pub fn begin_run(&mut self) {
        (self.run, self.outcomes) = (self.run.saturating_add(1), 0);
        (self.has_news, self.is_suspended, self.kills_children) = (false, false, false);
        self.failed_steps.clear();
    }

    /// Returns whether the current op has steps.
    pub fn has_steps(&self) -> bool {
        self.steps > self.first_step
    }

    /// Estimates the number of the job's workflow rows. Children are counted only in `bytes`, which overestimates them
    /// if results are large.
    pub fn estimated_rows(&self) -> u64 {
        const CHILD_BYTES: u64 = 4 * ROW_BYTES;
        2 * u64::from(self.steps + self.signals) + self.bytes / CHILD_BYTES
    }

    pub fn has_room_for(&self, bytes: u64) -> bool {
        self.bytes + bytes <= limits::WORKFLOW_BYTES_MAX
    }
}

impl StepStatus {
    /// Returns whether a worker must send the step again, as if the step were new.
    pub fn is_void(self) -> bool {
        matches!(self, Self::Canceled | Self::Reopened)
    }

    pub fn is_failure(self) -> bool {
        matches!(self, Self::Error | Self::Timeout)
    }
}

impl StepAction {
    pub fn step_type(&self) -> StepType {
        match self {
            Self::Run { .. } => StepType::Run,
            Self::Children { .. } => StepType::Children,
            Self::Sleep { .. } => StepType::Sleep,
            Self::Signal { .. } => StepType::Signal,
        }
    }

    pub fn children(&self) -> u32 {
        if let Self::Children { count } = self { *count } else { 0 }
    }
}

impl NewSteps {
    pub fn check(&self) -> Result<(), Refusal> {
        check_count("steps", self.steps.len(), limits::STEPS_MAX as usize)?;
        check_count("jobs", self.jobs.len(), limits::JOBS_PER_REQUEST_MAX)?;
        let mut names = BTreeSet::new();
        for (at, step) in self.steps.iter().enumerate() {
            let is_unique = if names.insert(&step.name) { Ok(()) } else { Err(Constraint::RepeatedStep.at("name")) };
            is_unique.and_then(|()| step.check()).map_err(|refusal| refusal.within(&format!("steps[{at}]")))?;
        }
        let children: u64 = self.steps.iter().map(|step| u64::from(step.action.children())).sum();
        check_range("jobs", self.jobs.len() as u64, children, children)
    }
}

impl NewStep {
    fn check(&self) -> Result<(), Refusal> {
        check_name("name", &self.name)?;
        match &self.action {
            StepAction::Run { outcome: Ok(result), .. } => check_value("result", result.as_ref()),
            StepAction::Run { outcome: Err(error), .. } => check_text("error", Some(error), limits::TEXT_BYTES_MAX),
            StepAction::Children { .. } => Ok(()),
            StepAction::Sleep { ms } => check_range("ms", *ms, 0, limits::DELAY_MS_MAX),
            StepAction::Signal { name, timeout_ms } => {
                check_name("signal", name)?;
                check_range("timeout_ms", timeout_ms.unwrap_or(0), 0, limits::DELAY_MS_MAX)
            }
        }
    }

    /// The size that recording this step adds to the job.
    pub fn bytes(&self) -> u64 {
        let contents = match &self.action {
            StepAction::Run { outcome: Ok(result), .. } => value_bytes(result.as_ref()),
            StepAction::Run { outcome: Err(error), .. } => error.len() as u64,
            StepAction::Children { count } => u64::from(*count) * ROW_BYTES,
            StepAction::Sleep { .. } | StepAction::Signal { .. } => 0,
        };
        ROW_BYTES + self.name.len() as u64 + contents
    }
}

impl Signal {
    pub fn check(&self) -> Result<(), Refusal> {
        check_name("name", &self.name)?;
        self.key.as_deref().map_or(Ok(()), |key| check_name("key", key))?;
        check_value("value", self.value.as_ref())
    }

    pub fn bytes(&self) -> u64 {
        ROW_BYTES + value_bytes(self.value.as_ref())
    }
}

impl ChildOutcome {
    /// The size of the outcome, in addition to the size that its step reserved.
    pub fn bytes(&self) -> u64 {
        value_bytes(self.result.as_ref()) + self.error.as_ref().map_or(0, |error| error.len() as u64)
    }
}

/// The size that each step, child and signal is charged for its row.
const ROW_BYTES: u64 = 64;

pub fn value_bytes(value: Option<&Json>) -> u64 {
    value.map_or(0, |json| json.0.len() as u64)
}

fn check_value(field: &str, value: Option<&Json>) -> Result<(), Refusal> {
    check_text(field, value.map(|json| &*json.0), limits::STEP_VALUE_BYTES_MAX)
}
