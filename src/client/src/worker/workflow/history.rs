//! A worker's copy of the steps that the cluster has stored for a job.

use std::{collections::HashMap, sync::Arc, time::Duration};

use raftq_api::{ChildRecord, StepRecord, StepStatus, StepType};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use super::StepError;
use crate::{JobOutcome, JobStatus};

/// An estimate of the memory that a step or a child needs besides its values.
const BYTES_PER_RECORD: usize = 256;

pub(in crate::worker) type StepOutcome = Result<StepOutput, StepError>;

#[derive(Default)]
pub(in crate::worker) struct StepOutput {
    pub result: Option<Box<RawValue>>,
    pub children: Vec<JobOutcome>,
}

/// What must not change between runs.
#[derive(Default)]
pub(in crate::worker) struct StepShape {
    pub step_type: StepType,
    pub children: usize,
    pub signal: Option<Arc<str>>,
    /// Identifies the children's kinds and arguments.
    pub digest: Option<Box<str>>,
}

/// One page of a history or of its changes, or all of those pages together.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(in crate::worker) struct HistoryPage {
    pub steps: Vec<StepRecord>,
    pub children: Vec<ChildRecord>,
    pub next: Option<String>,
    pub version: Option<String>,
    /// The pages list everything, instead of the changes.
    pub reset: bool,
    /// Another job could use the slot.
    pub contended: bool,
}

#[derive(Default)]
pub(in crate::worker) struct History {
    steps: HashMap<Arc<str>, StoredStep>,
    /// `None` if the job has no steps.
    pub version: Option<String>,
}

pub(in crate::worker) struct StoredStep {
    pub record: StepRecord,
    children: Vec<ChildRecord>,
}

impl HistoryPage {
    pub fn append(&mut self, page: Self) {
        self.steps.extend(page.steps);
        self.children.extend(page.children);
        self.next = page.next;
        self.version = page.version;
    }
}

impl History {
    pub fn get(&self, name: &str) -> Option<&StoredStep> {
        self.steps.get(name)
    }

    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub fn records(&self) -> impl Iterator<Item = &StepRecord> {
        self.steps.values().map(|step| &step.record)
    }

    /// Returns the approximate size in memory.
    pub fn bytes(&self) -> usize {
        self.steps.values().map(StoredStep::bytes).sum()
    }

    /// Applies all pages of one read.
    pub fn apply(&mut self, changes: HistoryPage) {
        if changes.reset {
            self.steps.clear();
        }

        let mut children = HashMap::<Arc<str>, Vec<ChildRecord>>::new();
        for child in changes.children {
            children.entry(Arc::clone(&child.step)).or_default().push(child);
        }

        for record in changes.steps {
            if matches!(record.status, StepStatus::Canceled | StepStatus::Reopened) {
                self.steps.remove(&record.name);
            } else {
                let children = children.remove(&record.name).unwrap_or_default();
                self.steps.insert(Arc::clone(&record.name), StoredStep { record, children });
            }
        }
        self.version = changes.version;
    }
}

impl StoredStep {
    /// Returns the property in which a call contradicts this record.
    pub fn difference(&self, shape: &StepShape) -> Option<&'static str> {
        let record = &self.record;
        let is_binding = !record.optional || record.status == StepStatus::Waiting;
        if record.step_type != shape.step_type {
            Some("type")
        } else if record.status != StepStatus::Started && record.children.unwrap_or(0) as usize != shape.children {
            Some("number of children")
        } else if is_binding && record.signal.is_some() && record.signal != shape.signal {
            Some("signal")
        } else {
            (is_binding && record.digest.is_some() && record.digest != shape.digest).then_some("children's arguments")
        }
    }

    /// Returns how long the step took until its outcome.
    pub fn duration(&self) -> Duration {
        Duration::from_millis(self.record.ended_at.map_or(0, |end| end.0.saturating_sub(self.record.started_at.0)))
    }

    /// Returns the outcome of a step that has an order.
    pub fn outcome(&self) -> StepOutcome {
        let record = &self.record;
        match record.status {
            StepStatus::Success => Ok(self.output()),
            StepStatus::Error if record.error.is_none() => Err(StepError::from_record(record, self.output().children)),
            // A step that its children have not decided lists them only for its undo.
            _ => Err(StepError::from_record(record, Vec::new())),
        }
    }

    /// Returns `None` if neither the step nor any of its children has succeeded.
    pub fn output_for_undo(&self) -> Option<StepOutput> {
        let output = self.output();
        (self.record.status == StepStatus::Success || output.children.iter().any(has_succeeded)).then_some(output)
    }

    fn output(&self) -> StepOutput {
        let children = self.children.iter().cloned().map(JobOutcome::of_child).collect();
        StepOutput { result: self.record.result.clone(), children }
    }

    fn bytes(&self) -> usize {
        let record = &self.record;
        let child_bytes = |child: &ChildRecord| record_bytes(child.result.as_deref(), child.error.as_deref());
        let value = record.result.as_deref().or(record.data.as_deref());
        record_bytes(value, record.error.as_deref()) + self.children.iter().map(child_bytes).sum::<usize>()
    }
}

impl StepOutput {
    pub fn value<T: DeserializeOwned>(self) -> serde_json::Result<T> {
        serde_json::from_str(self.result.as_deref().unwrap_or(RawValue::NULL).get())
    }

    pub fn values<T: DeserializeOwned>(self) -> serde_json::Result<Vec<T>> {
        self.children.iter().map(|child| child.result().map_err(serde::de::Error::custom)).collect()
    }

    /// Has `None` for each child that has not succeeded.
    pub fn partial_values<T: DeserializeOwned>(self) -> serde_json::Result<Vec<Option<T>>> {
        let results = self.children.iter().map(|child| has_succeeded(child).then(|| child.result::<T>()));
        results.map(|result| result.transpose().map_err(serde::de::Error::custom)).collect()
    }
}

fn has_succeeded(child: &JobOutcome) -> bool {
    child.status == Some(JobStatus::Success)
}

fn record_bytes(value: Option<&RawValue>, error: Option<&str>) -> usize {
    BYTES_PER_RECORD + value.map_or(0, |value| value.get().len()) + error.map_or(0, str::len)
}
