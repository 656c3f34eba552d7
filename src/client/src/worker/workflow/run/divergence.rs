//! Checks that a replay calls the stored steps again.
//!
//! A run is *behind* until the handler has called all required steps. Until then, new steps wait and nothing is stored.
//! If the handler ends or blocks while behind, the run has *diverged*, and a rollback finds the history unchanged.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    mem,
    sync::Arc,
};

use raftq_api::{DivergenceView, StepSpec};
use raftq_types::{limits::DIVERGED_STEPS_MAX, workflow::undone_name};
use serde_json::value::RawValue;

use super::Run;
use crate::Interrupt;

const REMEDIES: &str = "roll back, branch on `task.changed`, or use `raftq retry` with --from or --accept-code";
const UNDO_REMEDIES: &str =
    "deploy code that has the undos, as by a rollback, or skip them with `raftq cancel --force`";

#[derive(Default)]
pub(super) struct Replay {
    /// The stored steps that the handler has not called yet.
    pub uncalled: HashSet<Arc<str>>,
    /// The required steps that keep the run behind.
    missing: BTreeSet<Arc<str>>,
    /// The steps that start once the run has caught up. A new wait comes with its definition.
    pub held: Vec<(Arc<str>, Option<StepSpec>)>,
    pub abandonments: Vec<StepSpec>,
    /// Makes [`Run::changed`] give the same answer throughout the run.
    changes: HashMap<Arc<str>, bool>,
}

impl Replay {
    pub fn expect(&mut self, name: &Arc<str>, is_required: bool) {
        if undone_name(name).is_none() {
            self.uncalled.insert(Arc::clone(name));
            self.missing.extend(is_required.then(|| Arc::clone(name)));
        }
    }

    pub fn is_behind(&self) -> bool {
        !self.missing.is_empty()
    }
}

impl Run {
    /// Returns whether new steps and abandonments must wait, because the run is behind or only collects undos.
    pub fn is_holding(&self) -> bool {
        self.replay.is_behind() || self.undos.is_collecting
    }

    /// Answers `Task::changed`. A new answer of true is stored as the step `marker` before any later step starts.
    pub fn changed(&mut self, marker: Arc<str>) -> bool {
        if let Some(answer) = self.replay.changes.get(&marker) {
            return *answer;
        }

        let is_stored = self.is_stored(&marker);
        let answer = is_stored || self.replay.uncalled.is_empty();
        if is_stored {
            self.reached.insert(Arc::clone(&marker));
            self.note_call(&marker);
        } else if answer && self.ending.is_none() && !self.is_holding() {
            let result = Some(RawValue::TRUE.to_owned());
            self.outbox.push(StepSpec { name: Arc::clone(&marker), result, ..StepSpec::default() });
            self.outbox.request_call_before_next_step();
        }
        self.replay.changes.insert(marker, answer);
        answer
    }

    /// Notes that the handler has called a step. If it was the last required one, the held steps start.
    pub(super) fn note_call(&mut self, name: &str) {
        self.replay.uncalled.remove(name);
        if !self.replay.missing.remove(name) || self.is_holding() {
            return;
        }

        for step in mem::take(&mut self.replay.abandonments) {
            self.outbox.hold_abandonment(step);
        }
        for (name, new_wait) in mem::take(&mut self.replay.held) {
            // Skip the steps that were dropped or have ended in the meantime.
            if self.waiting.remove(&name) {
                self.start(name, new_wait);
            }
        }
    }

    /// Notes that something other than a step, such as a timer, has made the handler drop a stored outcome. If an earlier
    /// run has received that outcome, this run must not continue with another result, so it stays behind.
    pub(super) fn note_dropped_outcome(&mut self, name: &Arc<str>, order: u64) {
        let was_received = Some(order) < self.settings.replay.received;
        if was_received && self.history.get(name).is_some_and(|stored| !stored.record.optional) {
            self.replay.missing.insert(Arc::clone(name));
        }
    }

    /// Ends the run as diverged if it is behind. Call this when the handler has ended or is blocked.
    pub fn require_caught_up(&mut self, interrupt: Option<Interrupt>) {
        if self.replay.is_behind() {
            self.diverge(self.replay.missing.iter().cloned().collect(), "has not called or awaited", interrupt);
        }
    }

    /// Ends the run as diverged, which uses no retry. The message reads "the handler PROBLEM STEPS".
    pub(super) fn diverge(&mut self, mut steps: Vec<Arc<str>>, problem: &str, interrupt: Option<Interrupt>) {
        if self.ending.is_some() {
            return;
        }
        if let Some(reason) = interrupt {
            return self.end(reason.into(), interrupt);
        }

        steps.truncate(DIVERGED_STEPS_MAX);
        let remedies = if self.settings.replay.undoing { UNDO_REMEDIES } else { REMEDIES };
        let message = format!("cannot replay the workflow: the handler {problem} '{}'; {remedies}", steps.join("', '"));
        self.outbox.discard_waits();
        self.suspend(false).diverged = Some(Box::new(DivergenceView { steps, message: message.into() }));
    }
}
