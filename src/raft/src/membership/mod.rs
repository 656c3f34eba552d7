//! Cluster membership. Start with `change`, which bootstraps the cluster and adds, promotes, removes and replaces
//! members.
//!
//! The other modules protect the cluster: `identity_check` and `clone_detection` verify who the peers are, `quorum` and
//! `safe_shutdown` preserve a majority, and `insecure_guard` prevents accidental exposure to the network.

pub mod change;
pub mod clone_detection;
pub mod error;
pub mod identity_check;
pub mod insecure_guard;
pub mod joint_config;
pub mod peer_identities;
pub mod quorum;
pub mod safe_shutdown;
pub mod stop_requests;
