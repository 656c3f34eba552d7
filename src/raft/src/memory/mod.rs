//! The memory of a node, and how it is divided (docs/operations/performance.md, Memory).

pub mod budget;

use std::sync::OnceLock;

use raftq_types::limits::LIVE_BYTES_PER_JOB;
use serde::{Deserialize, Serialize};

const MIB: u64 = 1 << 20;
/// Connections, reads in progress, the entry that is being written, and the program itself.
const OVERHEAD_BYTES: u64 = 256 * MIB;

static CURRENT: OnceLock<NodeMemory> = OnceLock::new();

/// The memory that a node may use, in MiB. Members exchange this value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMemory(pub u64);

impl NodeMemory {
    /// Every share is computed from at least this much memory.
    pub const MIN: Self = Self(256);
    /// With this much memory, only the share of the live jobs still grows.
    const AMPLE: Self = Self(4 << 10);

    /// Sets the memory of this process. Call this before a node or any of its caches is created.
    pub fn install(self) {
        CURRENT.get_or_init(|| self);
    }

    pub fn current() -> Self {
        *CURRENT.get_or_init(|| Self::AMPLE)
    }

    pub fn bytes(self) -> u64 {
        self.0.saturating_mul(MIB)
    }

    /// The caches and write buffers.
    pub fn cache_bytes(self) -> usize {
        (self.divided_bytes() / 8).min(256 << 20)
    }

    /// The size of the [`budget::RequestBudget`].
    pub fn request_bytes(self) -> usize {
        self.divided_bytes() / 4
    }

    /// How many reads can load rows at a time.
    pub fn concurrent_reads(self) -> usize {
        self.divided_bytes() / (128 << 20)
    }

    /// The highest `live_jobs_max` for which the rest of the memory suffices.
    pub fn live_jobs(self) -> u64 {
        let other_bytes = (self.cache_bytes() + self.request_bytes()) as u64 + OVERHEAD_BYTES;
        self.bytes().saturating_sub(other_bytes) / LIVE_BYTES_PER_JOB
    }

    fn divided_bytes(self) -> usize {
        (self.0.clamp(Self::MIN.0, Self::AMPLE.0) * MIB) as usize
    }
}
