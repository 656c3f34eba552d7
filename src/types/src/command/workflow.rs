//! The steps and signals that commands add to a workflow.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    command::BatchItem,
    job::{
        Json,
        replay_rules::Divergence,
        workflow::{ROW_BYTES, StepType, signal_bytes, value_bytes},
    },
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
    /// Ends a step of any type without a result. Requires feature level 13.
    Close(Box<ClosedStep>),
}

/// A step that has failed or that the handler has abandoned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedStep {
    pub step_type: StepType,
    pub children: u32,
    pub wall_ms: u64,
    /// `None` abandons the step.
    pub error: Option<Box<str>>,
    pub cause: StepCause,
}

/// What a handler learns about a failed step, apart from the error's text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepCause {
    pub error_type: Option<Box<str>>,
    pub reason: Option<Box<str>>,
    pub data: Option<Json>,
}

/// What a `record` or `suspend` call states about its run. Requires feature level 13.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunReport {
    /// The number of the latest change to the steps that the worker knows.
    pub known_change: Option<u32>,
    /// Replaces the list of running steps.
    pub running: Option<Vec<AnnouncedStep>>,
    /// The number of steps that the run has called and that have an outcome.
    pub reached: Option<u32>,
    pub compensates_on_cancel: bool,
    /// Whether a suspension requeues the job immediately.
    pub resumes: bool,
}

/// What a `record`, a `suspend` or a failure states about undos and the replay. Requires feature level 16.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryReport {
    /// The steps that have an undo.
    pub undos: Vec<Arc<str>>,
    /// The digests of the call's `children` steps, by name.
    pub digests: BTreeMap<Arc<str>, Box<str>>,
    /// Accompanies a `suspend` without steps.
    pub diverged: Option<Divergence>,
    /// Whether the failure is a step's error that the handler has passed on.
    pub step_failed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnouncedStep {
    pub name: Arc<str>,
    pub retries: Option<u32>,
}

/// A message to a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signal {
    pub name: Arc<str>,
    pub value: Option<Json>,
    /// A job accepts only the first signal with each key.
    pub key: Option<Box<str>>,
}

impl StepAction {
    pub fn step_type(&self) -> StepType {
        match self {
            Self::Run { .. } => StepType::Run,
            Self::Children { .. } => StepType::Children,
            Self::Sleep { .. } => StepType::Sleep,
            Self::Signal { .. } => StepType::Signal,
            Self::Close(closed) => closed.step_type,
        }
    }

    /// Returns the number of jobs that the step submits.
    pub fn children(&self) -> u32 {
        if let Self::Children { count } = self { *count } else { 0 }
    }

    pub fn opens_wait(&self) -> bool {
        matches!(self, Self::Children { .. } | Self::Sleep { .. } | Self::Signal { .. })
    }

    pub fn is_failure(&self) -> bool {
        match self {
            Self::Run { outcome, .. } => outcome.is_err(),
            Self::Close(closed) => closed.error.is_some(),
            Self::Children { .. } | Self::Sleep { .. } | Self::Signal { .. } => false,
        }
    }

    pub fn is_abandonment(&self) -> bool {
        matches!(self, Self::Close(closed) if closed.error.is_none())
    }
}

impl ClosedStep {
    fn check(&self) -> Result<(), Refusal> {
        check_range("children", self.children, 0, limits::JOBS_PER_REQUEST_MAX as u32)?;
        check_text("error", self.error.as_deref(), limits::TEXT_BYTES_MAX)?;
        check_text("error_type", self.cause.error_type.as_deref(), limits::NAME_BYTES_MAX)?;
        check_text("reason", self.cause.reason.as_deref(), limits::NAME_BYTES_MAX)?;
        check_text("data", self.cause.data.as_ref().map(|json| &*json.0), limits::STEP_ERROR_DATA_BYTES_MAX)
    }

    pub fn bytes(&self) -> u64 {
        self.error.as_ref().map_or(0, |error| error.len() as u64) + self.cause.bytes()
    }
}

impl StepCause {
    pub fn bytes(&self) -> u64 {
        let texts = [&self.error_type, &self.reason].into_iter().flatten();
        texts.map(|text| text.len() as u64).sum::<u64>() + value_bytes(self.data.as_ref())
    }
}

impl RunReport {
    pub fn check(&self) -> Result<(), Refusal> {
        let running = self.running.as_deref().unwrap_or_default();
        check_count("running", running.len(), limits::RUNNING_STEPS_MAX)?;
        running.iter().try_for_each(|step| {
            check_name("running.name", &step.name)?;
            check_range("running.retries", step.retries.unwrap_or(0), 0, limits::RETRIES_MAX)
        })
    }
}

impl HistoryReport {
    pub fn check(&self) -> Result<(), Refusal> {
        check_count("undos", self.undos.len(), limits::STEPS_MAX as usize)?;
        for name in &self.undos {
            check_name("undos", name)?;
            // The undo is recorded as a step whose name contains this one.
            check_text("undos", Some(name), limits::NAME_BYTES_MAX - "undo()".len())?;
        }
        for digest in self.digests.values() {
            check_text("steps.digest", Some(digest), limits::STEP_DIGEST_BYTES_MAX)?;
        }
        self.diverged.as_ref().map_or(Ok(()), Divergence::check)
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
            StepAction::Close(closed) => closed.check(),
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
            StepAction::Close(closed) => closed.bytes(),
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
        signal_bytes(self.value.as_ref())
    }
}

fn check_value(field: &str, value: Option<&Json>) -> Result<(), Refusal> {
    check_text(field, value.map(|json| &*json.0), limits::STEP_VALUE_BYTES_MAX)
}
