//! Meters the work that a reader does under the state lock, during which no entry can be applied.
//!
//! The accessors for jobs, dependencies and rows charge the meter, so a query cannot forget to. Readers share the state
//! and never await under its lock, so the meter belongs to the thread. It never runs while an entry is applied.

use std::{cell::Cell, panic::resume_unwind};

/// The charges roughly follow the time that each access takes.
pub const EDGE: u64 = 1;
pub const JOB: u64 = 10;
pub const ROW: u64 = 100;
/// A row costs one more unit for this many of its bytes.
pub const BYTES_PER_UNIT: u64 = 256;

/// The work after which a reader releases the lock or ends its page.
pub const BUDGET: u64 = 2_500 * ROW;
/// The work after which a reader that has done neither is aborted.
pub const LIMIT: u64 = 100 * BUDGET;
/// The bytes of rows after which a reader ends its page, because it may keep them all in memory.
pub const PAGE_BYTES: u64 = 32 << 20;

thread_local! {
    static METER: Cell<Option<ReadMeter>> = const { Cell::new(None) };
}

/// The payload with which a reader unwinds when it passes its limit.
#[derive(Debug)]
pub struct LimitExceeded;

#[derive(Clone, Copy)]
struct ReadMeter {
    spent: u64,
    limit: u64,
}

/// Restores the thread's previous meter, even if the reader unwinds.
struct MeterGuard(Option<ReadMeter>);

impl Drop for MeterGuard {
    fn drop(&mut self) {
        METER.set(self.0);
    }
}

/// Runs `read`, and returns its result and its work. Queries are infallible, so one that passes `limit` unwinds with
/// [`LimitExceeded`].
pub fn measure<T>(limit: u64, read: impl FnOnce() -> T) -> (T, u64) {
    let _guard = MeterGuard(METER.replace(Some(ReadMeter { spent: 0, limit })));
    let value = read();
    (value, METER.get().map_or(0, |meter| meter.spent))
}

/// Charges this thread's reader, if there is one.
pub fn charge(work: u64) {
    let Some(mut meter) = METER.get() else { return };
    meter.spent += work;
    METER.set(Some(meter));

    if meter.spent > meter.limit {
        resume_unwind(Box::new(LimitExceeded));
    }
}

pub fn is_running() -> bool {
    METER.get().is_some()
}

pub fn is_spent() -> bool {
    METER.get().is_some_and(|meter| meter.spent >= BUDGET)
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn charge_up_to_the_limit_completes_the_read() {
        let ((), spent) = measure(ROW, || charge(ROW));

        assert_eq!(spent, ROW);
    }

    #[test]
    fn charge_beyond_the_limit_unwinds_and_stops_the_meter() {
        let payload = catch_unwind(|| measure(ROW, || charge(ROW + 1))).expect_err("the reader is aborted");

        assert!(payload.is::<LimitExceeded>());
        assert!(!is_running());
    }
}
