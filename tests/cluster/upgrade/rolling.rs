//! Rolling upgrades under load. Both versions run in one cluster, and the members' state hashes must match after each
//! step. The tests fail if a change to `apply` is not gated by a feature level.

use crate::harness::{LATEST_RELEASE, RELEASE_0_11, rolling_upgrade::rolling_upgrade};

#[test]
fn rolling_upgrade_from_latest_release_keeps_replicas_identical() {
    rolling_upgrade(LATEST_RELEASE);
}

/// Covers the peer protocol without pipelining, and the conversion of the state to level 12.
#[test]
fn rolling_upgrade_from_0_11_keeps_replicas_identical() {
    rolling_upgrade(RELEASE_0_11);
}
