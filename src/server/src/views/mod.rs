//! Read-only queries, which turn a view of the queue into API types (docs/http.md).
//!
//! ```text
//!   View ─► read ─► sight, veil: what this reader may see ─► select ─► list, failures
//!    │                                                  └──► why, schedules
//!    ├──► State ─► verdict, queues, workers, demand, stats
//!    └──► metrics                 history: what this node has observed, for up to a year
//! ```
//!
//! This module is independent of the transport and never changes the queue. Most responses are therefore functions of
//! the state and its rows, and can be tested without a node (`testing`).

pub mod cluster;
pub mod health;
pub mod jobs;
pub mod queues;
pub mod read_scope;
pub mod redaction;
#[cfg(test)]
pub mod testing;
