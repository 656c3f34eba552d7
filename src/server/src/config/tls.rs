//! The `[tls]` section and its validation.

use std::path::{Path, PathBuf};

use raftq_common::home;
use raftq_common::tls::{PeerNamePattern, PortFiles, PortSettings, PortTlsMode, TlsSettings};
use serde::Deserialize;

use super::{ConfigError, macros::settings};

settings! {
    /// The raw settings for the TLS mode and files of each port.
    pub struct RawTls {
        /// Directory with the node's certificates, created by `raftq certs node`. See
        /// [security](../operations/security.md).
        ///
        /// Type: path. Default: none.
        dir: PathBuf = "RAFTQ_TLS_DIR",
        /// [TLS mode](#tls) for client connections.
        ///
        /// Type: `off`, `optional`, `require`. Default: `require`.
        api_mode: String = "RAFTQ_TLS_API_MODE",
        /// TLS mode for connections between nodes.
        ///
        /// Type: `off`, `optional`, `require`. Default: `require`.
        peer_mode: String = "RAFTQ_TLS_PEER_MODE",
        /// Individual files for the client port: `certificate`, `key` and `ca`. A node that holds the CA keys serves
        /// this certificate [for its hostnames](../operations/certificates.md#serving-a-company-certificate).
        ///
        /// Type: table. Default: files in `dir`.
        api: RawTlsFiles,
        /// The same keys for the peer port, plus `name`.
        ///
        /// Type: table. Default: files in `dir`.
        peer: RawTlsFiles,
    }
}

/// The files of one port, which override the defaults in `dir`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawTlsFiles {
    pub certificate: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub ca: Option<PathBuf>,
    /// The name pattern of node certificates. Valid for `peer` only.
    pub name: Option<String>,
}

impl RawTls {
    /// Returns `None` if TLS is not configured. `host` is the host that clients use to connect to this node.
    pub(super) fn settings(self, host: &str) -> Result<Option<TlsSettings>, ConfigError> {
        if self == Self::default() {
            return Ok(None);
        }
        let dir = self.dir.as_deref().map(home::expand).transpose()?;

        if self.api.as_ref().is_some_and(|files| files.name.is_some()) {
            return Err(ConfigError::TlsName { text: "tls.api.name".to_owned() });
        }
        let names = match self.peer.as_ref().and_then(|files| files.name.clone()) {
            Some(text) => Some(PeerNamePattern::parse(&text).ok_or(ConfigError::TlsName { text })?),
            None => None,
        };

        let api = port_settings("api", dir.as_deref(), self.api, self.api_mode)?;
        let peer = port_settings("peer", dir.as_deref(), self.peer, self.peer_mode)?;
        // Without an explicit CA, anyone with a certificate from a public CA could act as a node.
        if peer.files.ca.is_none() && peer.mode != PortTlsMode::Off {
            return Err(ConfigError::TlsFile { port: "peer", file: "ca" });
        }
        Ok(Some(TlsSettings { api, peer, names, host: Some(host.to_owned()), external: None }))
    }
}

fn port_settings(
    port: &'static str,
    dir: Option<&Path>,
    files: Option<RawTlsFiles>,
    mode: Option<String>,
) -> Result<PortSettings, ConfigError> {
    let mode = match mode {
        Some(text) => text.parse::<PortTlsMode>().map_err(|()| ConfigError::TlsMode { text })?,
        None => PortTlsMode::Require,
    };
    let files = match mode {
        // A port without TLS does not read any files.
        PortTlsMode::Off => PortFiles::default(),
        PortTlsMode::Optional | PortTlsMode::Require => port_files(port, dir, files)?,
    };
    Ok(PortSettings { files, mode })
}

fn port_files(port: &'static str, dir: Option<&Path>, files: Option<RawTlsFiles>) -> Result<PortFiles, ConfigError> {
    let default_files = dir.map(|dir| PortFiles::in_directory(dir, port));
    let Some(files) = files else { return default_files.ok_or(ConfigError::TlsFile { port, file: "certificate" }) };
    let defaults = default_files.as_ref();

    let ca = files.ca.as_deref().map(home::expand).transpose()?;
    // A certificate of another PKI is not signed by the CA in `dir`.
    let uses_default_certificate = files.certificate.is_none();
    let ca = ca.or_else(|| defaults.filter(|_| uses_default_certificate)?.ca.clone());

    let certificate =
        path_or_default(port, "certificate", files.certificate, defaults.map(|files| &*files.certificate))?;
    let key = path_or_default(port, "key", files.key, defaults.map(|files| &*files.key))?;
    Ok(PortFiles { certificate, key, ca })
}

/// `port` and `file` name the setting in an error.
fn path_or_default(
    port: &'static str,
    file: &'static str,
    configured: Option<PathBuf>,
    default: Option<&Path>,
) -> Result<PathBuf, ConfigError> {
    match configured {
        Some(path) => Ok(home::expand(&path)?),
        None => default.map(Path::to_path_buf).ok_or(ConfigError::TlsFile { port, file }),
    }
}
