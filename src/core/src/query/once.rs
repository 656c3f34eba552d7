//! Which ended job stands for a spec that is submitted with `once`. `changes` are the rows that are not stored yet; a reader
//! of stored rows has none.

use std::sync::Arc;

use raftq_types::{
    feature_level::FeatureLevel,
    ids::JobId,
    job::{Spec, Status},
};

use crate::rows::{Changes, RowKey, Rows};

/// The job with the spec's unique key that has done its work, or may have and must not run twice.
pub fn done(changes: &Changes, rows: &dyn Rows, level: FeatureLevel, spec: &Spec) -> Option<JobId> {
    let unique = spec.unique.as_ref()?;
    let minds_losses = !spec.policy.rerun_on_loss && level >= FeatureLevel(9);
    succeeded(changes, rows, unique).or_else(|| minds_losses.then(|| in_doubt(changes, rows, unique))?)
}

/// The first job that has succeeded with this unique key, if it still exists.
pub fn succeeded(changes: &Changes, rows: &dyn Rows, unique: &Arc<str>) -> Option<JobId> {
    let mut first = None;
    changes.scan(rows, &RowKey::Succeeded(unique.clone(), JobId(0)), &mut |key, _| {
        if let RowKey::Succeeded(of, id) = key {
            first = (of == unique).then_some(*id);
        }
        false
    });
    first
}

/// The last ended job with this key, if it failed by a loss and must not run twice.
fn in_doubt(changes: &Changes, rows: &dyn Rows, unique: &Arc<str>) -> Option<JobId> {
    let mut last = None;
    changes.scan(rows, &RowKey::Unique(unique.clone(), JobId(0)), &mut |key, _| match key {
        RowKey::Unique(of, id) if of == unique => {
            last = Some(*id);
            true
        }
        _ => false,
    });
    let id = last?;
    let row = changes.read(rows, &RowKey::Ended(id)).or_else(|| changes.read(rows, &RowKey::Archived(id)))?;
    let job = row.into_ended()?.job;
    (job.status() == Status::Error && job.is_in_doubt()).then_some(id)
}
