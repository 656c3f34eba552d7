//! Refuses what a later run could not replay.

use std::{collections::HashMap, sync::Arc};

use raftq_api::StepType;
use raftq_types::{
    limits::NAME_BYTES_MAX,
    workflow::{is_change_marker, undone_name},
};

use super::{Phase, Run, StepCall};
use crate::{Failure, Interrupt};

/// Leaves room for `undo(NAME)` and `changed(NAME)`.
pub(in crate::worker) const INNER_NAME_BYTES_MAX: usize = 190;
const SUBMISSION: &str = "the handler submits a job or sends a signal outside steps, which each replay would repeat; \
    move that call into a step";

#[derive(Default)]
pub(super) struct Admission {
    /// The latest wait for each signal.
    listeners: HashMap<Arc<str>, Arc<str>>,
    has_submitted: bool,
    pub has_stored_wait: bool,
}

impl Run {
    /// Checks a step that the handler has reached, and reserves its name. A difference from its record ends the run.
    pub fn admit(&mut self, name: &Arc<str>, call: &StepCall, interrupt: Option<Interrupt>) -> Result<(), String> {
        self.failed_steps.clear();
        check_name(name, if call.has_undo { INNER_NAME_BYTES_MAX } else { NAME_BYTES_MAX })?;
        if !self.used_names.insert(Arc::clone(name)) {
            return Err("the name is used twice; in a loop, put the item's ID in the name".to_owned());
        }

        let signal = call.shape.signal.as_ref();
        let rival = signal.and_then(|signal| self.admission.listeners.insert(Arc::clone(signal), Arc::clone(name)));
        if let Some(stored) = self.history.get(name) {
            if let Some(difference) = stored.difference(&call.shape) {
                self.diverge(vec![Arc::clone(name)], &format!("has changed the {difference} of"), interrupt);
            }
            return Ok(());
        }

        let is_open =
            |rival: &Arc<str>| self.open.get(rival).is_some_and(|it| !matches!(it.phase, Phase::Abandoned(_)));
        if let Some((signal, rival)) = signal.zip(rival.filter(is_open)) {
            Err(format!("'{rival}' still waits for the signal '{signal}'; race with select!, which drops the losers"))
        } else if self.admission.has_submitted && call.shape.step_type != StepType::Run {
            Err(SUBMISSION.to_owned())
        } else if is_change_marker(name) || (undone_name(name).is_some() && !self.settings.replay.undoing) {
            Err("names of the form undo(...) and changed(...) are reserved".to_owned())
        } else {
            Ok(())
        }
    }

    /// Checks a submission or a signal outside steps.
    pub fn admit_submission(&mut self, interrupt: Option<Interrupt>) -> Result<(), &'static str> {
        let is_repeated = if self.replay.is_behind() { self.admission.has_stored_wait } else { self.is_holding() };
        let is_wait = |name: &Arc<str>| self.open.get(name).is_some_and(|step| step.shape.step_type != StepType::Run);
        if is_repeated || self.is_suspending() || self.waiting.iter().any(is_wait) {
            if self.ending.is_none() {
                self.end(Failure::invalid_step(format!("cannot continue the workflow: {SUBMISSION}")), interrupt);
            }
            return Err(SUBMISSION);
        }
        self.admission.has_submitted = true;
        Ok(())
    }
}

pub(in crate::worker) fn check_name(name: &str, bytes_max: usize) -> Result<(), String> {
    if name.is_empty() || name.len() > bytes_max || name.chars().any(char::is_control) {
        return Err(format!("expected a name of 1 to {bytes_max} bytes without control characters"));
    }
    Ok(())
}
