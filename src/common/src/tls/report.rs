//! The facts about a node's ports that the cluster's health depends on.

use std::{net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};

use super::{mode::PortTlsMode, node::TlsPorts, port::TlsPort};

/// Nodes that use plaintext are contacted again every ten seconds, so this long without one means that none remain.
pub const PEER_PLAINTEXT_WINDOW: Duration = Duration::from_secs(20);
/// Scripts that run every hour should be noticed.
pub const CLIENT_PLAINTEXT_WINDOW: Duration = Duration::from_mins(61);

/// The layout is part of the peer protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateReport {
    /// The version of the active keyring. `None` if the operator provides the certificates.
    pub keyring_version: Option<u64>,
    /// The purpose and the expiry time, in seconds since 1970, of each certificate that expires soon.
    pub expiring: Vec<(String, u64)>,
    pub host_without_certificate: Option<String>,
    pub reload_failed: bool,
    /// The addresses that recently connected without TLS to a port that still accepts such connections.
    pub plaintext_clients: Vec<String>,
    pub plaintext_peers: Vec<String>,
}

impl TlsPorts {
    /// `now` is in seconds since 1970.
    pub fn report(&self, now: u64) -> CertificateReport {
        let expiring = self.certificates().into_iter().filter(|certificate| certificate.expires_soon(now));
        CertificateReport {
            keyring_version: self.keyring.active().map(|keyring| keyring.version),
            expiring: expiring.map(|certificate| (certificate.purpose.to_owned(), certificate.ends)).collect(),
            host_without_certificate: self.host_without_certificate(),
            reload_failed: self.has_reload_failed(),
            plaintext_clients: plaintext_sources(&self.api, CLIENT_PLAINTEXT_WINDOW),
            plaintext_peers: plaintext_sources(&self.peer, PEER_PLAINTEXT_WINDOW),
        }
    }
}

fn plaintext_sources(port: &TlsPort, window: Duration) -> Vec<String> {
    match port.mode() {
        PortTlsMode::Optional => port.recent_plaintext_addresses(window).iter().map(IpAddr::to_string).collect(),
        PortTlsMode::Off | PortTlsMode::Require => Vec::new(),
    }
}
