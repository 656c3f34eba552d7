//! Finds the finished job that satisfies a spec submitted with `once`. The `changes` parameters contain the rows that
//! are not stored yet, and are empty for a caller that reads only stored rows.

use std::sync::Arc;

use raftq_types::{
    feature_level::FeatureLevel,
    ids::JobId,
    job::{Spec, Status},
};

use crate::rows::{RowChanges, RowReader, keys};

/// Returns the job with the spec's unique key that succeeded, or that may have succeeded and must not run twice.
pub fn find_completed(changes: &RowChanges, rows: &dyn RowReader, level: FeatureLevel, spec: &Spec) -> Option<JobId> {
    find_completed_after(changes, rows, level, spec, JobId(0))
}

pub(crate) fn find_completed_after(
    changes: &RowChanges,
    rows: &dyn RowReader,
    level: FeatureLevel,
    spec: &Spec,
    after: JobId,
) -> Option<JobId> {
    let unique = spec.unique.as_ref()?;
    let minds_losses = !spec.policy.rerun_on_loss && level.rules().resubmission_skips_finished_lost_jobs;
    let in_doubt = || minds_losses.then(|| find_in_doubt(changes, rows, level, unique))?.filter(|id| *id > after);
    find_succeeded_after(changes, rows, unique, after).or_else(in_doubt)
}

/// Returns the first existing job that succeeded with this unique key.
pub fn find_succeeded(changes: &RowChanges, rows: &dyn RowReader, unique: &Arc<str>) -> Option<JobId> {
    find_succeeded_after(changes, rows, unique, JobId(0))
}

fn find_succeeded_after(changes: &RowChanges, rows: &dyn RowReader, unique: &Arc<str>, after: JobId) -> Option<JobId> {
    let successes = changes.scan_prefix(rows, keys::Succeeded(unique.clone(), JobId(after.0 + 1)));
    successes.first_key().map(|keys::Succeeded(_, id)| id)
}

/// Returns the last finished job with this key, if that job has failed and must not run twice.
fn find_in_doubt(changes: &RowChanges, rows: &dyn RowReader, level: FeatureLevel, unique: &Arc<str>) -> Option<JobId> {
    // Released feature levels charge the entry for the whole history, so this cannot use a search.
    let history = changes.scan_prefix(rows, keys::Unique(unique.clone(), JobId(0)));
    let id = history.map_all(|keys::Unique(_, id), ()| id).pop()?;
    let job = changes.read_finished(rows, id)?.job;
    (job.status() == Status::Error && job.is_unrepeatable(level.rules())).then_some(id)
}
