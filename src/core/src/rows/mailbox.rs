//! The rows of a mailbox.
//!
//! Signals queue by name, so a wait finds its signal with two lookups, however many others are stored. Their numbers of
//! arrival order them across names.

use raftq_types::{
    job::Json,
    workflow::{Arrival, signal_bytes},
};
use serde::{Deserialize, Serialize};

/// A signal that no wait has taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedSignal {
    pub arrival: Arrival,
    pub value: Option<Json>,
}

/// The consecutive slots that hold the signals with one name. Slots wrap around, because a returned signal goes before
/// the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignalSlots {
    pub first: u32,
    pub count: u32,
}

impl QueuedSignal {
    pub fn bytes(&self) -> u64 {
        signal_bytes(self.value.as_ref())
    }
}

impl SignalSlots {
    pub fn slot(self, position: u32) -> u32 {
        self.first.wrapping_add(position)
    }
}
