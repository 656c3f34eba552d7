//! Replication: the Raft log (openraft), the state built from it, and cluster membership. No other module uses
//! openraft. The rest of the program uses this module through [`Node`].
//!
//! ```text
//!    propose                                 other nodes                        view
//!       │                                         ▲ frames over TCP              │
//! ┌─────▼─────────────┐      ┌────────────────────▼───┐  read index   ┌──────────▼────────┐
//! │ propose, proposer │      │ peer, transport        │◄─────────────►│ leadership::reads │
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
//!    journal        snapshot file          state store
//! ```
//!
//! # Reading order
//!
//! Read in this order. Each line imports only from the lines above it.
//!
//! | module | what it does |
//! |---|---|
//! | `types`, `options`, `status`, `stop` and the other small files | plain types and rules |
//! | `log` | writes entries and votes to the journal |
//! | `state` | applies committed entries; holds the state and its rows |
//! | `peer` | messages and connections between nodes |
//! | `propose` | the callers' side of a proposal |
//! | `snapshot` | builds, sends and installs snapshots |
//! | `core` | `NodeCore`: what all parts of a running node share |
//! | `transport` | openraft's requests to other nodes, and the handlers for their requests |
//! | `proposer` | puts waiting requests into one entry |
//! | `leadership` | linearizable reads, fast failover after a crash |
//! | `cluster` | membership, maintenance, backup, restore |
//! | `node` | [`Node`]: opens the stores, starts Raft and the tasks |
//!
//! # Invariants
//!
//! - **An acknowledged write is synced on a majority.** One thread writes the log, in call order. The apply thread
//!   responds to callers after the entry is committed and its rows are written.
//! - **The log is purged only up to a snapshot, and a snapshot is valid only after the state store is flushed.** The
//!   state store therefore needs no write-ahead log: a crash loses its last batches, and replaying the log restores
//!   them.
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
//!   stops the node ([`StopReason`]) and leaves its data intact.
//!
//! # Out of scope
//!
//! This module does not interpret queue commands, except to decide which are accepted when disks are full. Ticks are
//! submitted by `leader`. This module does not forward client requests: a follower returns the leader's identity.

mod acknowledged;
mod cluster;
mod core;
mod disk_space;
mod introductions;
mod last_backup;
mod leader_lease;
mod leadership;
mod level_hold;
mod log;
mod node;
mod options;
mod patience;
mod peer;
mod permit;
mod progress;
mod propose;
mod proposer;
mod reachability;
mod snapshot;
mod stall;
mod state;
mod status;
mod stop;
mod stop_requests;
mod transport;
mod types;
#[cfg(test)]
mod undone;
mod voter_change;
mod wall_clock;

/// The `tracing` target of the Raft library.
pub const RAFT_LOG_TARGET: &str = "openraft";

pub use crate::queue::feature_level::FeatureLevel;
pub use cluster::backup::{Backup, BackupError, BackupSummary, examine, examine_stream};
pub use cluster::error::MembershipError;
pub use cluster::exposure::ExposureError;
pub use cluster::outputs::{ClusterOutputs, OutputPlace, PIECE_BYTES_MAX};
pub use cluster::recover::{RecoverError, RecoverOptions, Recovered};
pub use cluster::restore::{RestoreError, RestoreOptions, Restored};
pub use disk_space::DiskState;
pub use leadership::reads::{Consistency, ReadError};
pub use level_hold::{LevelHold, LevelMax};
pub use node::{Node, OpenError};
pub use options::{Exposure, Founder, IfOpen, NodeOptions, RaftOptions, Timers};
pub use permit::{CommandPermit, PermitExtension, PermitGuard};
pub use propose::{Committed, ProposeError};
pub use snapshot::file::SnapshotError;
pub use snapshot::{Incoming, SnapshotFile};
pub use state::recovery::Program;
pub use state::replica::{AppliedBatch, AppliedEntry, Reading};
pub use state::rows::PinnedRows;
pub use state::view::View;
pub use status::Leader;
pub use status::{LeaderInfo, Leadership, MemberStatus, Role, SliceStatus, Status, SyncStatus};
pub use stop::{StopReason, raft_ends};
pub use types::Member;
pub use voter_change::VoterChange;

#[cfg(test)]
mod tests;
