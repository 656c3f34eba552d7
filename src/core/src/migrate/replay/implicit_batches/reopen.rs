//! Keeps a batch open for the rest of a list whose first jobs are already its members.
//!
//! A request does not indicate whether more of its list follows. Without reopening, a new job in a later request
//! would start another batch, and leave the jobs of the earlier requests behind.

use std::sync::Arc;

use raftq_types::{
    command::BatchItem,
    job::{Origin, Spec},
};

use crate::{
    context::batches::{Arrival, Batches, arrival},
    rows::batches::Batch,
};

impl Batches<'_, '_> {
    /// Call this after the unique key of a submitted spec has found or repaired a member of the submitter's batches.
    pub(in crate::context::batches) fn reopen_batches(&mut self, spec: &Spec, origin: Option<Origin>) {
        for batch in self.resubmitted_batches(spec, origin) {
            self.reopen_batch(batch);
        }
    }

    /// Keeps the batches of keyed rows open. Otherwise, a table that begins with a new row would leave its others behind.
    pub(in crate::context::batches) fn continue_keyed_batches(&mut self, jobs: &[BatchItem]) {
        if self.rules.explicit_batches {
            return;
        }
        let is_keyed_row =
            |spec: &&Arc<Spec>| spec.revision.is_some() && !matches!(spec.origin, Some(Origin::Rerun(_)));
        let mut specs: Vec<_> = jobs.iter().flatten().filter(is_keyed_row).collect();
        specs.dedup_by(|spec, previous| spec.groups == previous.groups);
        specs.into_iter().for_each(|spec| self.reopen_batches_unless_reset(spec));
    }

    fn reopen_batches_unless_reset(&mut self, spec: &Spec) {
        let owner = self.queries().owner_of(spec);
        if spec
            .groups
            .iter()
            .filter_map(|group| self.queries().current_batch(group, &owner))
            .any(|batch| batch.is_reset)
        {
            return;
        }

        for batch in self.resubmitted_batches(spec, spec.origin) {
            self.discard_next_batch(batch.id);
            self.reopen_batch(batch);
        }
    }

    /// Returns the submitter's current batches in the groups in which the spec is a part of a list.
    pub(in crate::context::batches) fn resubmitted_batches(
        &mut self,
        spec: &Spec,
        origin: Option<Origin>,
    ) -> Vec<Batch> {
        let rules = self.rules;
        if !rules.resubmissions_reopen_batches || rules.explicit_batches || spec.groups.is_empty() {
            return Vec::new();
        }

        // A rerun, a schedule's run and a descendant each have their batch, whether or not it has ended.
        if matches!(origin, Some(Origin::Rerun(_))) || self.sending_run(origin).is_some() {
            return Vec::new();
        }
        let inherited = self.inherited_groups(spec, origin);

        let owner = self.queries().owner_of(spec);
        let groups =
            spec.groups.iter().filter(|group| !inherited.contains(group) && arrival(spec, group) == Arrival::Work);
        groups.filter_map(|group| self.queries().current_batch(group, &owner)).collect()
    }

    pub(in crate::context::batches) fn reopen_batch(&mut self, mut batch: Batch) {
        batch.has_ended = false;
        batch.is_reset = false;
        batch.is_outdated &= batch.is_replaced;

        // Neither the idle time nor a callback that is already waiting may end the batch before the next request.
        batch.last_finished_at = batch.last_finished_at.max(self.context.wall());
        batch.last_member = batch.last_member.max(Some(self.context.state.counters.last_job));
        self.save_batch(batch);
    }
}
