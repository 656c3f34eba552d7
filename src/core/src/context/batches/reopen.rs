//! Keeps a batch open for the rest of a list whose first jobs are already its members. Applies since feature level 14.
//!
//! A request does not indicate whether more of its list follows. Without reopening, a new job in a later request
//! would start another batch, and leave the jobs of the earlier requests behind.

use std::sync::Arc;

use raftq_types::job::{Origin, Spec};

use super::join::{Arrival, arrival};
use crate::{context::ApplyContext, rows::batches::Batch};

impl ApplyContext<'_> {
    /// Call this after the unique key of a submitted spec has found or repaired a member of the submitter's batches.
    pub fn reopen_batches(&mut self, spec: &Spec, origin: Option<Origin>) {
        if !self.state.rules().resubmissions_reopen_batches || spec.groups.is_empty() {
            return;
        }

        // A rerun, a schedule's run and a descendant each have their batch, whether or not it has ended.
        if matches!(origin, Some(Origin::Rerun(_))) || self.sending_run(origin).is_some() {
            return;
        }
        let places = self.inherit_from_parent(spec, origin);
        let inherited: Vec<Arc<str>> = places.iter().map(|place| self.batch(place.batch).group).collect();

        let owner = self.owner_of(spec);
        for group in &spec.groups {
            if !inherited.contains(group)
                && arrival(spec, group) == Arrival::Work
                && let Some(batch) = self.current_batch(group, &owner)
            {
                self.reopen_batch(batch);
            }
        }
    }

    /// Like [`Self::reopen_batches`], for a keyed row, which continues its table even if it is new.
    pub fn reopen_batches_unless_reset(&mut self, spec: &Spec) {
        let owner = self.owner_of(spec);
        let is_reset =
            spec.groups.iter().filter_map(|group| self.current_batch(group, &owner)).any(|batch| batch.is_reset);
        if !is_reset {
            self.reopen_batches(spec, spec.origin);
        }
    }

    fn reopen_batch(&mut self, mut batch: Batch) {
        batch.has_ended = false;
        batch.is_reset = false;
        batch.is_outdated &= batch.is_replaced;

        // Neither the idle time nor a callback that is already waiting may end the batch before the next request.
        batch.last_finished_at = batch.last_finished_at.max(self.wall());
        batch.last_member = batch.last_member.max(Some(self.state.counters.last_job));
        self.save_batch(batch);
    }
}
