//! Reads live jobs from storage. A job either has a dedicated row or is reconstructed from its spec and a bit in a
//! shared row ([`crate::rows`]).

use raftq_types::{
    id_bitmap::{self, PersistentIdSet},
    ids::JobId,
    job::Job,
};

use crate::rows::{RowReader, TypedRows, first_grant, keys, submitted_only};

/// Reads every live job. Returns the IDs of the submitted-only jobs and the IDs of the claimed-only jobs.
pub fn load(rows: &dyn RowReader, mut each: impl FnMut(Box<Job>)) -> (PersistentIdSet, PersistentIdSet) {
    rows.scan_all::<keys::Live>().for_each(|_, job| each(job));
    let fresh = submitted_only::load(rows);
    for (span, bits) in fresh.iter() {
        submitted_only::rebuild_jobs(rows, span, bits, |job| each(Box::new(job)));
    }
    let granted = first_grant::load(rows, |job| each(Box::new(job)));
    (fresh, granted)
}

pub fn read_job(rows: &dyn RowReader, id: JobId) -> Option<Box<Job>> {
    if let Some(job) = rows.read(keys::Live(id)) {
        return Some(job);
    }

    let (span, bit) = id_bitmap::span_and_bit(id);
    let granted = rows.read(keys::Granted(span)).filter(|grants| grants.bits() & bit != 0);
    if granted.is_none() && !submitted_only::is_submitted_only(rows, id) {
        return None;
    }

    let mut job = submitted_only::rebuild_job(rows, id).expect("a live job has a spec");
    if let Some(grants) = granted {
        grants.apply(&mut job);
    }
    Some(Box::new(job))
}
