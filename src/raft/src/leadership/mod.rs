//! Features that depend on the current leader: linearizable reads, and elections that do not wait for a timeout.

pub mod crash_hint;
pub mod reads;
