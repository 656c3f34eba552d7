//! Rolling upgrades that skip releases, so that several feature levels are activated in a row.

use crate::harness::rolling_upgrade::rolling_upgrade;

#[test]
fn rolling_upgrade_from_cc49442_keeps_replicas_identical() {
    rolling_upgrade("cc49442");
}

#[test]
fn rolling_upgrade_from_a4ce49b_keeps_replicas_identical() {
    rolling_upgrade("a4ce49b");
}

#[test]
fn rolling_upgrade_from_0ea4714_keeps_replicas_identical() {
    rolling_upgrade("0ea4714");
}
