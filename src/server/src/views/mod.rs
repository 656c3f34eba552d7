//! Read-only queries, which turn a view of the queue into API types (docs/reference/http-api.md). `cluster` reports the
//! status of the members.
//!
//! ```text
//!   StateView ─► jobs::read ─► read_scope, redaction: what this reader can see ─► jobs::{select, list, failures}
//!    │                                                                       └──► jobs::why, queues::schedules
//!    └──► State ─► health, groups, queues, queues::workers, queues::demand, queues::stats
//! ```
//!
//! This module is independent of the transport and never changes the queue. Most responses are therefore functions of
//! the state and its rows, and can be tested without a node (`testing`).

pub mod cluster;
pub mod groups;
pub mod health;
pub mod jobs;
pub mod joined_workers;
pub mod plan;
pub mod queues;
pub mod read_scope;
pub mod redaction;
pub mod retention;
pub mod stepwise;
mod stored_json;
#[cfg(test)]
pub mod testing;
pub mod token_work;
