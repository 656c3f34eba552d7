//! Replication: the Raft log (openraft), the state built from it, and cluster membership. No other crate uses
//! openraft. The server uses this crate through [`Node`].
//!
//! ```text
//!    propose                                 other nodes                        view
//!       │                                         ▲ frames over TCP              │
//! ┌─────▼─────────────┐      ┌────────────────────▼───┐  read index   ┌──────────▼────────┐
//! │ proposal          │      │ rpc, transport         │◄─────────────►│ leadership        │
//! └─────┬─────────────┘      └────────────────────▲───┘               └──────────┬────────┘
//!       │ one entry, many requests                │ append, vote, snapshot       │
//! ┌─────▼─────────────────────────────────────────▼───┐                          │
//! │ openraft                                          │                          │
//! └─────┬────────────────┬──────────────────────┬─────┘                          │
//!       │ entries, vote  │ snapshot             │ committed entries              │
//! ┌─────▼─────┐    ┌─────▼─────┐  pinned  ┌─────▼─────┐  state and rows          │
//! │ log       │    │ snapshot  │◄─────────│ state     │◄─────────────────────────┘
//! └─────┬─────┘    └─────┬─────┘  rows    └─────┬─────┘  at one index
//!       ▼ synced         ▼ verified             ▼ flushed as a whole
//!    journal        new state store        state store
//! ```
//!
//! # Reading order
//!
//! | Module | Purpose |
//! |---|---|
//! | `types`, `options`, `status`, `fatal` and the other small files | plain types and rules |
//! | `storage` | the journal and the RocksDB state store |
//! | `log` | writes entries and votes to the journal |
//! | `state` | applies committed entries; holds the state and its rows |
//! | `rpc` | messages and connections between nodes |
//! | `snapshot` | builds, sends and installs snapshots |
//! | `node_core` | `NodeCore`: what all parts of a running node share |
//! | `transport` | openraft's requests to other nodes, and the handlers for their requests |
//! | `proposal` | admits commands and batches them into log entries |
//! | `membership` | bootstraps the cluster, changes its members and coordinates shutdowns |
//! | `leadership` | linearizable reads, fast failover, leadership transfer and the permit to run commands |
//! | `upgrade` | tracks the members' versions and raises the feature level |
//! | `maintenance` | periodic checks and status reports |
//! | `backup` | backup, restore, and recovery from the loss of a majority |
//! | `outputs` | finds and replicates job output files |
//! | `node` | [`Node`]: opens the stores, starts Raft and the tasks |
//!
//! # Invariants
//!
//! - **An acknowledged write is synced on a majority.** One thread writes the log, in call order. The apply thread
//!   responds to callers after the entry is committed and its rows are written.
//! - **The log is purged only up to a snapshot, and a snapshot is valid only after the state store is flushed.** The
//!   state store therefore needs no write-ahead log: a crash loses its last batches, and replaying the log restores
//!   them.
//! - **A restart does not move the state backward.** The node replays its log up to the stored commit index before it
//!   serves anyone. A change to access control is synced before it takes effect.
//! - **A node with a new disk is not the same voter.** Votes and acknowledgments are stored on a disk and are lost with
//!   it. Every peer request therefore identifies the cluster, the sender, the receiver and the receiver's disk, and a
//!   node serves only requests addressed to it. A node without a cluster serves only probes, introductions and
//!   invitations.
//! - **A request is proposed at most once**, and only in the leader term that it was stamped in. The caller learns that
//!   the request was committed, that it was never proposed, or that the outcome is unknown.
//! - **Nothing delays a heartbeat.** openraft and the peer port run on the consensus thread, which never waits for the
//!   state lock, a disk or a request. Followers elect a new leader after a few hundred milliseconds of silence, and a
//!   failover interrupts every command in the pool.
//! - **Readers see rows and state at one index.** A reader holds the read lock while it pins the rows.
//! - **Nothing is repaired by guessing.** A failed disk, an unreadable log, or a state that differs from the majority's
//!   stops the node ([`FatalError`]) and leaves its data intact.
//!
//! # Out of scope
//!
//! This crate does not interpret queue commands, except to decide which are accepted when disks are full. Ticks are
//! submitted by the server's `leader` module. This crate does not forward client requests: a follower returns the
//! leader's identity.

mod backup;
pub mod cache_size;
mod fatal;
mod hints;
mod leadership;
mod log;
mod maintenance;
mod membership;
mod memory;
mod node;
mod node_core;
mod options;
mod outputs;
mod proposal;
mod rpc;
mod snapshot;
mod stall_meter;
mod state;
mod status;
pub mod storage;
mod transport;
mod types;
mod upgrade;

/// The `tracing` target of the Raft library.
pub const RAFT_LOG_TARGET: &str = "openraft";

pub use backup::recover::{RecoverError, RecoverOptions, RecoveryOutcome};
pub use backup::restore::{RestoreError, RestoreOptions, RestoreOutcome};
pub use backup::{Backup, BackupError, BackupSummary, backup_cluster, verify_backup, verify_backup_stream};
pub use fatal::{FatalError, is_raft_shutting_down};
pub use leadership::permit::{CommandPermit, PermitExtension, PermitGuard};
pub use leadership::read_index::{Consistency, ReadError};
pub use membership::error::MembershipError;
pub use membership::insecure_guard::ExposureError;
pub use membership::joint_config::JointConfig;
pub use memory::NodeMemory;
pub use memory::budget::{MemoryClass, MemoryPermit, RequestBudget, SMALL_BYTES_MAX};
pub use node::{Node, OpenError, read_start::ReadStart};
pub use options::{Exposure, InitialMember, InsecurePolicy, NodeOptions, RaftOptions, Timers};
pub use outputs::locate::{CHUNK_BYTES_MAX, ClusterOutputs, OutputLocation};
pub use proposal::admission::DiskState;
pub use proposal::handle::{CommittedResponse, Companion, ProposalExtras, ProposeError, REQUEST_BYTES_MAX};
pub use raftq_types::feature_level::FeatureLevel;
pub use snapshot::file::SnapshotError;
pub use snapshot::{SnapshotFile, TempSnapshotFile};
pub use state::listeners::{BatchListeners, ListenerGuard};
pub use state::panic_recovery::RecoveryPolicy;
pub use state::replica::{AppliedBatch, AppliedEntry, ReadGuard};
pub use state::rows::{LoadBudget, PinnedRows};
pub use state::view::{ReadAbandoned, ReadCounters, ReadWork, StateView};
pub use status::KnownLeader;
pub use status::{LeaderInfo, Leadership, MemberStatus, RaftRole, RaftStatus, RangeHashStatus, SyncStatus};
pub use storage::PinRevoked;
pub use types::Member;
pub use upgrade::level_pin::{LevelLimit, LevelPin};

#[cfg(test)]
mod tests;
