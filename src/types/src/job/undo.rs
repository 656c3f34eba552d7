//! The undos that a workflow's steps have declared, and the phase in which they run. Requires feature level 16.
//!
//! Stored jobs of version 0.15.0 compensate in a final run instead ([`Compensation`]). Such a job counts as having
//! undos, and each grant puts its cancellation into the form that the worker understands.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::step_state::{Compensation, FinalRun};
use crate::job::Job;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoState {
    /// The number of steps whose undo has not run.
    pub pending: u32,
    /// Present from the moment at which the job must undo its steps, until all undos have run.
    pub cause: Option<Box<UndoCause>>,
    /// The position and the name of the first step that was undone. No run may continue after that step.
    pub first_undone: Option<(u32, Arc<str>)>,
    /// The number of rows that record an undo, which do not count toward the job's limit.
    pub rows: u32,
    /// Whether a forced cancellation is waiting for the job's worker.
    pub is_skipped: bool,
}

/// Why a job undoes its steps, and therefore how it ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UndoCause {
    Canceled,
    Failed { error: FinalRun, failed_steps: Vec<u32> },
}

/// What is known about the undo of one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepUndo {
    /// The step's worker could not declare an undo.
    #[default]
    Unknown,
    Absent,
    Pending,
    Done,
}

impl Job {
    /// Returns the number of undos that an unfinished job has declared and not run.
    pub fn pending_undos(&self) -> u32 {
        let undo = self.step_state().map(|state| &state.undo);
        undo.filter(|undo| !undo.is_skipped && self.ended_at.time().is_none()).map_or(0, |undo| undo.pending)
    }

    pub fn undo_cause(&self) -> Option<&UndoCause> {
        self.step_state()?.undo.cause.as_deref()
    }

    /// Returns whether the job's runs only undo its steps. That includes a job whose undo has failed.
    pub fn is_undoing(&self) -> bool {
        self.undo_cause().is_some()
    }

    /// Returns whether the job is undoing its steps, or compensating for its cancellation.
    pub fn is_winding_down(&self) -> bool {
        self.is_undoing() || self.is_compensating()
    }

    /// Returns whether the job winds down because it was canceled.
    pub fn has_pending_cancellation(&self) -> bool {
        self.undo_cause() == Some(&UndoCause::Canceled) || self.is_compensating()
    }

    /// Returns whether ending this live job now would leave work that it has promised to undo.
    pub fn owes_undos(&self) -> bool {
        self.pending_undos() > 0 || self.is_undoing() || self.compensation() != Compensation::Off
    }

    /// Returns whether a cancellation would make the job begin to wind down.
    pub fn undoes_on_cancel(&self) -> bool {
        self.owes_undos() && !self.is_winding_down()
    }

    /// See [`UndoState::first_undone`].
    pub fn first_undone(&self) -> Option<&(u32, Arc<str>)> {
        self.step_state()?.undo.first_undone.as_ref()
    }

    /// Returns the step that keeps a plain retry from running the job.
    pub fn undone_step(&self) -> Option<&Arc<str>> {
        self.first_undone().filter(|_| !self.is_undoing()).map(|(_, name)| name)
    }

    /// Returns whether a handler has begun to compensate in its own steps, which every replay must then repeat.
    pub fn has_open_compensation(&self) -> bool {
        let is_delivered = self.is_compensating() && self.final_run().is_none();
        !self.is_undoing() && (is_delivered || self.step_state().is_some_and(|state| state.is_undoing))
    }

    /// Returns whether only a worker that supports undos and strict replays can run the job.
    pub fn needs_undo_worker(&self) -> bool {
        self.step_state().is_some_and(|state| {
            state.undo.pending > 0
                || state.undo.first_undone.is_some()
                || state.replay.first_change.is_some()
                || (self.is_undoing() && !self.is_compensating())
        })
    }

    pub fn has_undo_worker(&self) -> bool {
        self.lease().is_some_and(|lease| lease.holder.undo)
    }

    /// Returns whether a limit on failed jobs must spare this job, which owes undos or whose key names a workflow.
    pub fn outlasts_failure_limits(&self) -> bool {
        self.owes_undos() || (self.has_steps() && self.extras().unique.is_some())
    }

    /// Makes a job without a lease ready for an undo run.
    pub fn begin_undo(&mut self, cause: UndoCause) {
        let state = self.step_state_mut();
        state.undo.cause = Some(Box::new(cause));
        state.final_run = None;
        state.replay.clear_divergence();
        self.update_workflow(|workflow| {
            workflow.is_suspended = false;
            workflow.failed_steps.clear();
        });
        self.wait.suspension = None;
        self.wait.set_not_before(None);
        self.reset_failure_counts();
    }

    /// Gives up the undos, for a forced cancellation. Their rows stay pending, in case the job is retried.
    pub fn skip_undos(&mut self) {
        self.update_step_state(|state| {
            state.compensation = Compensation::Off;
            state.undo.cause = None;
            state.undo.is_skipped = state.undo.pending > 0;
        });
    }

    /// Turns a due compensation into an undo run, or back, depending on the worker that gets the job.
    pub(super) fn adapt_compensation(&mut self, is_undo_worker: bool) {
        self.update_step_state(|state| {
            // What a replay must repeat depends on what other workers have done since this one cached the history.
            if is_undo_worker && (state.compensation != Compensation::Off || state.is_undoing) {
                state.generation = state.generation.wrapping_add(1);
            }
            if state.compensation != Compensation::Begun {
                return;
            }

            if !is_undo_worker {
                if state.undo.cause.take().is_some() {
                    state.begin_final_run(FinalRun::canceled());
                }
            } else if state.final_run.take_if(|cause| *cause == FinalRun::canceled()).is_some() && !state.is_undoing {
                state.undo.cause = Some(Box::new(UndoCause::Canceled));
            }
        });
    }
}

/// Returns the name of the step whose undo a step with this name records.
pub fn undone_name(name: &str) -> Option<&str> {
    name.strip_prefix("undo(")?.strip_suffix(')')
}
