//! Tells the cluster what the handler has received.
//!
//! A stored outcome does not prove that any code has seen it. From these receipts, the cluster decides which signals are
//! consumed, and where the next replay ends.

use std::{mem, sync::Arc};

use raftq_api::{LeaseItem, Receipt, StepType};

use super::{Phase, Run};

#[derive(Default)]
pub(super) struct Receipts {
    /// One more than the highest order that a step has returned.
    pub delivered: u64,
    /// Catches up with `delivered` once the handler has run the code after those steps.
    pub received: u64,
    /// The waits whose signals the handler has received, until a call that lists them has committed.
    read: Vec<Arc<str>>,
    /// How many of those the call in flight lists.
    read_in_flight: usize,
    pub has_history: bool,
    /// Prepared while the handler's steps still exist.
    suspension: Option<Receipt>,
}

impl Receipts {
    pub fn confirm_call(&mut self) {
        self.read.drain(..mem::take(&mut self.read_in_flight));
    }
}

impl Run {
    /// Returns the receipt for the next call.
    pub(super) fn receipt(&mut self) -> Receipt {
        self.receipts.read_in_flight = self.receipts.read.len();

        let mut receipt = Receipt::default();
        receipt.received = self.receipts.received;
        receipt.read.clone_from(&self.receipts.read);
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

        let mut receipt = self.receipt();
        if call.fail_reason.is_some() {
            self.backoffs.describe(&mut receipt);
        }
        Some(receipt)
    }

    pub(super) fn prepare_suspension_receipt(&mut self) {
        let mut receipt = self.receipt();
        self.backoffs.describe(&mut receipt);

        // The handler has started these waits, but is not polling them at the moment.
        let signal_waits = self.open.iter().filter(|(_, step)| step.shape.step_type == StepType::Signal);
        let decided = signal_waits.filter(|(_, step)| matches!(step.phase, Phase::Decided(..)));
        receipt.held = decided.map(|(name, _)| Arc::clone(name)).collect();
        self.receipts.suspension = Some(receipt);
    }

    /// Notes that a step is about to return its outcome.
    pub(super) fn note_delivery(&mut self, name: &Arc<str>, order: u64, is_success: bool) {
        let replay = &self.settings.replay;
        let receipts = &mut self.receipts;
        receipts.delivered = receipts.delivered.max(order + 1);
        self.has_left_replay |= replay.received.is_some_and(|received| order >= received);

        // A wait can also end between the grant and the read of the history.
        let might_be_unread = replay.received.is_none_or(|received| order >= received) || replay.unread.contains(name);
        let is_signal = self.history.get(name).is_some_and(|stored| stored.record.step_type == StepType::Signal);
        if is_success && is_signal && might_be_unread {
            receipts.read.push(Arc::clone(name));
        }
    }
}
