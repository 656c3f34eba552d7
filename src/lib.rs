//! raftq: a replicated job queue that goes on when its leader dies.
//!
//! Start with [`queue`], which says what happens to a job. The other modules make that durable, replicate it, and give
//! access to it. ARCHITECTURE.md has a map of the code.

// What happens to a job.
pub mod queue;

// How the members replicate it and keep it on disk.
pub mod codec;
pub mod raft;
pub mod storage;

// What only the leader does, and how commands run.
pub mod calendar;
pub mod leader;
pub mod output;
pub mod worker;

// What it says of itself, and how clients reach it.
mod answers;
pub mod api;
pub mod http;
mod waiters;

// The node as a process.
pub mod config;
pub mod server;

// The other side: the client library, its users (beanstalkd's protocol, what starts workers, the load generator) and the
// command line.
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
