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

pub mod clocks;
pub mod cluster;
pub mod demand;
pub mod failures;
pub mod granted;
pub mod held_commands;
pub mod history;
pub mod list;
pub mod metrics;
pub mod queues;
pub mod read;
pub mod schedules;
pub mod select;
pub mod short_status;
pub mod sight;
pub mod standstill;
pub mod stats;
#[cfg(test)]
pub mod testing;
pub mod tls;
pub mod veil;
pub mod verdict;
pub mod why;
pub mod workers;
