//! What holds a workflow's code to its history: which steps a replay must repeat, and how a replay has differed.
//! Requires feature level 16.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    job::Job,
    limits::{self, check_count, check_name, check_text},
    refusal::Refusal,
};

/// The number of waking signals that a job remembers. A forgotten one only costs another replay.
const WAKING_SIGNALS_KEPT: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayRules {
    /// False until the op is first touched at feature level 16, before which its running steps bind no replay.
    pub is_strict: bool,
    /// How often an operator has accepted new code. Each time, all steps so far become optional.
    pub acceptances: u32,
    /// The position of the first step that marks a code change.
    pub first_change: Option<u32>,
    /// Present until a run reports anything else.
    pub divergence: Option<Box<Divergence>>,
    /// The number of consecutive runs that have diverged.
    pub diverged_runs: u32,
    /// Whether the code was accepted during the current run, which may still diverge.
    pub accepts_run: bool,
    /// The signals that have woken the job although no wait matched them, oldest first. Each is a hash of the signal's
    /// name and of the worker processes that served the job at that time.
    pub waking_signals: Vec<u64>,
    /// Whether new signals stay in the mailbox until the woken job has opened its waits.
    pub holds_signals: bool,
}

/// How a replay has differed from its history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    pub steps: Vec<Arc<str>>,
    pub message: Box<str>,
}

impl Divergence {
    pub fn check(&self) -> Result<(), Refusal> {
        check_count("diverged.steps", self.steps.len(), limits::DIVERGED_STEPS_MAX)?;
        self.steps.iter().try_for_each(|name| check_name("diverged.steps", name))?;
        check_text("diverged.message", Some(&self.message), limits::TEXT_BYTES_MAX)
    }
}

impl ReplayRules {
    pub fn clear_divergence(&mut self) {
        self.divergence = None;
        self.diverged_runs = 0;
        self.accepts_run = false;
    }

    pub fn note_waking_signal(&mut self, signal: u64) {
        if self.waking_signals.len() == WAKING_SIGNALS_KEPT {
            self.waking_signals.remove(0);
        }
        self.waking_signals.push(signal);
        self.holds_signals = true;
    }
}

impl Job {
    pub fn divergence(&self) -> Option<&Divergence> {
        self.step_state()?.replay.divergence.as_deref()
    }

    /// See [`ReplayRules::acceptances`].
    pub fn acceptances(&self) -> u32 {
        self.step_state().map_or(0, |state| state.replay.acceptances)
    }

    /// See [`ReplayRules::holds_signals`].
    pub fn holds_signals(&self) -> bool {
        self.step_state().is_some_and(|state| state.replay.holds_signals)
    }
}

/// Returns whether a step with this name marks a code change.
pub fn is_change_marker(name: &str) -> bool {
    name.starts_with("changed(") && name.ends_with(')')
}
