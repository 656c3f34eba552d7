//! Holds the steps that must neither start nor fail yet.
//!
//! After a deploy, a step without an outcome can precede the steps that the handler must undo, or the failure for which
//! it is compensating. It is held until the replay has caught up. A new step looks the same whether it precedes the
//! history or follows a removed wait, so it never starts in a canceled job.

use std::{
    collections::{BTreeSet, HashSet},
    mem,
    sync::Arc,
};

use raftq_api::{LeaseItem, StepRecord, StepSpec, StepStatus, StepType};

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
    interrupted: HashSet<Arc<str>>,
    has_reached_interruption: bool,
    /// The failed steps for which the handler is compensating, until it calls one of them.
    causes: BTreeSet<Arc<str>>,
    /// The steps that neither start nor fail yet, with the definitions of new waits.
    held: Vec<(Arc<str>, Option<StepSpec>)>,
    has_received_cancellation: bool,
    /// Whether the handler has called no step since it received its cancellation.
    is_cancellation_unanswered: bool,
}

impl CatchUp {
    pub fn awaits_cause(&self) -> bool {
        !self.causes.is_empty()
    }

    pub fn is_behind(&self) -> bool {
        self.awaits_cause() || (!self.unreached.is_empty() && !self.landmarks.is_empty())
    }

    pub fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    pub fn note_call(&mut self, name: &str) {
        self.unreached.remove(name);
        self.landmarks.remove(name);
        self.has_reached_interruption |= self.interrupted.contains(name);
        self.is_cancellation_unanswered = false;
        if self.causes.contains(name) {
            self.causes.clear();
        }
    }

    pub fn note_failure(&mut self, reason: Option<&str>) {
        if reason == Some(REASON_CANCELED) {
            self.has_received_cancellation = true;
            self.is_cancellation_unanswered = true;
        }
    }

    pub fn hold(&mut self, name: &Arc<str>, new_wait: Option<StepSpec>) {
        self.held.push((Arc::clone(name), new_wait));
    }

    fn has_skipped_compensation(&self, is_success: bool) -> bool {
        if self.awaits_cause() {
            return is_success;
        }
        self.is_cancellation_unanswered && self.last.as_ref().is_some_and(|last| self.unreached.contains(last))
    }

    fn list_unreached(&self) -> String {
        let mut unreached = self.causes.union(&self.unreached);
        let names: Vec<_> = unreached.by_ref().take(NAMED_STEPS_MAX).map(|name| format!("'{name}'")).collect();
        let more = if unreached.next().is_some() { " and more" } else { "" };
        format!("{}{more}", names.join(", "))
    }

    fn failure(&self) -> Failure {
        let message = format!(
            "cannot compensate: the handler has not reached the finished steps {}; deploy code that calls them before \
             any new step, and retry the job",
            self.list_unreached()
        );
        Failure::permanent(message).with_reason("invalid_step")
    }
}

impl Run {
    pub(super) fn find_landmarks(&mut self) {
        let is_cancellation = |record: &StepRecord| {
            record.status == StepStatus::Error && record.reason.as_deref() == Some(REASON_CANCELED)
        };
        let replay = &self.settings.replay;
        let cancellations = self.history.records().filter(|record| is_cancellation(record));
        let mut causes: BTreeSet<_> = cancellations.map(|record| Arc::clone(&record.name)).collect();
        if causes.is_empty() {
            causes.extend(replay.compensates_for.clone());
        }
        let is_final = self.settings.final_run.is_some();
        if !is_final && causes.is_empty() {
            return;
        }

        let received = replay.received.unwrap_or(u64::MAX);
        // A sleep or a signal that no handler has received has had no effect.
        let counts = |record: &&StepRecord| {
            let has_effect = matches!(record.step_type, StepType::Run | StepType::Children);
            !is_cancellation(record) && record.order.is_some_and(|order| has_effect || order < received)
        };

        let outcomes = || self.history.records().filter(counts);
        let last = outcomes().max_by_key(|record| record.order).map(|record| Arc::clone(&record.name));
        let interrupted = replay.interrupted.clone().unwrap_or_default();
        self.catch_up = CatchUp {
            unreached: outcomes().map(|record| Arc::clone(&record.name)).collect(),
            landmarks: interrupted.iter().chain(&last).filter(|_| is_final).cloned().collect(),
            interrupted: interrupted.into_iter().collect(),
            causes,
            last,
            ..CatchUp::default()
        };
    }

    /// Lets the held steps fail or start if the reason for holding them has passed.
    pub(super) fn release_held_steps(&mut self) {
        if !self.catch_up.is_holding() || self.catch_up.is_behind() {
            return;
        }
        let has_compensation = self.catch_up.held.iter().any(|(name, _)| self.compensations.contains(name));
        let holds_compensations = has_compensation && self.holds_compensations();
        for (name, new_wait) in self.take_held_steps() {
            if self.open.get(&name).is_some_and(|step| step.is_final_failure) {
                self.queue_held_step(name);
            } else if holds_compensations && self.compensations.contains(&name) {
                self.catch_up.hold(&name, new_wait);
            } else {
                self.start_held_step(name, new_wait);
            }
        }
    }

    /// Decides what becomes of the held steps of a handler that can do nothing else. Returns false if they must wait.
    pub(super) fn resolve_held_steps(&mut self) -> bool {
        let (new, interrupted): (Vec<_>, Vec<_>) =
            self.take_held_steps().into_iter().partition(|(name, _)| self.can_start_early(name));
        self.catch_up.held = interrupted;

        let is_held = |name: &Arc<str>| self.catch_up.held.iter().any(|(held, _)| held == name);
        let is_working =
            |name: &Arc<str>| self.open.get(name).is_some_and(|step| !step.is_final_failure && !is_held(name));
        if new.is_empty() && self.waiting.iter().any(is_working) {
            return false;
        }

        if !new.is_empty() {
            new.into_iter().for_each(|(name, new_wait)| self.start_added_step(name, new_wait));
        } else if self.catch_up.has_reached_interruption && !self.catch_up.awaits_cause() {
            // A deploy has removed the remaining steps.
            self.catch_up.landmarks.clear();
        } else if self.catch_up.is_holding() {
            self.end(self.catch_up.failure(), None);
        }

        self.wake_driver();
        true
    }

    /// Names the steps that a canceled handler has skipped. Only its author knows whether they had to be undone.
    pub fn skipped_steps_warning(&self, outcome: &LeaseItem) -> Option<String> {
        let catch_up = &self.catch_up;
        let is_success = outcome.outcome.as_deref() == Some(LeaseItem::SUCCESS);
        let is_own_outcome = self.ending.is_none() && outcome.outcome.is_some();
        let has_skipped_steps = catch_up.has_received_cancellation && !catch_up.unreached.is_empty();
        if !is_own_outcome || !has_skipped_steps || catch_up.has_skipped_compensation(is_success) {
            return None;
        }

        let names = catch_up.list_unreached();
        Some(format!("the handler ended without calling the finished steps {names}; check their effects"))
    }

    /// Returns the failure that replaces the end of a handler that its cause has reached too early, or not at all.
    pub(super) fn skipped_compensation(&mut self, outcome: &LeaseItem) -> Option<LeaseItem> {
        if !self.catch_up.has_skipped_compensation(outcome.outcome.as_deref() == Some(LeaseItem::SUCCESS)) {
            return None;
        }

        // A retry must replay the cancellation.
        self.catch_up.is_cancellation_unanswered = false;
        self.failed_steps.clear();
        Some(self.catch_up.failure().to_lease_call(None))
    }

    /// The handler may have dropped some of the held steps, and an open wait may have ended.
    fn take_held_steps(&mut self) -> Vec<(Arc<str>, Option<StepSpec>)> {
        let mut held = mem::take(&mut self.catch_up.held);
        held.retain(|(name, _)| self.waiting.contains(name));
        held
    }

    /// Returns whether a held step is new and can run. A wait for a signal never can, because it might never end.
    fn can_start_early(&self, name: &Arc<str>) -> bool {
        let is_canceled = self.settings.final_run.as_ref().is_some_and(|cause| &*cause.reason == REASON_CANCELED);
        if is_canceled || self.catch_up.awaits_cause() {
            return false;
        }

        let Some(step) = self.open.get(name) else { return false };
        match &self.settings.replay.interrupted {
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
        self.start_held_step(name, new_wait);
    }

    fn start_held_step(&mut self, name: Arc<str>, new_wait: Option<StepSpec>) {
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
