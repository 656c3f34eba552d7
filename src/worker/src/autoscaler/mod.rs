//! `raftq runners`: scales `raftq worker` processes in a batch system to match demand.
//!
//! ```text
//!   cluster ──── ShowDemand ────► what is wanted ─┐
//!                                                 ├─► plan ──► submit, withdraw ──► batch system
//!   batch system ── squeue, bjobs ► what exists ──┘                                     │ starts
//!   cluster ◄── claims, touches, finishes ────────────────────────────────── raftq worker, on any node
//! ```
//!
//! Each round compares the current demand with the existing workers. Correctness does not depend on state carried
//! between rounds, so this process can be killed at any time, and the next round corrects a lost or duplicated batch
//! system command.
//!
//! Several of these processes can run concurrently. Only the holder of a lock job's lease is active (`leader_lock`).
//!
//! `packing` turns the demand into worker sizes, and `plan` decides how many workers of each size to submit. Workers
//! exit when idle, so they need no supervision.

mod allocation_time;
mod backend;
mod backoff;
mod controller;
mod heartbeat;
mod launch;
mod leader_lock;
mod options;
mod packing;
mod partition;
mod plan;
mod setup;
mod shape;
mod size;
mod state;
mod status;

pub(crate) use backend::own_memory_limit;
pub use backend::{AllocationTime, Backend, BackendKind};
pub use controller::{Autoscaler, AutoscalerConfig};
pub use launch::WorkerTemplate;
pub use shape::WorkerShape;
