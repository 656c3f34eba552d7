//! Reads all jobs from the rows.

use std::borrow::Cow;

use raftq_core::{
    rows::{Row, RowKey, live},
    testing::MemoryRows,
};
use raftq_types::job::Job;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Live,
    Ended,
    Archived,
}

/// Returns every job, and whether it is live, finished or archived.
pub fn stored_jobs(rows: &MemoryRows) -> impl Iterator<Item = (Place, Cow<'_, Job>)> {
    let ended = rows.rows.iter().filter_map(|(key, row)| match (key, row) {
        (RowKey::Ended(_), Row::Job(job) | Row::Done(job, _)) => Some((Place::Ended, Cow::Borrowed(&**job))),
        (RowKey::Archived(_), Row::Job(job) | Row::Done(job, _)) => Some((Place::Archived, Cow::Borrowed(&**job))),
        _ => None,
    });
    let mut live = Vec::new();
    live::load(rows, |job| live.push((Place::Live, Cow::Owned(*job))));
    ended.chain(live)
}
