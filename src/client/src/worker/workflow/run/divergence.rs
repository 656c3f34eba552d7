//! Makes a replay repeat its history.
//!
//! A run is *behind* until the handler has called every required step. Meanwhile, it holds the steps without an outcome
//! and stores nothing, so that other code can still continue the job if this code diverges.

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

#[derive(Default)]
pub(super) struct Replay {
    /// The stored steps that the handler has not called, and the required ones among them.
    pub uncalled: HashSet<Arc<str>>,
    missing: BTreeSet<Arc<str>>,
    /// The steps that have not started, with the definitions of new waits.
    pub held: Vec<(Arc<str>, Option<StepSpec>)>,
    pub abandonments: Vec<StepSpec>,
    /// The answers of [`Run::changed`].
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
    /// Returns whether no step can start or be abandoned.
    pub fn is_holding(&self) -> bool {
        self.replay.is_behind() || self.undos.is_collecting
    }

    /// Returns whether the handler takes the new path at this marker. Later steps wait for the marker's commit.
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

    /// Releases the held steps if this call has completed the replay.
    pub(super) fn note_call(&mut self, name: &str) {
        self.replay.uncalled.remove(name);
        if !self.replay.missing.remove(name) || self.is_holding() {
            return;
        }

        for step in mem::take(&mut self.replay.abandonments) {
            self.outbox.hold_abandonment(step);
        }
        for (name, new_wait) in mem::take(&mut self.replay.held) {
            // The handler may have dropped the step, and an open wait may have ended.
            if self.waiting.remove(&name) {
                self.start(name, new_wait);
            }
        }
    }

    /// Ends the run as diverged if the handler has stopped while it was behind.
    pub fn require_caught_up(&mut self, interrupt: Option<Interrupt>) {
        if self.replay.is_behind() {
            let missing = self.replay.missing.iter().cloned().collect();
            self.diverge(missing, "the handler has not called", interrupt);
        }
    }

    /// Ends the run without using a retry. The steps complete the sentence `problem`.
    pub(super) fn diverge(&mut self, mut steps: Vec<Arc<str>>, problem: &str, interrupt: Option<Interrupt>) {
        if self.ending.is_some() {
            return;
        }
        if let Some(reason) = interrupt {
            return self.end(reason.into(), interrupt);
        }

        steps.truncate(DIVERGED_STEPS_MAX);
        let message = format!("cannot replay the workflow: {problem} '{}'; {REMEDIES}", steps.join("', '"));
        self.outbox.discard_waits();
        self.suspend(false).diverged = Some(Box::new(DivergenceView { steps, message: message.into() }));
    }
}
