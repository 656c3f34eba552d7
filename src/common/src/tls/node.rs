//! The two ports of a node, made from its configuration.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use super::{
    error::TlsError,
    files::{Credentials, PortFiles},
    handshake,
    mode::Mode,
    peer,
    peer_names::PeerNames,
    port::{Port, Terms},
};

/// A certificate expires soon if it has less than this time left.
const SOON_S: u64 = 30 * 86_400;

/// The advice for a node whose certificate does not cover the host that clients connect to.
pub const NEW_HOST: &str = "make one for this host before the node leads: `raftq certs renew --host`, or as your own CA does \
                            it (docs/operations.md, `Move a node`)";

/// The TLS settings from a node's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub api: PortSettings,
    pub peer: PortSettings,
    /// How the peer certificates of another PKI are named.
    pub names: Option<PeerNames>,
    /// The host that clients use to connect to this node.
    pub host: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortSettings {
    pub files: PortFiles,
    pub mode: Mode,
}

/// The ports of a node. By default, both use plaintext.
#[derive(Clone, Debug, Default)]
pub struct Ports {
    pub api: Arc<Port>,
    pub peer: Arc<Port>,
    /// The files have changed, and can't be used.
    pub reload_failed: Arc<AtomicBool>,
}

/// A certificate in use. Times are in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InUse {
    /// `api`, `peer`, `api-ca` or `peer-ca`.
    pub of: &'static str,
    /// The expiry time, in seconds since 1970.
    pub ends: u64,
    /// The total validity period.
    pub(super) life: u64,
}

impl InUse {
    /// Whether the operator should replace the certificate. Short-lived certificates are renewed automatically before
    /// the last third of their lifetime, so they are reported only after that point.
    pub fn ends_soon(&self, now: u64) -> bool {
        self.ends.saturating_sub(now) < SOON_S.min(self.life / 3)
    }
}

impl Ports {
    /// Reads and checks the files of both ports. `now` is in seconds since 1970.
    pub fn open(settings: &Settings, id: u64, now: u64) -> Result<Self, TlsError> {
        let api = api_terms(&settings.api, settings.host.as_deref(), now)?;
        let peer = peer_terms(&settings.peer, settings.names.as_ref(), id, now)?;
        Ok(Self { api: Arc::new(Port::new(api)), peer: Arc::new(Port::new(peer)), reload_failed: Arc::default() })
    }

    /// Returns this node's advertised host if the API certificate does not cover it.
    pub fn host_without_certificate(&self) -> Option<String> {
        self.api.terms().refused_at.clone()
    }

    pub fn certificates(&self) -> Vec<InUse> {
        let mut in_use = Vec::new();
        for (of, ca, port) in [("api", "api-ca", &self.api), ("peer", "peer-ca", &self.peer)] {
            if let Some(credentials) = &port.terms().credentials {
                let own = &credentials.own;
                in_use.push(InUse { of, ends: own.ends, life: own.ends.saturating_sub(own.begins) });
                in_use.extend(credentials.ca_ends.map(|ends| InUse { of: ca, ends, life: u64::MAX }));
            }
        }
        in_use
    }

    /// Whether the files have changed and can't be used.
    pub fn has_failed(&self) -> bool {
        self.reload_failed.load(Ordering::Relaxed)
    }

    /// Whether both ports accept only TLS.
    pub fn require_tls(&self) -> bool {
        [&self.api, &self.peer].iter().all(|port| port.mode() == Mode::Require)
    }
}

pub fn api_terms(settings: &PortSettings, host: Option<&str>, now: u64) -> Result<Terms, TlsError> {
    if settings.mode == Mode::Off {
        return Ok(Terms::default());
    }
    let own = Credentials::load(&settings.files, now)?;
    let (server, client) = (Some(handshake::server(&own)?), Some(handshake::client(Arc::clone(&own.roots))?));
    let refused_at = host.filter(|host| !own.is_for(host, now)).map(str::to_owned);
    if let Some(host) = &refused_at {
        let names = own.own.names.join(", ");
        tracing::warn!(host, names, "clients refuse this node, because its certificate is for other hosts; {NEW_HOST}");
    }
    Ok(Terms { mode: settings.mode, server, client, refused_at, credentials: Some(own), ..Terms::default() })
}

pub fn peer_terms(settings: &PortSettings, names: Option<&PeerNames>, id: u64, now: u64) -> Result<Terms, TlsError> {
    if settings.mode == Mode::Off {
        return Ok(Terms::default());
    }
    let own = Credentials::load(&settings.files, now)?;
    let path = || settings.files.certificate.clone();
    let found = match names {
        Some(names) => names.id_of_any(&own.own.names).map(|found| (found, names.clone())),
        None => own.own.names.iter().find_map(|name| PeerNames::guess(name)),
    };
    let (found, names) = found.ok_or_else(|| TlsError::Nameless { path: path(), names: own.own.names.join(", ") })?;
    if found != id {
        return Err(TlsError::OtherNode { path: path(), found, own: id });
    }
    peer::check_client_use(&own, now).map_err(|why| TlsError::Unusable { path: path(), why })?;
    let (server, client) = (peer::server(&own)?, peer::client(&own, &names)?);
    let (server, client, names) = (Some(server), Some(client), Some(names));
    Ok(Terms { mode: settings.mode, server, client, names, credentials: Some(own), ..Terms::default() })
}
