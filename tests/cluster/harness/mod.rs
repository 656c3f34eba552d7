//! Real nodes, and clients that share no code with them.
//!
//! ```text
//!   World (one pass of a scenario) ──► Client (HTTP, keys, redirects) ──► Node (child process)
//!     │ kills the leader half-way          │ an answer, or unknown          │ kill -9, SIGSTOP, SIGTERM, wipe
//!     ▼                                    ▼                                ▼
//!   Cluster (directory, configs, logs)   Oracle (what must be there)      the binary as users start it
//! ```
//!
//! A [`Fault`] simulates a broken clock or disk of a node's machine, while the process goes on. [`wires`] cut the
//! connection between two nodes. Neither needs root.
//!
//! Nothing here links the crate: the tests use the binary, its files, its HTTP API and its exit codes, as a user does.
//! Whatever waits polls with a deadline. Ports are checked to be free before they are used. Every child process is
//! ended by its own pid when its owner goes out of scope. A failed test keeps its directory and prints the end of each
//! log.

mod client;
mod cluster;
mod faults;
mod load;
mod node;
mod oracle;
mod power;
mod process;
mod releases;
mod wait;
mod wires;
mod worker;
mod world;

pub use client::{Answer, Call, Client};
pub use cluster::{Cluster, SETTLE};
pub use faults::Fault;
pub use load::Load;
pub use node::Node;
pub use oracle::Oracle;
pub use power::Left;
pub use process::Process;
pub use releases::{LATEST_RELEASE, released_program};
pub use wait::{eventually, stays, within};
pub use worker::Held;
pub use world::{World, scenario, scenarios};
