//! Cluster membership. Start with `change`, which bootstraps the cluster and adds, promotes, removes and replaces
//! members.
//!
//! The other modules protect the cluster: `identity_check` and `clone_detection` verify who the peers are, `quorum` and
//! `safe_shutdown` preserve a majority, `fence` keeps a superseded cluster down, and `insecure_guard` prevents
//! accidental exposure to the network. `snapshot_space` checks that every member could catch up.

pub mod admin_tickets;
mod certificates;
pub mod change;
pub mod clone_detection;
pub mod error;
pub mod fence;
pub mod identity_check;
pub mod insecure_guard;
pub mod joint_config;
pub mod member_health;
mod memory_check;
pub mod peer_identities;
pub mod quorum;
pub mod safe_shutdown;
pub mod snapshot_space;
pub mod stop_requests;
