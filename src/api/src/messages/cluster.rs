//! Requests for membership changes.

use std::time::Duration;

use raftq_types::refusal::Refusal;
use serde::{Deserialize, Serialize};

/// The options for initializing a cluster.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Init"))]
pub struct InitCluster {
    /// Initializes the cluster even if it is externally reachable and unprotected. Otherwise, such a request is
    /// `forbidden`.
    pub insecure: bool,
}

/// A node that joins or has a new address.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NewMember"))]
pub struct AddMember {
    /// The peer address, as HOST:PORT.
    pub peer: String,
    /// The expected node ID. If another node responds, the request is rejected with `conflict`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The client address that the caller expects. The address that the node reports takes precedence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// Promotes the node to a voter once it has caught up.
    #[serde(default)]
    pub promote: bool,
    /// The member that the new node replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
}

impl AddMember {
    /// Rejects a malformed address. An unreachable address is accepted, because the request can be retried.
    pub fn check(&self) -> Result<(), Refusal> {
        let parts = self.peer.rsplit_once(':');
        let is_host = |host: &str| !host.is_empty() && !host.contains(['/', '@', ' ']);
        match parts.filter(|(host, port)| is_host(host) && port.parse().is_ok_and(|port: u16| port > 0)) {
            Some(_) => Ok(()),
            None => Err(Refusal::invalid("peer", "expected the new node's peer address as HOST:PORT")),
        }
    }
}

/// The options of a leadership transfer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Transfer {
    /// The ID of the new leader. The default is the member with the least lag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
    /// Interrupts running jobs immediately.
    pub now: bool,
}

impl Transfer {
    /// The longest time that a planned leadership transfer waits for running jobs.
    const JOBS_TIME: Duration = Duration::from_secs(10);
    /// The part of the request's timeout that is reserved for stopping jobs and for the transfer itself.
    const HANDOVER_TIME: Duration = Duration::from_secs(4);

    /// Returns how long to wait for running jobs when the request has `left` until its deadline.
    pub fn time_for_jobs(left: Duration) -> Duration {
        Self::JOBS_TIME.min(left.saturating_sub(Self::HANDOVER_TIME).max(left / 4))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_for_jobs_depends_on_remaining_transfer_time() {
        for (left_s, expect_ms) in [(60, 10_000), (14, 10_000), (10, 6_000), (4, 1_000), (0, 0)] {
            let given = Transfer::time_for_jobs(Duration::from_secs(left_s));
            assert_eq!(given, Duration::from_millis(expect_ms), "{left_s} s");
        }
    }

    #[test]
    fn peer_address_requires_host_and_port() {
        let is_taken = |peer: &str| AddMember { peer: peer.to_owned(), ..AddMember::default() }.check().is_ok();
        for peer in ["127.0.0.1:7501", "[::1]:7501", "node4.example:7501"] {
            assert!(is_taken(peer), "{peer}");
        }
        for peer in ["", "node4", ":7501", "node4:", "node4:0", "node4:99999", "http://node4:7501"] {
            assert!(!is_taken(peer), "{peer}");
        }
    }
}
