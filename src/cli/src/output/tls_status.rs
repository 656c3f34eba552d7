//! The summary of a node's TLS configuration (docs/operations/security.md).

use raftq_api::ClusterStatus;

/// Returns the TLS modes, such as `api require, nodes optional`.
pub fn summary(status: &ClusterStatus) -> Option<String> {
    let tls = status.tls.as_ref()?;
    Some(format!("api {}, nodes {}", tls.api.mode, tls.peer.mode))
}
