//! The raftq node: configuration, the HTTP API, the leader's tasks and the process that runs them.

// Leader-only tasks and command execution.
pub mod calendar;
// The node as a process.
pub mod config;
mod history;
pub mod http;
pub mod leader;
mod metrics;
pub mod node;
// Queries and client access.
mod views;
mod waiters;
