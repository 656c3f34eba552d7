//! raftq is a fault-tolerant job queue, replicated with Raft.
//!
//! This package builds the `raftq` binary and re-exports the stable Rust interface: [`client`] talks to a cluster, and
//! [`api`] has the types of its requests and responses. An application should depend on `raftq-client` instead, which
//! has the same items and does not compile RocksDB.
//!
//! ARCHITECTURE.md describes the other crates of the workspace.

pub use raftq_api as api;
pub use raftq_client as client;
