//! Reads the steps that earlier runs have stored.

use std::{collections::HashMap, sync::Arc};

use raftq_api::{
    StepPage, StepRecord, StepStatus, StepType,
    endpoints::{ReplayQuery, ReplaySteps},
};
use serde_json::value::RawValue;

use super::StepError;
use crate::{
    Client, ClientError, JobOutcome, Task,
    error::unexpected_response,
    jobs::{OUTAGE_PAUSE, is_outage},
};

pub(super) type StepOutcome = Result<StepOutput, StepError>;

#[derive(Default)]
pub(super) struct StepOutput {
    pub result: Option<Box<RawValue>>,
    pub children: Vec<JobOutcome>,
}

/// What must not change between runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct StepShape {
    pub step_type: StepType,
    pub children: usize,
}

pub(super) struct StoredStep {
    pub shape: StepShape,
    /// The outcome and its order, unless the step is still waiting.
    pub outcome: Option<(u64, StepOutcome)>,
}

/// Reads all pages of the job's steps, even through an outage.
pub(in crate::worker) async fn load_replay(client: &Client, task: &Task) -> Result<(), ClientError> {
    let Some(granted) = task.granted_steps() else { return Ok(()) };
    let mut all: StepPage = serde_json::from_str(granted.get())
        .map_err(|error| unexpected_response(format!("cannot decode the job's steps: {error}")))?;
    while all.next.is_some() {
        let query = ReplayQuery { lease: task.lease().0, after: all.next.clone(), ..ReplayQuery::default() };
        match client.endpoint(ReplaySteps(task.id())).query(&query).fetch::<StepPage>().await {
            Ok(page) => {
                all.steps.extend(page.steps);
                all.children.extend(page.children);
                all.next = page.next;
            }
            Err(error) if is_outage(&error) => {
                tracing::warn!(job = task.id().0, %error, "cannot read the job's steps; retrying");
                tokio::time::sleep(OUTAGE_PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
    let stored = index_by_name(all);
    task.workflow().change(|run| run.set_stored(stored));
    Ok(())
}

fn index_by_name(all: StepPage) -> HashMap<Arc<str>, StoredStep> {
    let mut children = HashMap::<Arc<str>, Vec<JobOutcome>>::new();
    for child in all.children {
        children.entry(Arc::clone(&child.step)).or_default().push(JobOutcome::of_child(child));
    }
    let steps = all.steps.into_iter().map(|record| {
        let (name, children) = (Arc::clone(&record.name), children.remove(&record.name).unwrap_or_default());
        (name, StoredStep::new(record, children))
    });
    steps.collect()
}

impl StoredStep {
    fn new(record: StepRecord, children: Vec<JobOutcome>) -> Self {
        let shape = StepShape { step_type: record.step_type, children: record.children.unwrap_or(0) as usize };
        let outcome = record.order.map(|order| match record.status {
            StepStatus::Success => (order, Ok(StepOutput { result: record.result, children })),
            _ => (order, Err(StepError::from_record(record, children))),
        });
        Self { shape, outcome }
    }
}

impl StepShape {
    pub fn describe(self) -> String {
        match self.step_type {
            StepType::Children => format!("a wait for {} children", self.children),
            StepType::Sleep => "a sleep".to_owned(),
            StepType::Signal => "a wait for a signal".to_owned(),
            _ => "a step that runs code".to_owned(),
        }
    }
}
