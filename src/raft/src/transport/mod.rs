//! Requests between nodes. `network` sends openraft's requests. `server` receives all requests, and passes them to
//! `raft_requests` or `service`.

mod append_stream;
pub mod commit_delay;
#[cfg(test)]
pub mod drop_injection;
pub mod network;
mod pipelined_server;
pub mod raft_requests;
mod reply;
pub mod server;
mod service;
mod snapshot_backoff;
