//! Plain data types for jobs, commands and responses. These types do not depend on rows or on the state.
//!
//! `raftq_core` applies a `command` to a `job`, and returns the responses in `applied` or a `refusal`. `codec` is the
//! binary format, and `feature_level` lists the rules that each level enables.

pub mod access;
pub mod batch;
// Replication and persistence.
pub mod applied;
pub mod codec;
pub mod command;
pub mod cycles;
pub mod demand;
pub mod error_code;
pub mod fail_reason;
pub mod feature_level;
pub mod grants;
pub mod id_bitmap;
pub mod ids;
pub mod job;
pub mod limits;
pub mod needs;
pub mod notice;
mod order;
pub mod rate;
pub mod refusal;
pub mod remainder;
pub mod resources;
pub mod runner;
pub mod schedule;
pub mod settings;
pub mod spec;
pub mod stream;
pub mod template;
pub mod text;
pub mod totals;
pub mod units;
pub mod workflow;

pub use command::{deploy, outbox, retention};
