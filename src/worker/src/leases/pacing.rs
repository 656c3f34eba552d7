//! Decides how long a holder waits between two requests. A log entry costs three nodes about as much as a short
//! command, no matter how few reports the entry carries, so a holder with enough work reports several results together.

use std::time::Duration;

use super::LeaseTable;

/// The interval of a busy holder. With 32 slots, this batching increases the throughput of short commands by a quarter.
const BUSY_INTERVAL: Duration = Duration::from_millis(2);
/// The interval while jobs are prefetched. It applies to any number of slots, because no slot waits for the response.
/// The prefetched jobs must last until the next response. With 8 ms, two slots ran a sixth fewer short commands.
const PREFETCH_INTERVAL: Duration = Duration::from_millis(32);
/// A holder is busy if it runs more than this many commands per core. Pacing requests then leaves no core idle.
const BUSY_PER_CORE: u64 = 2;

impl LeaseTable {
    /// Returns the minimum time between two requests, for a holder with this many thousandths of a core.
    pub fn request_interval(&self, cores_milli: u64) -> Duration {
        if self.waiting().next().is_some() {
            PREFETCH_INTERVAL
        } else if self.occupied_slots() as u64 * 1000 > BUSY_PER_CORE * cores_milli {
            BUSY_INTERVAL
        } else {
            Duration::ZERO
        }
    }
}
