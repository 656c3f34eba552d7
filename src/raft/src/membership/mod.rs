//! Cluster membership, backup, restore and periodic node maintenance.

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
