//! The part of a workflow that stays in memory with its job. The steps themselves are rows ([`crate::workflow`]).

use serde::{Deserialize, Serialize};

use crate::{job::Json, limits};

/// The size that each step, child and signal is charged for its row.
pub const ROW_BYTES: u64 = 64;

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
    /// Assigns the order of an outcome for a worker that follows its waits while it runs. Such a run has a single phase,
    /// in which a step can have two outcomes if it is abandoned.
    pub fn next_commit_order(&mut self) -> u64 {
        let order = self.upcoming_commit_order();
        self.outcomes = self.outcomes.saturating_add(1);
        order
    }

    /// Returns the order that [`Self::next_commit_order`] assigns next.
    pub fn upcoming_commit_order(&self) -> u64 {
        let number = u64::from(self.outcomes).min(2 * ORDERS_PER_PHASE - 1);
        2 * u64::from(self.run) * ORDERS_PER_PHASE + number
    }

    /// Assigns the order of an outcome for a worker that does not support step outcomes.
    ///
    /// Its run never sees the waits that end after its grant. Those outcomes therefore follow all steps that the run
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
        self.run = self.run.saturating_add(1);
        self.outcomes = 0;
        self.has_news = false;
        self.is_suspended = false;
        self.kills_children = false;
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

pub fn value_bytes(value: Option<&Json>) -> u64 {
    value.map_or(0, |json| json.0.len() as u64)
}

/// The size that a signal with this value adds to its job.
pub fn signal_bytes(value: Option<&Json>) -> u64 {
    ROW_BYTES + value_bytes(value)
}
