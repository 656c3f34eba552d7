//! Stores a child's large result once for all of its parents.
//!
//! A job that has succeeded never runs again, so its ID identifies its result. The copy is separate from the child's own
//! rows, because retention can delete the child first. It is deleted with the last parent that refers to it.

use raftq_types::{
    ids::JobId,
    limits,
    workflow::{ChildOutcome, value_bytes},
};

use crate::{
    context::ApplyContext,
    rows::{
        keys,
        workflow::{PendingOutcome, shared_result_use_key},
    },
};

impl ApplyContext<'_> {
    /// Moves a large result out of the outcome. The returned value then holds one use of the result.
    pub(super) fn share_result(&mut self, child: JobId, mut outcome: ChildOutcome) -> PendingOutcome {
        let bytes = value_bytes(outcome.result.as_ref());
        let Some(result) = outcome.result.take_if(|_| bytes > limits::INLINE_RESULT_BYTES_MAX) else {
            return PendingOutcome { outcome, shared_bytes: None };
        };
        if self.add_use(child) == 1 {
            self.state.changes.put(keys::SharedResult(child), result);
        }
        PendingOutcome { outcome, shared_bytes: Some(bytes) }
    }

    pub(super) fn release_pending_result(&mut self, child: JobId, pending: Option<PendingOutcome>) {
        if pending.is_some_and(|pending| pending.shared_bytes.is_some()) {
            self.remove_use(child);
        }
    }

    pub(super) fn use_shared_result(&mut self, parent: JobId, child: JobId) {
        let key = shared_result_use_key(parent, child);
        if self.read(key).is_none() {
            self.state.changes.mark(key);
            self.add_use(child);
        }
    }

    /// Call this before the parent's rows are deleted.
    pub fn release_shared_results(&mut self, parent: JobId) {
        let uses = self.state.changes.scan_prefix(self.rows, shared_result_use_key(parent, JobId(0)));
        let children = uses.map_all(|key, ()| key.child());
        for child in children {
            self.remove_use(child);
        }
    }

    /// Returns the new number of uses.
    fn add_use(&mut self, child: JobId) -> u64 {
        let uses = self.count_uses(child) + 1;
        self.state.changes.put(keys::SharedResultUses(child), uses);
        uses
    }

    fn remove_use(&mut self, child: JobId) {
        let uses = self.count_uses(child) - 1;
        if uses > 0 {
            return self.state.changes.put(keys::SharedResultUses(child), uses);
        }
        self.state.changes.delete(keys::SharedResultUses(child));
        self.state.changes.delete(keys::SharedResult(child));
    }

    fn count_uses(&self, child: JobId) -> u64 {
        self.read(keys::SharedResultUses(child)).unwrap_or(0)
    }
}
