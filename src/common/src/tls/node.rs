//! The two ports of a node, made from its configuration.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use super::{
    agreed_time::AgreedTime,
    error::TlsError,
    external::{self, ExternalCertificate},
    files::{Credentials, PortFiles},
    handshake,
    keyring::KeyringSlot,
    mode::PortTlsMode,
    peer,
    peer_names::PeerNamePattern,
    port::{PortConfig, TlsPort},
};

/// A certificate expires soon if it has less than this time left.
const EXPIRY_WARNING_S: u64 = 30 * 86_400;

/// The advice for a node whose certificate does not cover the host that clients connect to.
pub const NEW_HOST_HINT: &str = "issue a certificate for this host before the node becomes the leader, with `raftq certs renew --host` or your \
     own CA (docs/reference/manual-membership.md, `Move a node manually`)";

/// The TLS settings from a node's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    pub api: PortSettings,
    pub peer: PortSettings,
    /// How the peer certificates of another PKI are named.
    pub names: Option<PeerNamePattern>,
    /// The host that clients use to connect to this node.
    pub host: Option<String>,
    /// A second certificate for the client port of a node that issues its own.
    pub external: Option<PortFiles>,
}

impl TlsSettings {
    pub(super) fn load_external(&self, now: u64) -> Result<Option<ExternalCertificate>, TlsError> {
        self.external.as_ref().map(|files| ExternalCertificate::load(files, now)).transpose()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortSettings {
    pub files: PortFiles,
    pub mode: PortTlsMode,
}

/// The ports of a node. By default, both use plaintext.
#[derive(Clone, Debug, Default)]
pub struct TlsPorts {
    pub api: Arc<TlsPort>,
    pub peer: Arc<TlsPort>,
    /// The node's own certificates have changed, and can't be used.
    pub reload_failed: Arc<AtomicBool>,
    /// The files of the external certificate can't be used.
    pub external_failed: Arc<AtomicBool>,
    /// Empty unless the node issues its own certificates.
    pub keyring: Arc<KeyringSlot>,
    pub agreed_time: AgreedTime,
}

/// A certificate in use. Times are in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveCertificate {
    /// `api`, `peer`, `api-ca`, `peer-ca` or `api-external`.
    pub purpose: &'static str,
    /// The expiry time, in seconds since 1970.
    pub ends: u64,
    /// The total validity period.
    pub(super) lifetime_s: u64,
}

impl ActiveCertificate {
    /// Whether the operator should replace the certificate. Short-lived certificates are renewed automatically before
    /// the last third of their lifetime, so they are reported only after that point.
    pub fn expires_soon(&self, now: u64) -> bool {
        self.ends.saturating_sub(now) < EXPIRY_WARNING_S.min(self.lifetime_s / 3)
    }
}

impl TlsPorts {
    /// Reads and checks the files of both ports. `now` is in seconds since 1970.
    pub fn open(settings: &TlsSettings, id: u64, now: u64) -> Result<Self, TlsError> {
        let ports = Self::default();
        let external_error = ports.load(settings, id, now)?;
        ports.set_external_error(external_error.as_ref());
        Ok(ports)
    }

    /// Starts to use the files, unless the node's own certificates are invalid. The cluster does not depend on the
    /// external certificate, so an error in that one is only returned, and its predecessor stays if it is still valid.
    pub(super) fn load(&self, settings: &TlsSettings, id: u64, now: u64) -> Result<Option<TlsError>, TlsError> {
        let (external, external_error) = match settings.load_external(now) {
            Ok(external) => (external, None),
            Err(error) => (self.api.config().external.clone().filter(|old| old.certificate.ends > now), Some(error)),
        };

        let api = api_port_config(&settings.api, external, settings.host.as_deref(), &self.agreed_time, now)?;
        let peer = peer_port_config(&settings.peer, settings.names.as_ref(), id, &self.agreed_time, now)?;
        self.api.set_config(api);
        self.peer.set_config(peer);
        Ok(external_error)
    }

    pub(super) fn set_external_error(&self, error: Option<&TlsError>) {
        self.external_failed.store(error.is_some(), Ordering::Relaxed);
        if let Some(error) = error {
            let serving = if self.api.config().external.is_some() { "the previous one" } else { "the node's own" };
            tracing::error!(%error, "cannot use the certificate in `tls.api`; serving {serving}");
        }
    }

    /// Returns this node's advertised host if the API certificate does not cover it.
    pub fn host_without_certificate(&self) -> Option<String> {
        self.api.config().refused_at.clone()
    }

    pub fn certificates(&self) -> Vec<ActiveCertificate> {
        let mut in_use = Vec::new();
        // A certificate is backdated, so its dates overstate a short lifetime.
        let issued_for_s = self.keyring.active().map(|keyring| keyring.lifetime_s);
        for (purpose, ca, port) in [("api", "api-ca", &self.api), ("peer", "peer-ca", &self.peer)] {
            if let Some(credentials) = &port.config().credentials {
                let certificate = &credentials.certificate;
                in_use.push(ActiveCertificate {
                    purpose,
                    ends: certificate.ends,
                    lifetime_s: issued_for_s.unwrap_or(certificate.ends.saturating_sub(certificate.begins)),
                });
                in_use.extend(credentials.ca_ends.map(|ends| ActiveCertificate {
                    purpose: ca,
                    ends,
                    lifetime_s: u64::MAX,
                }));
            }
        }

        if let Some(ExternalCertificate { certificate, .. }) = &self.api.config().external {
            let lifetime_s = certificate.ends.saturating_sub(certificate.begins);
            in_use.push(ActiveCertificate { purpose: external::PURPOSE, ends: certificate.ends, lifetime_s });
        }
        in_use
    }

    /// Whether any of the current files can't be used.
    pub fn has_reload_failed(&self) -> bool {
        self.reload_failed.load(Ordering::Relaxed) || self.external_failed.load(Ordering::Relaxed)
    }

    /// Whether both ports accept only TLS.
    pub fn requires_tls(&self) -> bool {
        [&self.api, &self.peer].iter().all(|port| port.mode() == PortTlsMode::Require)
    }
}

pub fn api_port_config(
    settings: &PortSettings,
    external: Option<ExternalCertificate>,
    host: Option<&str>,
    time: &AgreedTime,
    now: u64,
) -> Result<PortConfig, TlsError> {
    if settings.mode == PortTlsMode::Off {
        return Ok(PortConfig::default());
    }
    let credentials = Credentials::load(&settings.files, now)?;
    let server = handshake::server_config(&credentials, external.as_ref())?;
    let mut client = handshake::client_config(Arc::clone(&credentials.roots))?;
    Arc::make_mut(&mut client).dangerous().set_certificate_verifier(time.server_verifier(&credentials.roots)?);

    let refused_at = host.filter(|host| !credentials.is_valid_for_host(host, now)).map(str::to_owned);
    if let Some(host) = &refused_at {
        let names = credentials.certificate.names.join(", ");
        tracing::warn!(
            host,
            names,
            "clients reject this node, because its certificate is for other hosts; {NEW_HOST_HINT}"
        );
    }

    Ok(PortConfig {
        mode: settings.mode,
        server: Some(server),
        client: Some(client),
        refused_at,
        external,
        credentials: Some(credentials),
        ..PortConfig::default()
    })
}

pub fn peer_port_config(
    settings: &PortSettings,
    names: Option<&PeerNamePattern>,
    id: u64,
    time: &AgreedTime,
    now: u64,
) -> Result<PortConfig, TlsError> {
    if settings.mode == PortTlsMode::Off {
        return Ok(PortConfig::default());
    }

    let credentials = Credentials::load(&settings.files, now)?;
    let path = || settings.files.certificate.clone();
    let identity = match names {
        Some(names) => names.find_id(&credentials.certificate.names).map(|found| (found, names.clone())),
        None => credentials.certificate.names.iter().find_map(|name| PeerNamePattern::infer(name)),
    };
    let (found, names) = identity
        .ok_or_else(|| TlsError::MissingNodeName { path: path(), names: credentials.certificate.names.join(", ") })?;
    if found != id {
        return Err(TlsError::NodeIdMismatch { path: path(), found, own: id });
    }

    peer::check_client_use(&credentials, now).map_err(|why| TlsError::Unusable { path: path(), why })?;
    let server = peer::server_config(&credentials, time)?;
    let client = peer::client_config(&credentials, &names, time)?;

    Ok(PortConfig {
        mode: settings.mode,
        server: Some(server),
        client: Some(client),
        names: Some(names),
        credentials: Some(credentials),
        ..PortConfig::default()
    })
}
