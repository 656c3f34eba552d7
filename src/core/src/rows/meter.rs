//! Counts the rows and bytes that an entry reads and writes ([`crate::context::budget`]).
//!
//! A read costs the same whether the row is stored or still pending. Members store their changes at different times,
//! and all of them must run out of budget at the same point.

use std::{
    ops::{Add, AddAssign},
    sync::atomic::{AtomicU64, Ordering},
};

use raftq_types::{codec, feature_level::Rules};

use crate::rows::Row;

/// The approximate size of a finished job's row without its texts.
const FINISHED_ROW_BYTES: usize = 160;

/// An amount of work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    pub rows: u64,
    pub bytes: u64,
}

/// The running total of the work that an entry does.
///
/// Reads borrow the state immutably, and the state is shared with reader threads between entries, so the counters are
/// atomic. Those readers are never counted, because the meter runs only while the apply thread owns the state.
#[derive(Debug, Default)]
pub struct Meter {
    is_running: bool,
    /// Whether a scan must find and pay for the first row beyond its range, as it does without `bounded_scans`.
    pub(super) charges_row_after_scan: bool,
    rows: AtomicU64,
    bytes: AtomicU64,
}

impl Cost {
    pub const fn rows(rows: u64) -> Self {
        Self { rows, bytes: 0 }
    }

    pub fn is_below(self, limit: Self) -> bool {
        self.rows < limit.rows && self.bytes < limit.bytes
    }

    pub fn saturating_sub(self, other: Self) -> Self {
        Self { rows: self.rows.saturating_sub(other.rows), bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

impl Add for Cost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { rows: self.rows + other.rows, bytes: self.bytes + other.bytes }
    }
}

impl AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Meter {
    pub(crate) fn running(rules: &Rules) -> Self {
        Self { is_running: true, charges_row_after_scan: !rules.bounded_scans, ..Self::default() }
    }

    pub(crate) fn total(&self) -> Cost {
        Cost { rows: self.rows.load(Ordering::Relaxed), bytes: self.bytes.load(Ordering::Relaxed) }
    }

    /// Charges for reading or writing one row. A missing or deleted row has no bytes.
    pub(crate) fn charge_row(&self, row: Option<&Row>) {
        self.charge(Cost::rows(1));
        if let Some(row) = row {
            self.charge_bytes(row);
        }
    }

    pub(super) fn charge_bytes(&self, row: &Row) {
        if self.is_running {
            self.charge(Cost { rows: 0, bytes: charged_bytes(row) as u64 });
        }
    }

    pub(crate) fn charge(&self, cost: Cost) {
        if self.is_running {
            // Only the apply thread gets here, so a plain store is enough.
            let total = self.total() + cost;
            self.rows.store(total.rows, Ordering::Relaxed);
            self.bytes.store(total.bytes, Ordering::Relaxed);
        }
    }
}

impl Clone for Meter {
    fn clone(&self) -> Self {
        let total = self.total();
        Self { rows: total.rows.into(), bytes: total.bytes.into(), ..*self }
    }
}

impl PartialEq for Meter {
    fn eq(&self, other: &Self) -> bool {
        self.is_running == other.is_running && self.total() == other.total()
    }
}

impl Eq for Meter {}

/// Estimates the sizes of the two rows that a simple job writes, because measuring a row costs as much as encoding it.
fn charged_bytes(row: &Row) -> usize {
    match row {
        Row::Born(spec, _) if spec.unique.is_none() && spec.awaited().next().is_none() => spec.bytes(),
        Row::Done(job, attempt) if job.workflow().is_none() && job.limits().is_empty() => {
            let command = job.policy.on_failure.command().map_or(0, |command| command.len());
            FINISHED_ROW_BYTES + command + attempt.error_texts().map(str::len).sum::<usize>()
        }
        _ => codec::encoded_len(row),
    }
}
