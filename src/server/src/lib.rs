//! The raftq node: configuration, the HTTP API, the leader's tasks and the process that runs them.
//!
//! - `node` starts and stops the components. Start reading there.
//! - `config` loads and validates the configuration, and `keyring_file` stores the CA keys.
//! - `http` serves the API. `views` computes the responses to reads, and `waiters` wakes waiting requests.
//! - `leader` has the tasks that run only on the leader, including the built-in worker pool.
//! - `metrics` and `history` report the current and past activity of the node and the queue.

pub mod config;
mod history;
pub mod http;
pub mod keyring_file;
pub mod leader;
mod metrics;
pub mod node;
mod removed_jobs;
mod unknown_groups;
mod views;
mod waiters;
