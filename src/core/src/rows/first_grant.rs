//! Live jobs whose only change was their first claim. These jobs can be reconstructed from the spec and the grant, so
//! the grants of 64 consecutive IDs share one row.
//!
//! Most jobs are claimed once and then finish. For these jobs, a shared row changes twice, instead of each job writing
//! and deleting a row. The index of finished jobs shares rows in the same way, and a job's only attempt is stored in
//! the finished job's row. Together, these save a follower almost half of its work per job in batches of 100.

use raftq_types::{id_bitmap, job::Job};

use crate::rows::{RowReader, TypedRows, keys, submitted_only};

/// Reconstructs all of these jobs from the stored rows and returns their IDs.
pub fn load(rows: &dyn RowReader, mut each: impl FnMut(Job)) -> id_bitmap::PersistentIdSet {
    let mut granted = id_bitmap::PersistentIdSet::default();
    rows.scan_all().for_each(|keys::Granted(span), grants| {
        granted.load(span, grants.bits());
        submitted_only::rebuild_jobs(rows, span, grants.bits(), |mut job| {
            grants.apply(&mut job);
            each(job);
        });
    });
    granted
}
