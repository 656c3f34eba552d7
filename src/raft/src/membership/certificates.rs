//! Exchanges the state of the members' certificates, and passes on the CA keys.
//!
//! Keys are only ever pushed, over mutual TLS, to the address and the disk that the membership lists. No request returns
//! them, so a node that was removed cannot ask for the keys that replace its own.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use raftq_common::tls::{CertificateReport, Keyring, PortTlsMode};

use crate::{
    node_core::NodeCore,
    rpc::{
        message::{PeerRejection, RpcKind},
        pool::{CallError, ConnectionKind},
    },
};

/// The health report waits for these requests, and its callers wait for two seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

impl NodeCore {
    pub(crate) fn local_certificates(&self) -> CertificateReport {
        self.options.tls.report(self.options.clock.wall_ms() / 1_000)
    }

    /// Returns the reports of this node and of those nodes in `others` that respond.
    pub(crate) async fn certificate_reports(&self, others: &[u64]) -> BTreeMap<u64, CertificateReport> {
        let calls = others.iter().filter(|id| **id != self.options.id).map(|&id| async move {
            let report: CertificateReport = self.call_briefly(id, RpcKind::Certificates, &()).await?;
            Some((id, report))
        });
        let mut reports: BTreeMap<u64, CertificateReport> = join_all(calls).await.into_iter().flatten().collect();
        reports.insert(self.options.id, self.local_certificates());
        reports
    }

    /// Sends this node's keyring to every member that reports an older one. The next call repeats what has failed.
    pub(crate) async fn share_keyring(&self) {
        let Some(keyring) = self.options.tls.keyring.active() else { return };
        let members: Vec<u64> = self.membership().membership().nodes().map(|(id, _)| *id).collect();
        for (id, report) in self.certificate_reports(&members).await {
            if report.keyring_version < Some(keyring.version) && self.requires_peer_tls() {
                let _: Option<()> = self.call_briefly(id, RpcKind::Keyring, &*keyring).await;
            }
        }
    }

    pub(crate) fn handle_keyring(&self, sender: u64, keyring: Keyring) -> Result<(), PeerRejection> {
        if !self.requires_peer_tls() {
            return Err(PeerRejection::Failed("its peer port does not require TLS".to_owned()));
        }
        if self.membership().membership().get_node(&sender).is_none() {
            return Err(PeerRejection::Failed("the sender is not a member".to_owned()));
        }
        self.options.tls.keyring.offer(keyring);
        Ok(())
    }

    /// In any other mode, a connection can be plaintext and its other end is not authenticated.
    fn requires_peer_tls(&self) -> bool {
        self.options.tls.peer.mode() == PortTlsMode::Require
    }

    /// Returns `None` unless the member responds within [`REQUEST_TIMEOUT`].
    pub(super) async fn call_briefly<Q: serde::Serialize, A: serde::de::DeserializeOwned>(
        &self,
        id: u64,
        kind: RpcKind,
        request: &Q,
    ) -> Option<A> {
        let member = self.membership().membership().get_node(&id).cloned()?;
        let link = self.peers.link(&member.peer, ConnectionKind::Service);
        let response: Result<A, CallError> =
            link.call(kind, self.envelope(id, Some(member.disk)), request, REQUEST_TIMEOUT).await;
        response.inspect_err(|error| tracing::debug!(node = id, topic = ?kind, %error, "a peer request failed")).ok()
    }

    /// The highest node ID that this cluster has used.
    pub(crate) fn last_node_id(&self) -> u64 {
        let retired = self.replica.current().applied.spent.last().copied();
        let current = self.membership().membership().nodes().map(|(id, _)| *id).max();
        retired.max(current).unwrap_or(0)
    }
}
