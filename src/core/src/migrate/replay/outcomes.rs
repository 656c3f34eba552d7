//! The delivery of a child's outcome at feature level 12.

use raftq_types::ids::JobId;

use crate::{context::ApplyContext, rows::workflow::PendingOutcome, state::workflows::ChildSlot};

impl ApplyContext<'_> {
    /// Copies the whole outcome to every waiting step immediately.
    pub fn copy_outcome_to_parents(&mut self, id: JobId) {
        let slots: Vec<ChildSlot> = self.state.waits.slots_of(id).collect();
        let Some(outcome) = self.child_outcome(id) else { return };
        for slot in slots {
            self.deliver_outcome(slot, PendingOutcome { outcome: outcome.clone(), shared_bytes: None });
        }
    }
}
