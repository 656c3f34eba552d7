//! The steps and signals that commands add to a workflow.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    command::BatchItem,
    job::{
        Json,
        workflow::{ROW_BYTES, StepType, value_bytes},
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

fn check_value(field: &str, value: Option<&Json>) -> Result<(), Refusal> {
    check_text(field, value.map(|json| &*json.0), limits::STEP_VALUE_BYTES_MAX)
}
