//! Runs on a cluster at feature level 12, whose `record` call returns nothing about the history.

use raftq_api::{StepSpec, StepType};

use super::{Protocol, Run};
use crate::worker::workflow::{StepError, history::StepOutput};

/// The outcomes that this run records follow all stored outcomes.
const FIRST_NEW_ORDER: u64 = 1 << 63;

impl Run {
    /// Derives the outcomes from the call itself. Waits end only in a later run.
    pub(super) fn commit_legacy(&mut self, steps: Vec<StepSpec>) {
        for StepSpec { name, result, error, .. } in steps.into_iter().filter(|step| step.step_type == StepType::Run) {
            if !self.in_flight.contains(&name) {
                continue;
            }
            let outcome = match error {
                Some(error) => Err(StepError::new(&name, error)),
                None => Ok(StepOutput { result, children: Vec::new() }),
            };
            self.decide(&name, FIRST_NEW_ORDER + self.legacy_commits, outcome);
            self.legacy_commits += 1;
        }
    }

    /// Any step that precedes the attempt's outcome resets the job's count of failures.
    pub(super) fn legacy_failures(&self) -> Option<u32> {
        (self.settings.protocol == Protocol::Legacy && self.outbox.was_used()).then_some(0)
    }
}
