//! The TLS status in `GET /v1/cluster`.

use std::{net::IpAddr, time::Duration};

use raftq_common::{
    clock::Clock,
    tls::{ActiveCertificate, PortTlsMode, TlsPort, TlsPorts},
};
use serde_json::{Map, Value, json};

/// Nodes that use plaintext are contacted again every ten seconds, so this long without one means that none remain.
const PEER_PLAINTEXT_WINDOW: Duration = Duration::from_secs(20);
/// Scripts that run every hour should be noticed.
const CLIENT_PLAINTEXT_WINDOW: Duration = Duration::from_secs(3_660);

/// Returns `null` if both ports use plaintext.
pub fn tls_status(ports: &TlsPorts) -> Value {
    if ports.api.mode() == PortTlsMode::Off && ports.peer.mode() == PortTlsMode::Off {
        return Value::Null;
    }
    let port = |port: &TlsPort, recent| {
        let plain: Vec<String> = port.recent_plaintext_addresses(recent).iter().map(IpAddr::to_string).collect();
        json!({ "mode": port.mode().name(), "plain_from": plain })
    };
    let certificates = ports.certificates();
    let ends = |certificate: &ActiveCertificate| (certificate.of.to_owned(), json!(certificate.ends * 1_000));
    let now = Clock::system().wall_ms() / 1_000;
    let soon: Vec<&str> = certificates.iter().filter(|each| each.expires_soon(now)).map(|each| each.of).collect();
    json!({
        "api": port(&ports.api, CLIENT_PLAINTEXT_WINDOW),
        "peer": port(&ports.peer, PEER_PLAINTEXT_WINDOW),
        "certificates_end_at": certificates.iter().map(ends).collect::<Map<_, _>>(),
        "certificates_end_soon": soon,
        "host_without_certificate": ports.host_without_certificate(),
        "reload_failed": ports.has_reload_failed(),
    })
}
