//! Live jobs whose only change was their first claim. These jobs can be reconstructed from the spec and the grant, so
//! the grants of 64 consecutive IDs share one row.
//!
//! Most jobs are claimed once and then finish. For these jobs, a shared row changes twice, instead of each job writing
//! and deleting a row. The index of finished jobs shares rows in the same way, and a job's only attempt is stored in
//! the finished job's row. Together, these save a follower almost half of its work per job in batches of 100.

use raftq_types::{grants::Grants, id_bitmap, job::Job};

use crate::rows::{Row, RowKey, Rows, load, submitted_only};

pub fn grants(row: Row) -> Grants {
    let Row::Grants(grants) = row else { panic!("a row of granted jobs holds grants") };
    *grants
}

/// Reconstructs all of these jobs from the stored rows and returns their IDs.
pub fn load(rows: &dyn Rows, mut each: impl FnMut(Job)) -> id_bitmap::Spans {
    let mut granted = id_bitmap::Spans::default();
    load!(rows, RowKey::Granted(0), RowKey::Granted(span), Row::Grants(grants) => {
        granted.load(span, grants.bits());
        submitted_only::as_they_came(rows, span, grants.bits(), |mut job| {
            grants.apply(&mut job);
            each(job);
        });
    });
    granted
}
