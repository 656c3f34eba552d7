//! The steps of a durable workflow (docs/reference/workflows.md).
//!
//! A step is either code whose outcome the worker records, or a *wait* whose outcome the cluster decides. Each step is
//! a separate row, and a job holds only the counters in [`Workflow`].
//!
//! This module defines the rows. It also exports the parts of jobs and commands that concern workflows, which are
//! defined with those types so that neither depends on the rows.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    codec::extension::extended_layout,
    ids::{ClusterMs, JobId, WallMs},
    job::{Job, Json, Status},
};
pub use crate::{
    command::receipt::{EmittedValues, Receipt},
    command::workflow::{
        AnnouncedStep, ClosedStep, HistoryReport, NewStep, NewSteps, RunReport, Signal, StepAction, StepCause,
    },
    job::{
        lineage::{Handover, HandoverCause, Lineage},
        mailbox::{Arrival, Mailbox},
        replay_rules::{Divergence, ReplayRules, is_change_marker},
        step_state::{Compensation, FinalRun, RunFacts, RunningStep, StepBackoff, StepRejection, StepState},
        undo::{StepUndo, UndoCause, UndoState, undone_name},
        workflow::{StepType, Workflow, signal_bytes, value_bytes},
    },
};

/// `canceled`: the job or op ended during the wait. `reopened`: the step had failed, and the job was retried.
/// `abandoned`: the handler gave up on the step. `started`: the step has an undo, and no outcome.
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
    Abandoned,
    Started,
}

/// A stored step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    pub op: u32,
    pub name: Arc<str>,
    pub step_type: StepType,
    pub status: StepStatus,
    /// The position of the outcome among the job's outcomes ([`crate::job::Job::next_order`]).
    pub order: Option<u64>,
    pub started_at: WallMs,
    pub ended_at: Option<WallMs>,
    pub result: Option<Json>,
    pub error: Option<Box<str>>,
    /// When a sleep ends, or a wait for a signal times out.
    pub deadline: Option<ClusterMs>,
    pub signal: Option<Arc<str>>,
    pub children: u32,
    /// The number of the step's latest change ([`StepState::changes`]), or 0 if that was before feature level 13.
    pub change: u32,
    pub cause: StepCause,
    /// Whether a retry from an earlier step has discarded the step. Its stored children then mean nothing.
    pub is_discarded: bool,
    /// Present if the result is a signal from the job's mailbox.
    pub arrival: Option<Arrival>,
    /// The job's [`ReplayRules::acceptances`] when a worker stored the step. A replay must repeat the step until that
    /// number changes. Requires feature level 16, as do the following fields.
    pub required_in: Option<u32>,
    pub undo: StepUndo,
    /// Identifies the kinds and arguments of the step's children.
    pub digest: Option<Box<str>>,
}

extended_layout!(Step {
    op, name, step_type, status, [order], started_at, ended_at, result, error, deadline, signal, children
} adds { change, cause, is_discarded, arrival, required_in, undo, digest });

/// The part of a waiting step that stays in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenWait {
    pub name: Arc<str>,
    pub step_type: StepType,
    pub deadline: Option<ClusterMs>,
    pub signal: Option<Arc<str>>,
    /// The number of children that have not ended, and the number that ended without succeeding.
    pub pending: u32,
    pub failed: u32,
    /// Requires feature level 15.
    pub role: WaitRole,
}

extended_layout!(OpenWait { name, step_type, [deadline], signal, pending, failed } adds { role });

/// What an open wait means to a final run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitRole {
    #[default]
    Ordinary,
    /// The wait undoes earlier work, so only a forced cancellation stops it.
    Compensation,
    /// The wait's children are being canceled, and the final run or the undos begin once they have ended.
    Stopping,
}

/// A job that a step waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Child {
    pub id: JobId,
    /// Whether the step created the job. A job that a unique key found is never canceled or retried with the parent.
    pub is_owned: bool,
}

/// The copy of a child's outcome in its parent's rows. Later changes to the child do not affect the copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildOutcome {
    pub status: Status,
    pub result: Option<Json>,
    pub fail_reason: Option<Box<str>>,
    pub error: Option<Box<str>>,
    pub run_ms: Option<u64>,
    /// The child's error line, unless it equals `error`. Requires feature level 13.
    pub summary: Option<Box<str>>,
}

extended_layout!(ChildOutcome { status, result, fail_reason, error, [run_ms] } adds { summary });

impl StepStatus {
    /// Returns whether a worker must send the step again, as if the step were new.
    pub fn is_void(self) -> bool {
        matches!(self, Self::Canceled | Self::Reopened | Self::Started)
    }

    pub fn is_failure(self) -> bool {
        matches!(self, Self::Error | Self::Timeout)
    }
}

impl Step {
    /// Returns whether an operator has accepted new code since the step was stored.
    pub fn is_accepted(&self, job: &Job) -> bool {
        self.required_in.unwrap_or(0) < job.acceptances()
    }

    /// Returns whether a replay of the job must call the step.
    pub fn is_required(&self, job: &Job) -> bool {
        let is_exempt = self.is_discarded || self.status == StepStatus::Abandoned || self.is_accepted(job);
        !is_exempt && (self.required_in.is_some() || job.has_open_compensation()) && undone_name(&self.name).is_none()
    }

    /// Returns whether only the job's code can tell if the step has an undo.
    pub fn may_have_undo(&self, job: &Job) -> bool {
        self.undo == StepUndo::Unknown
            && matches!(self.step_type, StepType::Run | StepType::Children)
            && job.compensation() != Compensation::Off
            && !self.is_discarded
            && !self.is_accepted(job)
    }

    /// The size of the step's result or error.
    pub fn outcome_bytes(&self) -> u64 {
        let error_bytes = self.error.as_ref().map_or(0, |error| error.len() as u64);
        value_bytes(self.result.as_ref()) + error_bytes + self.cause.bytes()
    }

    /// Returns whether the step is a wait that the cluster has ended, as opposed to the worker.
    pub fn is_decided_wait(&self) -> bool {
        let is_closed_by_worker = self.status == StepStatus::Abandoned || self.error.is_some();
        self.step_type != StepType::Run && self.order.is_some() && !is_closed_by_worker
    }
}

impl ChildOutcome {
    /// The size of the outcome, in addition to the size that its step reserved.
    pub fn bytes(&self) -> u64 {
        let texts = [&self.error, &self.summary].into_iter().flatten();
        value_bytes(self.result.as_ref()) + texts.map(|text| text.len() as u64).sum::<u64>()
    }
}
