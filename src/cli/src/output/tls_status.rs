//! Summaries and warnings about a node's TLS configuration (docs/operations/security.md).

use raftq_api::{ApiFeature, ClusterStatus, TlsPortView};
use raftq_common::tls::{NEW_HOST_HINT, renewal_hint};

/// The command warns about a certificate this many days before it expires.
const EXPIRY_WARNING_DAYS: u64 = 30;
const DAY_MS: u64 = 86_400_000;

/// Returns the TLS modes, such as `api require, nodes optional`.
pub fn summary(status: &ClusterStatus) -> Option<String> {
    let tls = status.tls.as_ref()?;
    Some(format!("api {}, nodes {}", tls.api.mode, tls.peer.mode))
}

/// Returns the TLS warnings for a node of an older release, which omits them from the cluster's health.
pub fn tls_warnings(status: &ClusterStatus, now_ms: u64) -> Vec<String> {
    if status.feature_level_known.is_some_and(|level| level >= ApiFeature::CertificateHealth.since().0) {
        return Vec::new();
    }
    let Some(tls) = &status.tls else { return Vec::new() };

    let node = status.id;
    let mut warnings = Vec::new();

    if let Some(sources) = plaintext_sources(&tls.peer) {
        warnings.push(format!("other nodes connect to node {node} without TLS, from {sources}"));
    }
    if let Some(sources) = plaintext_sources(&tls.api) {
        warnings.push(format!("clients connect to node {node} without TLS, from {sources}"));
    }

    for (certificate, &ends) in &tls.certificates_end_at {
        let days = ends.saturating_sub(now_ms) / DAY_MS;
        // Nodes of the first version with TLS leave this decision to the client.
        let is_soon = match &tls.certificates_end_soon {
            Some(soon) => soon.contains(certificate),
            None => days < EXPIRY_WARNING_DAYS,
        };
        if is_soon {
            let when = if ends <= now_ms { "has expired".to_owned() } else { format!("expires in {days} days") };
            warnings.push(format!(
                "the certificate {certificate} of node {node} {when}; {}",
                renewal_hint(certificate, None)
            ));
        }
    }

    if let Some(host) = &tls.host_without_certificate {
        warnings.push(format!(
            "clients reject node {node} at {host}, because its certificate is for other hosts; {NEW_HOST_HINT}"
        ));
    }
    if tls.reload_failed {
        warnings.push(format!("node {node} cannot use its new certificates; see its log"));
    }
    warnings
}

/// Lists the hosts that connect without TLS. A port that requires TLS has already rejected them.
fn plaintext_sources(port: &TlsPortView) -> Option<String> {
    (port.mode == "optional" && !port.plain_from.is_empty()).then(|| port.plain_from.join(", "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn warnings_list_plaintext_peers_and_expiring_certificates() {
        let status = json!({ "id": 2, "tls": {
            "api": { "mode": "optional", "plain_from": ["10.0.0.9"] },
            "peer": { "mode": "require", "plain_from": ["10.0.0.8"] },
            "certificates_end_at": { "api": 3 * DAY_MS, "peer": 40 * DAY_MS, "peer-ca": 9 * DAY_MS },
            "host_without_certificate": "10.0.0.2",
            "reload_failed": false,
        } });
        let status: ClusterStatus = serde_json::from_value(status).unwrap();

        assert_eq!(summary(&status).as_deref(), Some("api optional, nodes require"));
        let expect = [
            "clients connect to node 2 without TLS, from 10.0.0.9",
            "the certificate api of node 2 expires in 3 days; renew it with `raftq certs renew` or your own CA",
            "the certificate peer-ca of node 2 expires in 9 days; replace this CA as in docs/reference/manual-setup.md, `When certificates expire`",
            &format!("clients reject node 2 at 10.0.0.2, because its certificate is for other hosts; {NEW_HOST_HINT}"),
        ];
        assert_eq!(tls_warnings(&status, 0), expect);

        let plaintext = ClusterStatus::default();
        assert_eq!(summary(&plaintext), None);
        assert_eq!(tls_warnings(&plaintext, 0).len(), 0);
    }
}
