//! Keeps a client with one cluster.
//!
//! An address that the cluster advertises can lead elsewhere from the client's machine: behind a tunnel,
//! `127.0.0.1:7401` is a local node. A request to a learned address therefore has `raftq-min-index: CLUSTER.0`, which
//! the nodes of any other cluster reject before they act. A dedicated header would be ignored by released nodes.
//!
//! Only a configured address can introduce a new cluster ID, as it does after a restore. The old nodes can come back
//! at such an address, so a client that has left a cluster restricts every request, and never returns to that cluster.

use std::collections::BTreeSet;

use hyper::{HeaderMap, StatusCode, header::HeaderValue};
use raftq_common::{net::Authority, sync::Mutex};

use super::transport::TransportError;

/// What a node without a cluster sends in place of the cluster's ID.
const NO_CLUSTER: &str = "none";

/// Is shared by a client and the clients that are derived from it.
pub(super) struct ClusterGuard {
    configured: Vec<Authority>,
    /// Held for a few instructions, never across an await.
    state: Mutex<GuardState>,
}

/// Whether a response can move a client to another cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestPurpose {
    /// The client depends on the node that it has selected.
    Call,
    /// The client only inspects a node, and its own cluster may be fine.
    Probe,
}

#[derive(Default)]
struct GuardState {
    cluster: Option<String>,
    /// The clusters that this client has left.
    former: BTreeSet<String>,
    /// The learned addresses whose last response came from `cluster`.
    confirmed: BTreeSet<Authority>,
    trusts_members: bool,
}

impl ClusterGuard {
    pub fn new(configured: Vec<Authority>) -> Self {
        Self { configured, state: Mutex::default() }
    }

    /// Treats every address as configured.
    pub fn trust_members(&self) {
        self.state.lock().trusts_members = true;
    }

    /// Returns whether the address is configured, or has led to this client's cluster.
    pub fn is_confirmed(&self, node: &Authority) -> bool {
        let state = self.state.lock();
        self.is_configured(&state, node) || state.confirmed.contains(node)
    }

    /// Restricts a request that could reach the wrong cluster to this client's cluster, whose ID it then returns.
    pub fn restrict(&self, node: &Authority, request: &mut HeaderMap) -> Option<String> {
        let state = self.state.lock();
        let cluster =
            state.cluster.as_ref().filter(|_| !state.former.is_empty() || !self.is_configured(&state, node))?;
        request.insert("raftq-min-index", HeaderValue::try_from(format!("{cluster}.0")).ok()?);
        Some(cluster.clone())
    }

    /// Examines the response to a request for which [`Self::restrict`] returned `expected`.
    pub fn check(
        &self,
        node: &Authority,
        purpose: RequestPurpose,
        expected: Option<&str>,
        status: StatusCode,
        response: &HeaderMap,
    ) -> Result<(), TransportError> {
        let Some(cluster) = cluster_of(response) else { return Ok(()) };
        let mut state = self.state.lock();

        // A node that a recovery has left behind still responds, but only with errors.
        let may_move = purpose == RequestPurpose::Call && self.is_configured(&state, node) && !status.is_server_error();
        let is_former = state.former.contains(cluster);
        if (may_move || state.cluster.is_none())
            && !is_former
            && cluster != NO_CLUSTER
            && state.cluster.as_deref() != Some(cluster)
        {
            let previous = state.cluster.replace(cluster.to_owned());
            state.former.extend(previous);
            state.confirmed.clear();
        }

        if !is_former && expected.is_none_or(|expected| expected == cluster) {
            state.confirmed.extend(expected.map(|_| node.clone()));
            return Ok(());
        }

        // Any rejection counts, because a node checks the token first. Otherwise, the route is a probe that ignores the
        // header, or the ID changed while the node was acting on the request.
        state.confirmed.remove(node);
        let cause = if is_former {
            format!("the node at {node} belongs to a cluster that this client has left; restart the client to return")
        } else {
            format!("the node at {node} does not belong to this client's cluster")
        };
        Err(if status.is_client_error() { TransportError::NotSent(cause) } else { TransportError::Lost(cause) })
    }

    fn is_configured(&self, state: &GuardState, node: &Authority) -> bool {
        state.trusts_members || self.configured.contains(node)
    }
}

/// Returns the cluster of the node that sent a response, unless the node has none.
pub(super) fn formed_cluster_of(response: &HeaderMap) -> Option<&str> {
    cluster_of(response).filter(|cluster| *cluster != NO_CLUSTER)
}

fn cluster_of(response: &HeaderMap) -> Option<&str> {
    Some(response.get("raftq-index")?.to_str().ok()?.rsplit_once('.')?.0)
}
