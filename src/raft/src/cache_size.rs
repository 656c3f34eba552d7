//! The one bound on a node's caches and write buffers, and the share of each.
//!
//! The last eighth is for the caches of a small, fixed size, such as the server's recent events.

use std::sync::LazyLock;

use crate::memory::NodeMemory;

/// A soak test lowers the bound, so that the caches fill early and any later growth is a leak.
const TEST_VARIABLE: &str = "RAFTQ_TEST_CACHE_MB";
const TEST_MIB_MIN: usize = 16;

static TOTAL_BYTES: LazyLock<usize> = LazyLock::new(|| {
    let requested = std::env::var(TEST_VARIABLE).ok().and_then(|text| text.parse::<usize>().ok());
    let share = NodeMemory::current().cache_bytes();
    requested.map_or(share, |mib| mib.clamp(TEST_MIB_MIN, share >> 20) << 20)
});

/// The rows that the store has not flushed, in all families.
pub fn write_buffer_bytes() -> usize {
    *TOTAL_BYTES / 2
}

/// The blocks that the store has read from disk.
pub fn block_bytes() -> usize {
    *TOTAL_BYTES / 4
}

/// The newest log entries.
pub fn log_bytes() -> usize {
    *TOTAL_BYTES / 16
}

/// The specs of the newest jobs.
pub fn spec_bytes() -> usize {
    *TOTAL_BYTES / 16
}

/// The index of the output files, and their cached checksums.
pub fn output_index_bytes() -> usize {
    *TOTAL_BYTES / 32
}

/// The names of the newest jobs.
pub fn job_name_bytes() -> usize {
    *TOTAL_BYTES / 32
}

/// How many of the newest events a stream can resume from. Each takes about 90 bytes.
pub fn event_count() -> usize {
    (*TOTAL_BYTES / 2048).min(65_536)
}

/// The latest output of the commands on remote workers. This comes on top of the bound, and is rarely reached.
pub fn live_output_bytes() -> usize {
    *TOTAL_BYTES / 4
}

/// How many queues, and how many job names, an interval of the activity record keeps. The record comes on top of the
/// bound, and takes two fifths as much if all of them are busy for a week.
pub fn activity_series_count() -> usize {
    (*TOTAL_BYTES >> 20) * 200 / 256
}
