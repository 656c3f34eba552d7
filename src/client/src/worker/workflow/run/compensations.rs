//! Keeps a compensation from overtaking the steps of other branches, whose work it might have to undo.
//!
//! The wait for running steps is bounded, because a step can run until the compensation stops it.

use std::{sync::Arc, time::Instant};

use raftq_api::StepType;

use super::{Phase, Run};

const OVERLAP_WARNING: &str = "starting a compensation although other steps are still running; check their effects, and \
    let all branches end first";

/// The wait for the running steps, from its start until they have ended.
#[derive(Clone, Copy, Default)]
pub(super) enum CodeWait {
    #[default]
    Inactive,
    Until(Instant),
    Expired,
    Reported,
}

impl Run {
    /// Returns a line for the job's log if a compensation has waited in vain.
    pub fn take_overlap_warning(&mut self) -> Option<&'static str> {
        if !matches!(self.code_wait, CodeWait::Expired) {
            return None;
        }
        self.code_wait = CodeWait::Reported;
        Some(OVERLAP_WARNING)
    }

    /// Returns whether a compensation must wait now.
    pub(super) fn holds_compensations(&mut self) -> bool {
        self.awaits_running_steps() || self.has_open_children()
    }

    /// Returns whether a held compensation needs this run's timer, because no wait would resume the job for it.
    pub(super) fn is_holding_for_code(&self) -> bool {
        matches!(self.code_wait, CodeWait::Until(_)) && self.catch_up.is_holding() && !self.is_stopping
    }

    /// A compensation may have undone the steps that failed while it waited, so a retry must not reopen them.
    pub(super) fn keep_undone_failures(&mut self, succeeded: &Arc<str>) {
        if self.compensations.contains(succeeded) {
            self.failed_steps.retain(|name| self.compensations.contains(name));
        }
    }

    fn awaits_running_steps(&mut self) -> bool {
        // No unmarked step starts while the replay is behind.
        if self.catch_up.is_behind() || !self.has_running_step() {
            self.code_wait = CodeWait::Inactive;
            return false;
        }

        let now = Instant::now();
        let deadline = match self.code_wait {
            CodeWait::Inactive => now + self.fit_in_time_limit(self.settings.pending_work_timeout, now),
            CodeWait::Until(deadline) => deadline,
            CodeWait::Expired | CodeWait::Reported => return false,
        };
        if deadline <= now {
            self.code_wait = CodeWait::Expired;
            return false;
        }

        self.code_wait = CodeWait::Until(deadline);
        self.wake_at = Some(deadline);
        true
    }

    /// A step counts until the handler has its outcome, so that its branch can call the next step first.
    fn has_running_step(&self) -> bool {
        self.open.iter().any(|(name, step)| {
            let is_running = match &step.phase {
                Phase::Queued | Phase::Permitted | Phase::Running | Phase::Committing => true,
                Phase::Decided(order, _) => self.ready.contains_key(order),
                Phase::Waiting | Phase::Abandoned(_) | Phase::Halted => false,
            };
            is_running && step.shape.step_type == StepType::Run && !self.compensations.contains(name)
        })
    }

    fn has_open_children(&self) -> bool {
        let unmarked = self.waiting.iter().filter(|name| !self.compensations.contains(*name));
        let mut steps = unmarked.filter_map(|name| self.open.get(name));
        steps.any(|step| step.shape.step_type == StepType::Children && !step.is_final_failure)
    }
}
