//! Reports the current leader to `systemctl status`, and logs a warning if the cluster has no leader for a long time.

use std::time::Duration;

use raftq_common::os::systemd;
use raftq_raft::{Node, RaftRole};
use tokio::time::{Instant, timeout};

/// The node may find out more about a problem while nothing else changes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Longer than any election, and longer than the startup of a cluster whose machines boot together.
const LEADERLESS_WARNING_AFTER: Duration = Duration::from_secs(30);

pub async fn report_status(node: Node) {
    let mut leadership = node.leadership();
    let mut reported = String::new();
    let mut leader_seen_at = Instant::now();
    let mut has_warned = false;

    loop {
        let current = leadership.borrow_and_update().clone();
        let no_leader_reason = node.no_leader_reason();
        let has_leader = no_leader_reason.is_none();
        let sentence = no_leader_reason.unwrap_or_else(|| match &current.leader {
            Some(leader) if leader.id == node.id() => "leading".to_owned(),
            Some(leader) => format!("following node {} at {}", leader.id, leader.api),
            None => "following a new leader".to_owned(),
        });

        // A node without a cluster is only waiting to be added.
        if current.role == RaftRole::Pristine || has_leader {
            leader_seen_at = Instant::now();
            has_warned = false;
        } else if !has_warned && leader_seen_at.elapsed() > LEADERLESS_WARNING_AFTER {
            has_warned = true;
            let section = if node.status().is_cut_off { "One machine is down" } else { "Two of three are down" };
            tracing::warn!("{sentence}; see `{section}` in docs/operations/runbooks.md");
        }

        if sentence != reported {
            systemd::set_status(&sentence);
            reported = sentence;
        }

        if let Ok(Err(_)) = timeout(POLL_INTERVAL, leadership.changed()).await {
            return;
        }
    }
}
