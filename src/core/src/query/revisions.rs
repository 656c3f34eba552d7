//! Decides whether an existing job does the work of a keyed row (docs/reference/tables.md, Keys).
//!
//! The unique key is the row's identity, and the revision stands for what the row runs. Only the newest job with a key
//! can be reused, because it may have overwritten the files of the older jobs. Submissions and dry runs share these
//! rules.

use std::sync::Arc;

use raftq_types::{
    feature_level::Rules,
    ids::JobId,
    job::{Job, Spec, Status},
};

use crate::{
    query::batches::ResultMembers,
    rows::{
        RowChanges, RowReader,
        batches::{Batch, BatchId, Lineage, Membership, Standing},
        keys,
    },
    state::State,
};

/// How many jobs of a key are read in order, which is cheaper than a search for a short history.
const SCANNED_JOBS_MAX: usize = 16;

/// Returns whether the job has done its work or can still do it, and has not lost its place.
pub fn is_reusable(job: &Job, memberships: &[Membership], rules: &Rules) -> bool {
    let can_deliver = match job.status() {
        Status::Canceling | Status::Canceled => false,
        Status::Error => job.is_unrepeatable(rules),
        _ => {
            !job.is_winding_down() && job.undone_step().is_none() && job.lease().is_none_or(|lease| !lease.cancel_after)
        }
    };
    can_deliver && !is_displaced(job, memberships)
}

/// Returns whether the job was replaced, or removed from a batch.
pub fn is_displaced(job: &Job, memberships: &[Membership]) -> bool {
    job.extras().place_taken_by.is_some()
        || memberships.iter().any(|membership| membership.standing == Standing::Replaced)
}

/// Returns whether a rerun of job `original` with this spec replaces the live job that holds its key.
pub fn rerun_replaces(holder: &Job, original: JobId, spec: &Spec, rules: &Rules) -> bool {
    rules.keyed_work_converges
        && spec.revision.is_some()
        && holder.awaits_retry()
        && [holder.id, holder.first_of_chain()].contains(&original)
}

/// Returns the newest finished job with this unique key.
pub fn last_finished(changes: &RowChanges, rows: &dyn RowReader, unique: &Arc<str>) -> Option<JobId> {
    let scan_from = |id: u64| changes.scan_prefix(rows, keys::Unique(unique.clone(), JobId(id)));
    let oldest = scan_from(0).map_first(SCANNED_JOBS_MAX, |keys::Unique(_, id), ()| id);
    let mut last = *oldest.last()?;
    if oldest.len() < SCANNED_JOBS_MAX {
        return Some(last);
    }

    // The store scans only forward, so an exponential search finds the end of a long history.
    let first_from = |id: u64| scan_from(id).first_key().map(|keys::Unique(_, id)| id);
    let mut step = 1;
    while let Some(id) = first_from(last.0 + step) {
        last = id;
        step *= 2;
    }
    while step > 1 {
        step /= 2;
        last = first_from(last.0 + step).unwrap_or(last);
    }
    Some(last)
}

/// The batch that a user's table would continue.
pub struct TableBatch {
    pub owner: Arc<str>,
    /// The lineage that the table's jobs would have.
    pub lineage: Lineage,
    pub batch: Option<Batch>,
    /// The number of the batch's members, including deleted ones.
    pub members: u64,
    /// Lists those members.
    pub listed: ResultMembers,
}

impl TableBatch {
    /// Identifies the run that submits the table. A backfill has the same text as the run that it repeats.
    pub fn key_scope(&self) -> Option<String> {
        self.lineage.run.as_ref().map(|run| match self.lineage.slot {
            Some(slot) => format!("slot {} of {}", slot.0, run.schedule),
            None => format!("job {}", run.job),
        })
    }
}

impl State {
    /// Returns the live jobs that depend on a batch.
    pub fn readers_of_batch(&self, batch: BatchId) -> Vec<JobId> {
        let readers = self.dependencies.batches.readers.range((batch, JobId(0))..=(batch, JobId(u64::MAX)));
        readers.map(|(_, id)| *id).collect()
    }

    /// Returns the live jobs that depend on a job by its ID.
    pub fn readers_of_job(&self, id: JobId) -> Vec<JobId> {
        self.dependencies.inputs.readers_of(id).collect()
    }

    /// Lists the members of a backfill's batch, along with those of the runs that it repeats. Returns `None` if no run for
    /// that time has a batch.
    pub fn members_of_slot(&self, rows: &dyn RowReader, group: &Arc<str>, table: &TableBatch) -> Option<ResultMembers> {
        let run = table.lineage.run.as_ref()?;
        let slot = table.lineage.slot?;

        let runs = self.stored_runs(rows, &run.schedule).into_iter().filter(|(other, _)| *other == slot);
        let batches: Vec<Batch> = runs.filter_map(|(_, job)| self.run_batch(rows, job, group, &table.owner)).collect();
        (!batches.is_empty()).then(|| self.result_members(rows, group, &batches, JobId(u64::MAX)))
    }

    /// `sender` is the running job that submits the table. A run of a schedule has its own batch.
    pub fn table_batch(&self, rows: &dyn RowReader, group: &Arc<str>, user: &str, sender: Option<JobId>) -> TableBatch {
        let owner: Arc<str> = self.batch_owner(Some(user)).into();
        let mut lineage = sender.map_or_default(|id| self.lineage_of_children(rows, id));
        if sender.and_then(|id| self.job(id)).is_none_or(|job| job.lease().is_none()) {
            lineage.owner = None;
        }

        let batch = match &lineage.run {
            Some(run) => self.run_batch(rows, run.job, group, &owner),
            None => self.batch_by_hand(rows, group, &owner),
        };

        let members = batch.as_ref().map_or(0, |batch| self.batch_counts(batch, |_| true).total());
        let listed = self.result_members(rows, group, batch.as_slice(), JobId(u64::MAX));
        TableBatch { owner, lineage, batch, members, listed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{rows::Meter, testing::MemoryRows};

    #[test]
    fn last_finished_with_long_history_reads_few_rows() {
        let unique: Arc<str> = "row".into();
        let rows = MemoryRows::default();
        let mut changes = RowChanges::default();

        for id in (1..500).map(|count| JobId(3 * count)) {
            changes.mark(keys::Unique(unique.clone(), id));
            changes.meter = Meter::running(raftq_types::feature_level::FeatureLevel::NEWEST.rules());
            assert_eq!(last_finished(&changes, &rows, &unique), Some(id));
            assert!(changes.meter.total().rows < 80, "job {id}");
        }
    }
}
