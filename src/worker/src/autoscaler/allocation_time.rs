//! Divides the time of an allocation between the worker's startup, its jobs and its shutdown.

/// The time between the worker's deadline and the expiry of its allocation, in which the worker reports to the cluster.
/// Slurm signals a worker up to two minutes before its allocation expires, and that signal should not interrupt the
/// last job.
const SHUTDOWN_MARGIN_S: u64 = 120;
const STARTUP_S: u64 = 60;
/// The part of a long allocation that jobs cannot use.
pub const TIME_OVERHEAD_S: u64 = SHUTDOWN_MARGIN_S + STARTUP_S;
/// In a shorter allocation, the margins shrink in proportion.
const FULL_MARGINS_FROM_S: u64 = 480;

/// Returns how long a worker can run in an allocation of this length.
pub fn worker_lifetime_s(allocation_s: u64) -> u64 {
    (allocation_s - scaled(SHUTDOWN_MARGIN_S, allocation_s)).max(1)
}

/// Returns the duration of the longest job that fits an allocation of this length.
pub fn job_time_s(allocation_s: u64) -> u64 {
    allocation_s - scaled(TIME_OVERHEAD_S, allocation_s)
}

/// Returns whether the batch system's warning signal arrives only after the worker's own deadline.
pub fn has_room_for_warning(allocation_s: u64) -> bool {
    allocation_s >= FULL_MARGINS_FROM_S
}

fn scaled(margin_s: u64, allocation_s: u64) -> u64 {
    margin_s * allocation_s.min(FULL_MARGINS_FROM_S) / FULL_MARGINS_FROM_S
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_allocation_leaves_time_for_jobs() {
        for (allocation_s, expected) in [(0, (1, 0)), (120, (90, 75)), (480, (360, 300)), (3600, (3480, 3420))] {
            assert_eq!((worker_lifetime_s(allocation_s), job_time_s(allocation_s)), expected, "{allocation_s}");
        }
    }
}
