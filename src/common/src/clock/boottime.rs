//! The clock for leadership and lease deadlines. The clock includes suspend, never jumps, and is shared by all
//! processes on a machine. The node can therefore send the supervisor an absolute deadline instead of a duration, so a
//! message that waited in a socket while everything was frozen cannot extend a permit.

use nix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// Milliseconds since the machine started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Boottime(u64);

impl Boottime {
    pub const ZERO: Self = Self(0);
    pub const NEVER: Self = Self(u64::MAX);

    pub fn now() -> Self {
        let time = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("CLOCK_BOOTTIME is in every Linux since 2.6.39");
        Self(time.tv_sec() as u64 * 1000 + time.tv_nsec() as u64 / 1_000_000)
    }

    /// From a reading of the same clock, as [`crate::clock::Clock::monotonic_ms`] gives it for a system clock.
    pub fn from_ms(ms: u64) -> Self {
        Self(ms)
    }

    pub fn after_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// 0 if `earlier` is later than this time.
    pub fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
