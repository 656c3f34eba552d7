//! Checks a client history: whether some order of the calls explains every response, and whether the guarantees in
//! docs/about/guarantees.md held.
//!
//! ```text
//!   clients ──► History: start, end and outcome of each call ──► check_guarantees ──► the first violation
//! ```
//!
//! `raftq drill` checks a user's cluster, and the fault-injection test in `src/raft/src/tests/nemesis/` checks an
//! in-process cluster.

mod guarantees;
mod history;
mod linearizability;
#[cfg(test)]
mod tests;

pub use guarantees::check_guarantees;
pub use history::{CallOutcome, CallSpan, DrainOperation, FinishKind, History, Observations, Operation, ResponseTime};
pub use linearizability::NEVER_COMPLETED;

pub use raftq_types::ids::JobId;
