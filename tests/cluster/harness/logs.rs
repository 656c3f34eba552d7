//! Waits for the log messages of a background [`Process`](super::Process).

use std::fs;

use super::{
    cluster::{Cluster, SETTLE},
    wait::eventually,
};

/// Waits until the process that was started as `name` has logged `text`.
pub fn wait_for_log(cluster: &Cluster, name: &str, text: &str) {
    let log = cluster.directory().join(format!("{name}.log"));
    let has_logged = || fs::read_to_string(&log).unwrap_or_default().contains(text).then_some(());
    eventually(&format!("{name} says `{text}`"), SETTLE, has_logged);
}
