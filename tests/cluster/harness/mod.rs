//! Runs real nodes, and clients that share no code with the nodes.
//!
//! ```text
//!   Session (one pass of a scenario) ──► Client (HTTP, keys, redirects) ──► Node (child process)
//!     │ kills the leader halfway           │ response or unknown            │ kill -9, SIGSTOP, SIGTERM, wipe
//!     ▼                                    ▼                                ▼
//!   Cluster (directory, configs, logs)   Oracle (expected jobs)           the raftq binary
//! ```
//!
//! A [`Fault`] simulates a broken clock or disk while the node keeps running. [`wires`] simulate network partitions.
//! Neither requires root.
//!
//! [`Cli`] runs the command line. The public modules contain the helpers for one subject each. A test file imports only
//! from the harness, so a helper moves here when a second file needs it.
//!
//! Except for [`supervisor`], [`log_replica`], [`log_tail`] and [`rows`], the harness uses only public interfaces: the binary,
//! its files, its HTTP API and its exit codes. Every wait polls with a deadline, and ports are checked before use. A child
//! process is killed by PID when its owner is dropped. A failed test preserves its directory and prints the end of each
//! log.

mod cli;
mod client;
mod cluster;
mod faults;
mod load;
mod node;
mod oracle;
mod power;
mod process;
mod releases;
mod session;
mod skip;
mod slots;
mod small_disk;
mod wait;
mod wires;
mod worker;

pub mod autoscaler;
pub mod devices;
pub mod docs;
pub mod fixtures;
pub mod jobs;
pub mod joined;
pub mod log_replica;
pub mod log_tail;
pub mod logs;
pub mod machines;
pub mod metrics;
pub mod output;
pub mod process_table;
pub mod responses;
pub mod rows;
pub mod rust_client;
pub mod slurm;
pub mod supervisor;
pub mod tls;
pub mod tokens;
pub mod upgrade;
pub mod views;
pub mod workflows;

pub use cli::{BINARY, Cli, CliOutput, bash, bash_ok, raftq, raftq_ok};
pub use client::{Call, Client, HttpResponse};
pub use cluster::{Cluster, SETTLE};
pub use faults::{Fault, compile_library};
pub use load::Load;
pub use node::Node;
pub use oracle::Oracle;
pub use power::SurvivingWrites;
pub use process::Process;
pub use releases::{LATEST_RELEASE, LATEST_RELEASE_LEVEL, cache_directory, released_program};
pub use session::{Session, merged, scenario, scenarios};
pub use skip::{Tier, skip, skip_outside_scripts, skip_unless_root};
pub use small_disk::{SmallDisk, response_table_bytes, table_bytes};
pub use wait::{eventually, stays, within};
pub use wires::Plug;
pub use worker::Grant;
