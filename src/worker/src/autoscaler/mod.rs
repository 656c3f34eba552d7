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
//! Each worker runs one job at a time and exits when idle, so workers need no supervision.

mod backend;
mod controller;
mod heartbeat;
mod leader_lock;
mod partition;
mod plan;
mod size;
mod state;

mod launch;

mod backoff;

pub use backend::{Backend, BackendKind};
pub use controller::{Autoscaler, AutoscalerConfig};
pub use launch::WorkerTemplate;
