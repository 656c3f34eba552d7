//! Live jobs that have not changed since submission. These jobs can be reconstructed from the spec and the
//! [`SubmittedAt`], so each needs only one bit in a row that 64 consecutive IDs share. A submission then writes little
//! besides the spec, which saves a replica a quarter of its work per job in a large batch.
//!
//! On its first change, a job gets a dedicated row or a grant ([`crate::rows::first_grant`]), and its bit is
//! cleared permanently.
//!
//! [`SubmittedAt`]: raftq_types::template::SubmittedAt

use raftq_types::{
    id_bitmap::{self, Spans},
    ids::JobId,
    job::Job,
};

use crate::rows::{Changes, Row, RowKey, Rows, load};

/// A job with a larger spec gets a dedicated row, so that startup reads about 100 bytes instead of the entire spec.
pub const SPEC_BYTES_MAX: u32 = 1024;
/// The number of requested jobs in a span at which one scan replaces individual spec lookups.
const MANY: u32 = 48;

/// Returns the bitmap in a span's row.
pub fn bits(row: &Row) -> u64 {
    let Row::Count(bits) = row else { panic!("a row of fresh jobs holds bits") };
    *bits
}

pub fn load(rows: &dyn Rows) -> Spans {
    let mut fresh = Spans::default();
    load!(rows, RowKey::Fresh(0), RowKey::Fresh(span), row => fresh.load(span, bits(&row)));
    fresh
}

/// Writes the spans that have changed since the last call.
pub fn store(fresh: &mut Spans, changes: &mut Changes) {
    for (span, bits) in fresh.take_changed() {
        match bits {
            0 => changes.delete(RowKey::Fresh(span)),
            bits => changes.put(RowKey::Fresh(span), Row::Count(bits)),
        }
    }
}

/// Reconstructs the selected jobs of a span as they were submitted.
pub fn as_they_came(rows: &dyn Rows, span: u64, bits: u64, mut each: impl FnMut(Job)) {
    let found = if bits.count_ones() < MANY {
        look_up(rows, span, bits, &mut each)
    } else {
        read_along(rows, span, bits, &mut each)
    };
    assert_eq!(found, bits, "a job of span {span} has no spec");
}

/// Returns whether the stored rows mark this job as submitted-only.
pub fn names(rows: &dyn Rows, id: JobId) -> bool {
    let (span, bit) = id_bitmap::place(id);
    rows.get(&RowKey::Fresh(span)).is_some_and(|row| bits(&row) & bit != 0)
}

/// Reconstructs a job as it was submitted.
pub fn as_it_came(rows: &dyn Rows, id: JobId) -> Option<Job> {
    let (spec, submitted_at) = rows.get(&RowKey::Spec(id)).and_then(Row::into_spec)?;
    Some(submitted_at.of(id, &spec))
}

fn look_up(rows: &dyn Rows, span: u64, bits: u64, each: &mut dyn FnMut(Job)) -> u64 {
    let mut found = 0;
    for job in id_bitmap::ids(span, bits).filter_map(|id| as_it_came(rows, id)) {
        found |= id_bitmap::place(job.id).1;
        each(job);
    }
    found
}

fn read_along(rows: &dyn Rows, span: u64, bits: u64, each: &mut dyn FnMut(Job)) -> u64 {
    let Some(first) = id_bitmap::ids(span, bits).next() else { return 0 };
    let mut found = 0;
    rows.scan(&RowKey::Spec(first), &mut |key, row| {
        let RowKey::Spec(id) = key else { panic!("a scan stays within its kind") };
        let (of, bit) = id_bitmap::place(id);
        if of == span && bits & bit != 0 {
            let (spec, submitted_at) = row.into_spec().expect("the row of a spec holds a spec");
            found |= bit;
            each(submitted_at.of(id, &spec));
        }
        of == span && found != bits
    });
    found
}
