//! Tells the cluster what the handler has received.
//!
//! A stored outcome does not prove that any code has seen it. From these receipts, the cluster decides which signals are
//! consumed, where the next replay ends, and whether a canceled job was told.

use std::{collections::HashSet, sync::Arc};

use raftq_api::{LeaseItem, Receipt, StepSpec, StepStatus, StepType};

use super::{Phase, Run};
use crate::{
    StepErrorKind,
    worker::workflow::{
        history::{StepOutcome, StoredStep},
        outbox::is_outcome,
    },
};

#[derive(Default)]
pub(super) struct Receipts {
    /// One more than the highest order that a step has returned.
    delivered: u64,
    /// Catches up with `delivered` once the handler has run the code after those steps.
    received: u64,
    /// The grant's unread waits.
    unread: HashSet<Arc<str>>,
    /// The waits whose signals the handler has received, until a call that lists them has committed.
    read: Vec<Arc<str>>,
    /// How many of those the call in flight lists.
    read_in_flight: usize,
    /// The waits of earlier runs that could keep a signal from a new wait.
    earlier_waits: Vec<Arc<str>>,
    /// The history lacks steps that the cluster might have kept.
    pub has_withdrawn_waits: bool,
    has_history: bool,
    has_received_cancellation: bool,
    /// The handler has ended with the error of a step.
    has_passed_on_failure: bool,
    /// Prepared while the handler's steps still exist.
    suspension: Option<Receipt>,
}

impl Receipts {
    pub fn note_idle_handler(&mut self) {
        self.received = self.delivered;
    }

    pub fn confirm_call(&mut self) {
        self.read.drain(..self.read_in_flight);
        self.read_in_flight = 0;
    }
}

impl Run {
    /// Returns the receipt for a call with these steps.
    pub(super) fn receipt(&mut self, steps: &[StepSpec]) -> Receipt {
        self.receipts.read_in_flight = self.receipts.read.len();

        let mut receipt = Receipt::default();
        receipt.received = self.receipts.received;
        receipt.read.clone_from(&self.receipts.read);
        receipt.withdrawn = self.withdraw_waits(steps);
        receipt.canceled = self.receipts.has_received_cancellation;
        receipt.compensating = self.running.keys().any(|name| self.compensations.contains(name));

        let new_waits = steps.iter().filter(|step| !is_outcome(step)).map(|step| &step.name);
        receipt.compensations = new_waits.filter(|name| self.compensations.contains(*name)).cloned().collect();
        receipt
    }

    /// Returns the receipt for the attempt's last call.
    pub fn last_receipt(&mut self, call: &LeaseItem) -> Option<Receipt> {
        if &*call.verb == "suspend" {
            return self.receipts.suspension.take();
        }
        let is_workflow = self.receipts.has_history || !self.used_names.is_empty();
        if call.outcome.is_none() || !is_workflow {
            return None;
        }

        let mut receipt = self.receipt(&[]);
        if call.fail_reason.is_some() {
            self.backoffs.describe(&mut receipt);
            receipt.compensating = self.receipts.has_passed_on_failure;
        }
        Some(receipt)
    }

    pub fn note_passed_on_failure(&mut self) {
        self.receipts.has_passed_on_failure = true;
    }

    pub(super) fn prepare_suspension_receipt(&mut self, new_waits: &[StepSpec]) {
        let mut receipt = self.receipt(new_waits);
        self.backoffs.describe(&mut receipt);

        // The handler has started these waits, but is not polling them at the moment.
        let signal_waits = self.open.iter().filter(|(_, step)| step.shape.step_type == StepType::Signal);
        let decided = signal_waits.filter(|(_, step)| matches!(step.phase, Phase::Decided(..)));
        receipt.held = decided.map(|(name, _)| Arc::clone(name)).collect();
        self.receipts.suspension = Some(receipt);
    }

    pub(super) fn find_earlier_waits(&mut self) {
        let replay = &self.settings.replay;
        let receipts = &mut self.receipts;
        receipts.has_history = true;
        receipts.unread = replay.unread.iter().cloned().collect();

        let waits = self.history.records().filter(|record| record.step_type == StepType::Signal);
        let unconsumed = waits.filter(|wait| wait.order.is_none() || receipts.unread.contains(&wait.name));
        receipts.earlier_waits = unconsumed.map(|wait| Arc::clone(&wait.name)).collect();
    }

    /// Notes that a step is about to return this outcome.
    pub(super) fn note_delivery(&mut self, name: &Arc<str>, order: u64, outcome: &StepOutcome) {
        let replay = &self.settings.replay;
        let receipts = &mut self.receipts;
        receipts.delivered = receipts.delivered.max(order + 1);
        if replay.received.is_some_and(|received| order >= received) {
            self.unreplayed.clear();
        }

        // A wait can also end between the grant and the read of the history.
        let might_be_unread =
            replay.received.is_none_or(|received| order >= received) || receipts.unread.contains(name);
        let is_signal = self.history.get(name).is_some_and(|stored| stored.record.step_type == StepType::Signal);
        match outcome {
            Ok(_) if is_signal && might_be_unread => receipts.read.push(Arc::clone(name)),
            Ok(_) => {}
            Err(error) => receipts.has_received_cancellation |= error.kind() == StepErrorKind::Canceled,
        }
    }

    /// Forgets the uncalled waits for the signals that `steps` wait for. A deploy has probably renamed them.
    fn withdraw_waits(&mut self, steps: &[StepSpec]) -> Vec<Arc<str>> {
        let earlier_waits = &mut self.receipts.earlier_waits;
        earlier_waits.retain(|name| !self.used_names.contains(name));
        let is_replaced = |name: &mut Arc<str>| {
            self.history.get(name).is_some_and(|stored| steps.iter().any(|step| competes_for_signal(stored, step)))
        };
        let withdrawn: Vec<_> = earlier_waits.extract_if(.., is_replaced).collect();

        for name in &withdrawn {
            self.history.forget(name);
            self.receipts.has_withdrawn_waits = true;
        }
        withdrawn
    }
}

fn competes_for_signal(stored: &StoredStep, step: &StepSpec) -> bool {
    let wait = &stored.record;
    matches!(wait.status, StepStatus::Waiting | StepStatus::Success)
        && step.step_type == StepType::Signal
        && !is_outcome(step)
        && step.signal.as_ref().unwrap_or(&step.name) == wait.signal.as_ref().unwrap_or(&wait.name)
}
