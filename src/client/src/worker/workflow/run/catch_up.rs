//! Keeps the cause of a final run from arriving before the replay has caught up with the earlier runs.
//!
//! After a deploy, the first step without an outcome can precede the steps that the handler must undo. While the replay
//! is behind, such steps are held. Once the handler is blocked on them, the new ones run, and the others fail.

use std::{
    collections::{BTreeSet, HashSet},
    mem,
    sync::Arc,
};

use raftq_api::{LeaseItem, StepRecord, StepSpec, StepType};

use super::{Phase, REASON_CANCELED, Run};
use crate::Failure;

const NAMED_STEPS_MAX: usize = 10;

#[derive(Default)]
pub(super) struct CatchUp {
    /// The stored outcomes whose steps the handler has not called, and the newest of all stored outcomes.
    unreached: BTreeSet<Arc<str>>,
    last: Option<Arc<str>>,
    /// The uncalled steps among that one and the interrupted steps, which show where the earlier runs stopped.
    landmarks: HashSet<Arc<str>>,
    has_reached_landmark: bool,
    /// The steps that neither start nor fail yet, with the definitions of new waits.
    held: Vec<(Arc<str>, Option<StepSpec>)>,
    /// Whether the handler has called no step since it received its cancellation.
    pub is_cancellation_unanswered: bool,
}

impl CatchUp {
    pub fn is_behind(&self) -> bool {
        !self.unreached.is_empty() && !self.landmarks.is_empty()
    }

    pub fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    pub fn note_call(&mut self, name: &str) {
        self.unreached.remove(name);
        self.has_reached_landmark |= self.landmarks.remove(name);
        self.is_cancellation_unanswered = false;
    }

    pub fn hold(&mut self, name: &Arc<str>, new_wait: Option<StepSpec>) {
        self.held.push((Arc::clone(name), new_wait));
    }

    fn failure(&self) -> Failure {
        let names: Vec<_> = self.unreached.iter().take(NAMED_STEPS_MAX).map(|name| format!("'{name}'")).collect();
        let more = if self.unreached.len() > names.len() { " and more" } else { "" };
        let message = format!(
            "cannot compensate: the handler has not reached the finished steps {}{more}; deploy code that calls them, and \
             retry the job",
            names.join(", ")
        );
        Failure::permanent(message).with_reason("invalid_step")
    }
}

impl Run {
    pub(super) fn find_landmarks(&mut self) {
        let is_cancellation = |record: &StepRecord| record.reason.as_deref() == Some(REASON_CANCELED);
        if self.settings.final_run.is_none() && !self.history.records().any(is_cancellation) {
            return;
        }

        let replay = self.settings.replay.as_ref();
        let received = replay.and_then(|replay| replay.received).unwrap_or(u64::MAX);
        // A sleep or a signal that no handler has received has had no effect.
        let counts = |record: &&StepRecord| {
            let has_effect = matches!(record.step_type, StepType::Run | StepType::Children);
            !is_cancellation(record) && record.order.is_some_and(|order| has_effect || order < received)
        };

        let outcomes = || self.history.records().filter(counts);
        let last = outcomes().max_by_key(|record| record.order).map(|record| Arc::clone(&record.name));
        let interrupted = replay.and_then(|replay| replay.interrupted.clone()).unwrap_or_default();
        self.catch_up = CatchUp {
            unreached: outcomes().map(|record| Arc::clone(&record.name)).collect(),
            landmarks: interrupted.into_iter().chain(last.clone()).collect(),
            last,
            ..CatchUp::default()
        };
    }

    /// Lets the held steps fail if the replay has caught up in the meantime.
    pub(super) fn release_held_steps(&mut self) {
        if self.catch_up.is_behind() {
            return;
        }
        for (name, _) in self.take_held_steps() {
            self.queue_held_step(name);
        }
    }

    /// Decides what becomes of the held steps of a handler that can do nothing else. Returns false if they must wait.
    pub(super) fn resolve_held_steps(&mut self) -> bool {
        let (new, interrupted): (Vec<_>, Vec<_>) =
            self.take_held_steps().into_iter().partition(|(name, _)| self.is_added_step(name));
        self.catch_up.held = interrupted;

        let is_working = |name: &Arc<str>| self.open.get(name).is_some_and(|step| !step.is_final_failure);
        if new.is_empty() && self.waiting.iter().any(is_working) {
            return false;
        }
        if !new.is_empty() {
            new.into_iter().for_each(|(name, new_wait)| self.start_added_step(name, new_wait));
        } else if self.catch_up.has_reached_landmark {
            // A deploy has removed the remaining steps.
            self.catch_up.landmarks.clear();
        } else if self.catch_up.is_holding() {
            self.end(self.catch_up.failure(), None);
        }
        self.wake_driver();
        true
    }

    /// Returns the failure that replaces the end of a handler that its cancellation has reached too early.
    pub(super) fn skipped_compensation(&mut self) -> Option<LeaseItem> {
        let catch_up = &mut self.catch_up;
        let is_last_unreached = catch_up.last.as_ref().is_some_and(|last| catch_up.unreached.contains(last));
        if !(mem::take(&mut catch_up.is_cancellation_unanswered) && is_last_unreached) {
            return None;
        }

        // A retry must replay the cancellation.
        self.failed_steps.clear();
        Some(self.catch_up.failure().to_lease_call(None))
    }

    /// The handler may have dropped some of the held steps, and an open wait may have ended.
    fn take_held_steps(&mut self) -> Vec<(Arc<str>, Option<StepSpec>)> {
        let mut held = mem::take(&mut self.catch_up.held);
        held.retain(|(name, _)| self.waiting.contains(name));
        held
    }

    /// A wait for a signal never counts, because it could postpone the final run forever.
    fn is_added_step(&self, name: &Arc<str>) -> bool {
        let Some(step) = self.open.get(name) else { return false };
        match self.settings.replay.as_ref().and_then(|replay| replay.interrupted.as_ref()) {
            Some(interrupted) => step.shape.step_type != StepType::Signal && !interrupted.contains(name),
            None => step.shape.step_type == StepType::Run && step.retries.is_none(),
        }
    }

    /// The step leads to the compensation, so it gets the same retries and the same protection.
    fn start_added_step(&mut self, name: Arc<str>, new_wait: Option<StepSpec>) {
        self.compensations.insert(Arc::clone(&name));
        if let Some(step) = self.open.get_mut(&name) {
            step.is_final_failure = false;
        }
        match new_wait {
            Some(wait) => self.outbox.hold_wait(wait),
            None if self.is_stored(&name) => {}
            None => self.queue_held_step(name),
        }
    }

    fn queue_held_step(&mut self, name: Arc<str>) {
        self.waiting.remove(&name);
        self.set_phase(&name, Phase::Queued);
        self.queued.push(name);
    }
}
