//! Live jobs that were claimed once, and to which nothing else has happened. Such a job can be made again from its spec
//! and its grant, so it needs no row of its own: the grants of 64 neighbours are one row.
//!
//! Most jobs are claimed once and then finished. For these a shared row changes twice; otherwise each job would write a
//! row and delete it. The index of ended jobs shares rows in the same way, and the only attempt of a job is in the row
//! of the ended job. Together this saves a follower almost half of its work for a life, where lives come by 100.

use raftq_types::{grants::Grants, id_bitmap, job::Job};

use crate::rows::{Row, RowKey, Rows, load, submitted_only};

pub fn grants(row: Row) -> Grants {
    let Row::Grants(grants) = row else { panic!("a row of granted jobs holds grants") };
    *grants
}

/// Makes every such job again from the stored rows. Returns their ids.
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
