//! raftq: a replicated job queue that survives the failure of its leader.
//!
//! Start with [`queue`], which defines the job lifecycle. The other modules persist the queue, replicate it and provide
//! access to it. ARCHITECTURE.md has a map of the code.

// The job lifecycle.
pub mod queue;

// Replication and persistence.
pub mod codec;
pub mod raft;
pub mod storage;

// Leader-only tasks and command execution.
pub mod calendar;
pub mod leader;
pub mod output;
pub mod worker;

// Queries and client access.
mod answers;
pub mod api;
pub mod http;
mod waiters;

// The node as a process.
pub mod config;
pub mod server;

// The client side: the client library, its users (the beanstalkd bridge, the worker launcher and the load generator)
// and the CLI.
pub mod beanstalkd;
pub mod cli;
pub mod client;
pub mod load;
pub mod runners;

// Small modules that several others use.
pub mod args;
pub mod clock;
pub mod connect;
pub mod descriptors;
pub mod json;
pub mod judge;
mod runtime_thread;
mod small_file;
pub mod stderr;
pub mod systemd;
pub mod text;
pub mod tls;
pub mod token;
pub mod vital;
