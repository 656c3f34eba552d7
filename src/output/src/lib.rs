//! Stores command output in files on this machine. A job's record holds the head and tail of each stream, which is
//! enough for most commands. Longer or binary streams are stored here, from their first byte.
//!
//! ```text
//!   ROOT/12/12345/678.stdout.0.4194304-1c291ca3    job 12345, lease 678: a closed segment with its length and CRC-32C
//!   ROOT/12/12345/678.stdout.4194304               the next segment, which is still growing
//! ```
//!
//! **A stream is a list of segments, each named after its offset.** A duplicate piece therefore changes nothing, a lost
//! piece leaves a gap of known size, and deleting files drops the middle of an endless stream.
//!
//! **The files are the only durable record.** A bounded index caches their sizes and ages, and a periodic scan
//! corrects it. Operators may delete files or copy them in at any time.
//!
//! **A corrupt segment is treated as missing.** Nothing here is synced, so the checksum also detects corruption from a
//! power failure. A segment without a checksum, left by a crash or by an older version, is served unverified.
//!
//! **Output never matters more than the command or the queue.** When space is short, the oldest output is evicted. If
//! that is not enough, new pieces are dropped until there is space again.

mod checksum;
mod eviction;
mod foreign_cluster;
mod index;
mod layout;
#[cfg(test)]
mod memory_tests;
mod reader;
mod repair;
mod replicas;
mod store;
mod summaries;
mod sweep;
#[cfg(test)]
mod tests;
mod threads;
mod upload;
mod writer;

use bytes::Bytes;
use raftq_types::ids::{JobId, LeaseId};
use serde::{Deserialize, Serialize};

pub use eviction::EvictionStats;
pub use index::DueAttempt;
pub use layout::{DiskUsage, JobGroup};
pub use repair::CorruptSegment;
pub use replicas::{AttemptInventory, Inventory, ReplicaCapacity, StreamInventory};
pub use store::{OutputLimits, OutputStore, StoreError};
pub use threads::IoClass;
pub use upload::{ChunkOrigin, UploadChunk};

/// One attempt at an op. Leases are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AttemptId {
    pub job: JobId,
    pub lease: LeaseId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    pub const BOTH: [Self; 2] = [Self::Stdout, Self::Stderr];

    pub fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// The stored part of a stream, starting at some offset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputChunk {
    /// The offset of `bytes`: the requested offset, or a later offset if there is a gap.
    pub begins: u64,
    /// The data, up to the requested length.
    pub bytes: Bytes,
    /// The end of the contiguous range that starts at `begins`.
    pub whole_to: u64,
    /// The offset after the last stored byte of the stream.
    pub end: u64,
    /// Whether the stream can still grow.
    pub is_open: bool,
}
