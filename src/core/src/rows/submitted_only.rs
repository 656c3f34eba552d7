//! Live jobs that have not changed since submission. These jobs can be reconstructed from the spec and the
//! [`SubmittedAt`], so each needs only one bit in a row that 64 consecutive IDs share. A submission then writes little
//! besides the spec, which saves a replica a quarter of its work per job in a large batch.
//!
//! On its first change, a job gets a dedicated row or a grant ([`crate::rows::first_grant`]), and its bit is
//! cleared permanently.
//!
//! [`SubmittedAt`]: raftq_types::template::SubmittedAt

use raftq_types::{
    id_bitmap::{self, PersistentIdSet},
    ids::JobId,
    job::Job,
};

use crate::rows::{Row, RowChanges, RowReader, TypedRows, keys};

/// A job with a larger spec gets a dedicated row, so that startup reads about 100 bytes instead of the entire spec.
pub const SPEC_BYTES_MAX: u32 = 1024;
/// The number of requested jobs in a span at which one scan replaces individual spec lookups.
const SCAN_THRESHOLD: u32 = 48;

/// Returns the bitmap in a span's row.
pub fn bits(row: &Row) -> u64 {
    let Row::Count(bits) = row else { panic!("a row of fresh jobs holds bits") };
    *bits
}

pub fn load(rows: &dyn RowReader) -> PersistentIdSet {
    let mut fresh = PersistentIdSet::default();
    rows.scan_all().for_each(|keys::Fresh(span), bits| fresh.load(span, bits));
    fresh
}

/// Writes the spans that have changed since the last call.
pub fn store(fresh: &mut PersistentIdSet, changes: &mut RowChanges) {
    for (span, bits) in fresh.take_changed() {
        match bits {
            0 => changes.delete(keys::Fresh(span)),
            bits => changes.put(keys::Fresh(span), bits),
        }
    }
}

/// Reconstructs the selected jobs of a span as they were submitted.
pub fn rebuild_jobs(rows: &dyn RowReader, span: u64, bits: u64, mut each: impl FnMut(Job)) {
    let found = if bits.count_ones() < SCAN_THRESHOLD {
        rebuild_by_lookup(rows, span, bits, &mut each)
    } else {
        rebuild_by_scan(rows, span, bits, &mut each)
    };
    assert_eq!(found, bits, "a job of span {span} has no spec");
}

/// Returns whether the stored rows mark this job as submitted-only.
pub fn is_submitted_only(rows: &dyn RowReader, id: JobId) -> bool {
    let (span, bit) = id_bitmap::span_and_bit(id);
    rows.read(keys::Fresh(span)).is_some_and(|bits| bits & bit != 0)
}

/// Reconstructs a job as it was submitted.
pub fn rebuild_job(rows: &dyn RowReader, id: JobId) -> Option<Job> {
    rows.read(keys::Spec(id)).map(|submitted| submitted.build_job(id))
}

fn rebuild_by_lookup(rows: &dyn RowReader, span: u64, bits: u64, each: &mut dyn FnMut(Job)) -> u64 {
    let mut found = 0;
    for job in id_bitmap::ids(span, bits).filter_map(|id| rebuild_job(rows, id)) {
        found |= id_bitmap::span_and_bit(job.id).1;
        each(job);
    }
    found
}

fn rebuild_by_scan(rows: &dyn RowReader, span: u64, bits: u64, each: &mut dyn FnMut(Job)) -> u64 {
    let Some(first) = id_bitmap::ids(span, bits).next() else { return 0 };
    let mut found = 0;
    rows.scan_from(keys::Spec(first)).visit_while(|keys::Spec(id), submitted| {
        let (job_span, bit) = id_bitmap::span_and_bit(id);
        if job_span != span {
            return false;
        }
        if bits & bit != 0 {
            found |= bit;
            each(submitted.build_job(id));
        }
        found != bits
    });
    found
}
