//! The TLS status in `GET /v1/cluster`.

use std::{net::IpAddr, time::Duration};

use raftq_api::{TlsPortView, TlsView};
use raftq_common::{
    clock::Clock,
    tls::{CLIENT_PLAINTEXT_WINDOW, PEER_PLAINTEXT_WINDOW, PortTlsMode, TlsPort, TlsPorts},
};

/// Returns `None` if both ports use plaintext.
pub fn tls_status(ports: &TlsPorts, clock: &Clock) -> Option<TlsView> {
    if ports.api.mode() == PortTlsMode::Off && ports.peer.mode() == PortTlsMode::Off {
        return None;
    }

    let certificates = ports.certificates();
    let now = clock.real_wall_ms() / 1_000;
    let expiring = certificates.iter().filter(|certificate| certificate.expires_soon(now));
    Some(TlsView {
        api: port_view(&ports.api, CLIENT_PLAINTEXT_WINDOW),
        peer: port_view(&ports.peer, PEER_PLAINTEXT_WINDOW),
        certificates_end_at: certificates
            .iter()
            .map(|certificate| (certificate.purpose.to_owned(), certificate.ends * 1_000))
            .collect(),
        certificates_end_soon: Some(expiring.map(|certificate| certificate.purpose.to_owned()).collect()),
        host_without_certificate: ports.host_without_certificate(),
        reload_failed: ports.has_reload_failed(),
    })
}

fn port_view(port: &TlsPort, window: Duration) -> TlsPortView {
    TlsPortView {
        mode: port.mode().name().to_owned(),
        plain_from: port.recent_plaintext_addresses(window).iter().map(IpAddr::to_string).collect(),
    }
}
