//! Reads live jobs from storage. A job either has a dedicated row or is reconstructed from its spec and a bit in a
//! shared row ([`crate::rows`]).

use raftq_types::{
    id_bitmap::{self, Spans},
    ids::JobId,
    job::Job,
};

use crate::rows::{Row, RowKey, Rows, first_grant, load, submitted_only};

/// Reads every live job. Returns the IDs of the submitted-only jobs and the IDs of the claimed-only jobs.
pub fn load(rows: &dyn Rows, mut each: impl FnMut(Box<Job>)) -> (Spans, Spans) {
    load!(rows, RowKey::Live(JobId(0)), _, Row::Job(job) => each(job));
    let fresh = submitted_only::load(rows);
    for (span, bits) in fresh.iter() {
        submitted_only::as_they_came(rows, span, bits, |job| each(Box::new(job)));
    }
    let granted = first_grant::load(rows, |job| each(Box::new(job)));
    (fresh, granted)
}

pub fn job(rows: &dyn Rows, id: JobId) -> Option<Box<Job>> {
    if let Some(row) = rows.get(&RowKey::Live(id)) {
        return own(row);
    }
    let (span, bit) = id_bitmap::place(id);
    let granted = rows.get(&RowKey::Granted(span)).map(first_grant::grants).filter(|grants| grants.bits() & bit != 0);
    if granted.is_none() && !submitted_only::names(rows, id) {
        return None;
    }
    let mut job = submitted_only::as_it_came(rows, id).expect("a live job has a spec");
    if let Some(grants) = granted {
        grants.apply(&mut job);
    }
    Some(Box::new(job))
}

fn own(row: Row) -> Option<Box<Job>> {
    match row {
        Row::Job(job) => Some(job),
        _ => None,
    }
}
