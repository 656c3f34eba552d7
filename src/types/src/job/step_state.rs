//! What a workflow's current op needs so that each of its steps ends with an outcome: the running steps, the final run,
//! and compensation after a cancellation. Requires feature level 13.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    replay_rules::ReplayRules,
    undo::{UndoCause, UndoState},
    workflow::{StepType, Workflow},
};
use crate::{
    codec::extension::extended_layout,
    command::receipt::EmittedValues,
    fail_reason,
    ids::{ClusterMs, LeaseId, WallMs},
    job::{Job, NotBefore},
    limits,
};

/// Extends [`Workflow`], whose stored layout cannot gain fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepState {
    /// Increases when a cached history becomes useless: with the next op, and with each retry by a user.
    pub generation: u32,
    /// The number of changes to the job's steps, which is also the number of the latest change.
    pub changes: u32,
    /// Whether the job was last granted to a worker that supports step outcomes.
    pub has_outcome_worker: bool,
    /// Whether the op has an abandoned step or a failed wait, which other workers would misread.
    pub has_closed_steps: bool,
    /// The announced steps without an outcome. They outlast a failed attempt.
    pub running: Vec<RunningStep>,
    /// The highest number of steps with an outcome that a run has called.
    pub reached: u32,
    /// The cause of the final run, until a step has recorded that cause.
    pub final_run: Option<FinalRun>,
    /// Whether the job has had a final run since it last made progress.
    pub has_used_final_run: bool,
    pub compensation: Compensation,
    /// A handler has received the outcomes below this order. Requires feature level 14, as do the following fields.
    pub received: Option<u64>,
    /// The values of the run that has come furthest, unless a worker without receipts has run the job since.
    pub emitted: Option<EmittedValues>,
    /// The steps that have failed and will run again.
    pub backoffs: Vec<StepBackoff>,
    /// The end of a delay that any of the job's waits cuts short.
    pub resumes_at: Option<ClusterMs>,
    /// Whether the history has filled up, so that the job can use its reserve.
    pub has_reserve: bool,
    /// How often the current final run has been lost.
    pub lost_final_runs: u32,
    pub run: RunFacts,
    /// The steps that were unfinished when the final run became due, unless they were too many. Requires feature level
    /// 15, as do the following fields.
    pub interrupted: Option<Vec<Arc<str>>>,
    /// Whether a signal with a spec has arrived after the job's cancellation.
    pub has_late_signal: bool,
    /// Whether the handler has begun to compensate, and has not moved on to other work since.
    pub is_undoing: bool,
    /// Requires feature level 16, as does `undo`.
    pub replay: ReplayRules,
    pub undo: UndoState,
}

extended_layout!(StepState {
    generation, changes, has_outcome_worker, has_closed_steps, running, reached, [final_run], has_used_final_run,
    compensation
} adds {
    (received, emitted, backoffs, resumes_at, has_reserve, lost_final_runs, run), interrupted, has_late_signal,
    is_undoing, replay, undo
});

/// What the cluster knows about the latest run. Each grant starts over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunFacts {
    pub sends_receipts: bool,
    /// Whether a step is running that its author has marked as a compensation.
    pub is_in_compensation_step: bool,
    /// Whether any such step has started.
    pub has_compensated: bool,
    pub rejection: Option<StepRejection>,
}

/// Why the cluster could not store a step. The handler learns of it in a final run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepRejection {
    HistoryFull,
    Child,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepBackoff {
    pub name: Arc<str>,
    /// The progress of other steps resets the job's count, but not this one.
    pub failures: u32,
    pub failed_at: WallMs,
    pub until: ClusterMs,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningStep {
    pub name: Arc<str>,
    /// Replaces the job's retries while the step runs.
    pub retries: Option<u32>,
    /// The lease under which the step was announced, and when.
    pub lease: LeaseId,
    pub started_at: WallMs,
}

/// Why a workflow has no attempts left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalRun {
    pub reason: Box<str>,
    pub error: Option<Box<str>>,
    pub summary: Option<Box<str>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Compensation {
    #[default]
    Off,
    /// A cancellation leads to a final run.
    OnCancel,
    /// The job was canceled, and its handler is due to learn that or is compensating.
    Begun,
}

impl StepState {
    /// Stores how far a run has come. A receipt from the middle of a replay, or a late duplicate, takes nothing back.
    pub fn advance(&mut self, received: u64, emitted: EmittedValues) {
        // After a deploy or a repair, a run can come further with fewer values. Later replays will match only those.
        let is_further = Some(received) > self.received;
        self.received = self.received.max(Some(received));
        if is_further || self.emitted.is_none_or(|stored| emitted.count >= stored.count) {
            self.emitted = Some(emitted);
        }
    }

    /// Forgets the steps of the op that has succeeded.
    pub(super) fn begin_op(&mut self) {
        *self = Self { generation: self.generation.wrapping_add(1), changes: self.changes, ..Self::default() };
    }

    pub(super) fn begin_run(&mut self) {
        self.run = RunFacts::default();
        self.resumes_at = None;
    }

    /// Drops the work that a finished job no longer does.
    pub(super) fn finish(&mut self) {
        self.final_run = None;
        self.interrupted = None;
        self.has_late_signal = false;
        self.replay.clear_divergence();
        self.replay.holds_signals = false;
        self.undo.cause = None;
        self.undo.is_skipped = false;
        self.backoffs.clear();
        if self.compensation == Compensation::Begun {
            self.compensation = Compensation::OnCancel;
        }
    }

    pub fn begin_final_run(&mut self, cause: FinalRun) {
        self.final_run = Some(cause);
        self.has_used_final_run = true;
        self.lost_final_runs = 0;
        self.backoffs.clear();
    }
}

impl FinalRun {
    pub fn canceled() -> Self {
        Self { reason: fail_reason::CANCELED.into(), error: None, summary: None }
    }
}

impl Job {
    pub fn step_state(&self) -> Option<&StepState> {
        self.extras().step_state.as_deref()
    }

    /// Returns the step state, which is created if necessary.
    pub fn step_state_mut(&mut self) -> &mut StepState {
        self.extras_mut().step_state.get_or_insert_default()
    }

    /// Changes the step state, if the job has one.
    pub fn update_step_state(&mut self, edit: impl FnOnce(&mut StepState)) {
        self.extras.as_mut().and_then(|extras| extras.step_state.as_deref_mut()).map(edit);
    }

    /// Returns whether the job is a workflow that was last granted to a worker that supports step outcomes.
    pub fn has_outcome_worker(&self) -> bool {
        self.step_state().is_some_and(|state| state.has_outcome_worker)
    }

    /// Returns whether only a worker that supports step outcomes can run the job.
    pub fn needs_outcome_worker(&self) -> bool {
        self.final_run().is_some()
            || self.is_compensating()
            || self.step_state().is_some_and(|steps| steps.has_closed_steps)
    }

    /// Notes which kind of worker runs a workflow now.
    pub(super) fn set_outcome_worker(&mut self, is_outcome_worker: bool) {
        if is_outcome_worker && self.has_steps() {
            self.step_state_mut().has_outcome_worker = true;
            return;
        }
        self.update_step_state(|state| {
            state.has_outcome_worker = false;
            // This worker would never replace the list.
            state.running.clear();
        });
    }

    /// Assigns the order in which a replay must deliver an outcome.
    pub fn next_order(&mut self, step_type: StepType) -> u64 {
        if self.has_outcome_worker() {
            self.workflow_mut().next_commit_order()
        } else {
            self.workflow_mut().next_order(step_type)
        }
    }

    pub fn running_steps(&self) -> &[RunningStep] {
        self.step_state().map_or(&[], |state| &state.running)
    }

    pub fn run_facts(&self) -> RunFacts {
        self.step_state().map_or_default(|state| state.run)
    }

    /// Returns whether the job's worker understands a recall as a request to start no further step.
    pub fn stops_between_steps(&self) -> bool {
        self.run_facts().sends_receipts
    }

    /// Returns the maximum number of the job's steps.
    pub fn step_limit(&self) -> u32 {
        let undo_rows = self.step_state().map_or(0, |state| state.undo.rows);
        limits::STEPS_MAX + undo_rows + if self.has_reserve() { limits::RESERVE_STEPS } else { 0 }
    }

    /// Returns whether outcomes of this size fit into the job's history. Signals cannot use the reserve.
    pub fn history_has_room_for(&self, bytes: u64) -> bool {
        let limit = limits::WORKFLOW_BYTES_MAX + if self.has_reserve() { limits::RESERVE_BYTES } else { 0 };
        self.workflow().map_or(0, |workflow| workflow.bytes) + bytes <= limit
    }

    fn has_reserve(&self) -> bool {
        self.step_state().is_some_and(|state| state.has_reserve)
    }

    pub fn step_backoffs(&self) -> &[StepBackoff] {
        self.step_state().map_or(&[], |state| &state.backoffs)
    }

    /// Delays the job until this time, or until one of its waits ends.
    pub fn resume_at(&mut self, at: ClusterMs) {
        self.step_state_mut().resumes_at = Some(at);
        self.wait.set_not_before(Some(NotBefore::Cluster(at)));
    }

    /// Lets a workflow run again that waits for its steps. A delay that a user has set since then stays.
    pub fn resume(&mut self) {
        self.update_workflow(|workflow| workflow.is_suspended = false);

        let resumes_at = self.step_state().and_then(|state| state.resumes_at);
        if resumes_at.is_some_and(|at| self.wait.not_before == Some(NotBefore::Cluster(at))) {
            self.wait.set_not_before(None);
        }
    }

    /// Returns the lowest retry limit of the running steps that have one. An undo has the job's retries.
    pub fn step_retries(&self) -> Option<u32> {
        self.running_steps().iter().filter_map(|step| step.retries).min().filter(|_| !self.is_undoing())
    }

    /// Returns the number of retries that apply to the current attempt.
    pub fn retry_limit(&self) -> u32 {
        match self.final_run() {
            Some(_) if !self.run_facts().is_in_compensation_step => 0,
            _ => self.step_retries().unwrap_or(self.policy.retries),
        }
    }

    /// Returns whether a failure or a loss of the current attempt could end the job.
    pub fn is_last_attempt(&self) -> bool {
        let has_retries = self.current_op().runs().retries_used < self.retry_limit();
        !has_retries || !self.survives_loss() || self.policy.no_retry_after_ms.is_some()
    }

    /// Returns whether an interrupted attempt is treated as lost, because its work must not be repeated for free.
    pub fn counts_interruptions(&self) -> bool {
        !self.policy.rerun_on_loss || (self.final_run().is_none() && self.step_retries().is_some())
    }

    pub fn final_run(&self) -> Option<&FinalRun> {
        self.step_state()?.final_run.as_ref()
    }

    /// Returns whether the job gets a final run if it runs out of attempts now.
    pub fn has_earned_final_run(&self) -> bool {
        let Some(state) = self.step_state().filter(|_| !self.is_undoing()) else { return false };
        let is_workflow = self.workflow().is_some_and(Workflow::has_steps)
            || !state.running.is_empty()
            || state.compensation != Compensation::Off;
        is_workflow && state.has_outcome_worker && state.final_run.is_none() && !state.has_used_final_run
    }

    pub fn compensation(&self) -> Compensation {
        self.step_state().map_or(Compensation::Off, |state| state.compensation)
    }

    pub fn is_compensating(&self) -> bool {
        self.compensation() == Compensation::Begun
    }

    /// Cancels a job that has no lease, or queues it to undo its steps or to compensate first.
    pub fn cancel_or_compensate(&mut self, wall: WallMs) {
        if self.pending_undos() > 0 {
            return self.begin_undo(UndoCause::Canceled);
        }
        if self.compensation() != Compensation::OnCancel {
            return self.cancel_rest(wall);
        }
        let state = self.step_state_mut();
        state.compensation = Compensation::Begun;
        state.begin_final_run(FinalRun::canceled());
        state.replay.clear_divergence();
        self.update_workflow(|workflow| workflow.is_suspended = false);
        self.wait.suspension = None;
        self.wait.set_not_before(None);
        self.reset_failure_counts();
    }

    /// Gives the current op all of its retries back, and forgets its losses.
    pub fn reset_failure_counts(&mut self) {
        let runs = self.current_op_mut().runs_mut();
        runs.retries_used = 0;
        runs.lost = 0;
    }
}
