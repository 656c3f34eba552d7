//! Keeps a step's backoff from delaying the job's other steps.
//!
//! A step's error ends the attempt, but any wait can resume the job before the retry is due. In that run, the step stays
//! pending like a sleep.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use raftq_api::{Receipt, ReplayState};

use super::{Phase, Run};

#[derive(Default)]
pub(super) struct Backoffs {
    /// When each step can start that was not due at the time of the grant.
    pub due: HashMap<Arc<str>, Instant>,
    /// The part of `due` that the handler is waiting for.
    pub pending: BTreeMap<Arc<str>, Instant>,
    /// The steps whose errors have ended this attempt.
    retrying: Vec<Arc<str>>,
    /// Another branch could continue without those steps.
    can_continue: bool,
}

impl Backoffs {
    pub fn new(replay: &ReplayState) -> Self {
        let now = Instant::now();
        let delayed = replay.backoffs.iter().filter(|backoff| backoff.wait_ms > 0);
        let due = delayed.map(|backoff| (Arc::clone(&backoff.name), now + Duration::from_millis(backoff.wait_ms)));
        Self { due: due.collect(), ..Self::default() }
    }

    pub fn describe(&self, receipt: &mut Receipt) {
        receipt.backoff = self.pending.keys().cloned().collect();
        receipt.retrying.clone_from(&self.retrying);
        receipt.resume = self.can_continue;
    }
}

impl Run {
    /// Returns how many retries a step has used. The progress of another branch resets only the job's count.
    pub fn failures_of(&self, name: &str) -> u32 {
        let mut backoffs = self.settings.replay.backoffs.iter();
        let own_failures = backoffs.find(|backoff| &*backoff.name == name).map(|backoff| backoff.failures);
        self.failures().max(own_failures).unwrap_or(0)
    }

    /// Notes that the error of a halted step is about to end the attempt, and will be retried.
    pub(super) fn note_retry(&mut self, name: &Arc<str>) {
        // Something other than a step's error can have decided the outcome.
        if self.ending.is_some() && self.backoffs.retrying.is_empty() {
            return;
        }
        self.backoffs.retrying.push(Arc::clone(name));

        let has_other_step = self.open.iter().any(|(name, step)| match step.phase {
            Phase::Halted => false,
            Phase::Waiting => !self.is_stored(name) && !self.backoffs.pending.contains_key(name),
            _ => true,
        });
        self.backoffs.can_continue |= has_other_step;
    }

    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.backoffs.pending.values().copied().min().filter(|_| self.ending.is_none())
    }

    pub(super) fn queue_due_retries(&mut self, now: Instant) {
        let due = self.backoffs.pending.iter().filter(|(_, due)| **due <= now && self.ending.is_none());
        let names: Vec<_> = due.map(|(name, _)| Arc::clone(name)).collect();
        for name in names {
            self.backoffs.pending.remove(&name);
            self.waiting.remove(&name);
            self.set_phase(&name, Phase::Queued);
            self.queued.push(name);
            self.has_left_replay = true;
            self.note_activity();
            self.wake_driver();
        }
    }
}
