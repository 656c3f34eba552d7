//! Finds the run and the keyed job that a job belongs to (docs/reference/tables.md, Jobs that submit jobs).
//!
//! A job without a key passes its own lineage on. A script therefore finds the same keys whether a user runs it in a
//! terminal or submits it as a job.

use raftq_types::ids::JobId;

use crate::{
    rows::{
        RowReader, TypedRows,
        batches::{KeyedAncestor, Lineage, ScheduleRun},
        keys, workflow,
    },
    state::State,
};

/// Returns whether the submissions with this lineage can find and prune job `id`, which starts its chain.
pub fn is_in_scope(rows: &dyn RowReader, id: JobId, submitter: &Lineage) -> bool {
    match rows.read(workflow::lineage_key(id)).and_then(|lineage| lineage.owner) {
        Some(owner) => submitter.owner_key() == Some(&*owner.key),
        // Before feature level 15, all submitters shared their keys.
        None => submitter.owner.is_none() || rows.read(keys::LineagesFrom).is_none_or(|first| id.0 < first),
    }
}

impl State {
    /// Returns the lineage of a job that starts its chain.
    pub(crate) fn lineage(&self, rows: &dyn RowReader, id: JobId) -> Lineage {
        if !self.rules().descendants_follow_parents {
            return Lineage::default();
        }
        self.changes.read(rows, workflow::lineage_key(id)).map(|lineage| *lineage).unwrap_or_default()
    }

    /// Returns the lineage of the jobs that `parent` submits.
    pub(crate) fn lineage_of_children(&self, rows: &dyn RowReader, parent: JobId) -> Lineage {
        let first = self.live_or_finished(rows, parent).map_or(parent, |job| job.first_of_chain());
        let mut lineage = self.lineage(rows, first);
        let read_spec = |id: JobId| self.changes.read(rows, keys::Spec(id));
        let Some(spec) = read_spec(first).or_else(|| read_spec(parent)).map(|stored| stored.spec) else {
            return lineage;
        };

        if let Some(schedule) = spec.schedule.clone() {
            lineage.run = Some(ScheduleRun { job: first, schedule });
            lineage.slot = spec.slot;
        }

        // A job with any other unique key outlives its owner, and would not submit its children again.
        if let Some(key) = spec.unique.clone().filter(|_| self.rules().descendants_follow_parents) {
            lineage.owner = spec.revision.is_some().then_some(KeyedAncestor { job: first, key });
        }
        lineage
    }
}
