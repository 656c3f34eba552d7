//! Reads and writes the files of `raftq certs`.
//!
//! ```text
//!   ca/      peer-ca.pem peer-ca.key    api-ca.pem api-ca.key         stays with the operator
//!   node1/   peer.pem peer.key peer-ca.pem    api.pem api.key api-ca.pem    is copied to node 1
//! ```

use std::{
    fs::DirBuilder,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use super::{
    ca::{ClusterCas, NodeCertificates},
    certificate::CertificateInfo,
    error::TlsError,
    files::PortFiles,
    keyring::CertKeyPair,
    peer_names::PeerNamePattern,
};
use crate::small_file::{self, PRIVATE_MODE, PUBLIC_MODE};

/// A certificate that expires within this time is renewed.
pub const RENEW_WITHIN_S: u64 = 90 * 86_400;

/// The file name prefixes for the two ports of a node.
const PORTS: [&str; 2] = ["peer", "api"];

/// Writes new CAs. Fails instead of overwriting existing CAs or writing into a node's data directory, because these CAs
/// are meant to stay offline.
pub fn write_authorities(directory: &Path, authorities: &ClusterCas) -> Result<(), TlsError> {
    if let Some(data) = enclosing_data_directory(directory) {
        let advice = "a node's data directory; store the CA keys elsewhere, preferably on another machine";
        return Err(TlsError::Rejected(format!("{} is {advice}", data.display())));
    }
    let first = authority_file(directory, PORTS[0]).0;
    if first.exists() {
        let advice = "issue certificates with this CA (`raftq certs node`), or specify another directory";
        return Err(TlsError::Exists { path: first, advice });
    }

    create_directory(directory)?;
    let (peer, api) = authorities.pairs();
    for (port, pair) in PORTS.into_iter().zip([peer, api]) {
        let (certificate, key) = authority_file(directory, port);
        write(&key, &pair.key, PRIVATE_MODE)?;
        write(&certificate, &pair.certificate, PUBLIC_MODE)?;
    }
    Ok(())
}

pub fn read_authorities(directory: &Path) -> Result<ClusterCas, TlsError> {
    let pair = |port: &str| {
        let (certificate, key) = authority_file(directory, port);
        Ok::<_, TlsError>(CertKeyPair { certificate: read(&certificate)?, key: read(&key)? })
    };
    ClusterCas::from_pem(pair(PORTS[0])?, pair(PORTS[1])?)
}

/// Writes the six files of a new node.
pub fn write_node(directory: &Path, node: &NodeCertificates, authorities: &ClusterCas) -> Result<(), TlsError> {
    let [peer, api] = PORTS.map(|port| PortFiles::in_directory(directory, port));
    if peer.certificate.exists() {
        let advice = "renew it with `raftq certs renew`, and add --host for a new address";
        return Err(TlsError::Exists { path: peer.certificate, advice });
    }
    create_directory(directory)?;
    let (peer_ca, api_ca) = authorities.pairs();
    for (files, pair, ca) in [(peer, &node.peer, peer_ca), (api, &node.api, api_ca)] {
        write(&files.ca.clone().expect("a directory has all files"), &ca.certificate, PUBLIC_MODE)?;
        write_pair(&files, pair)?;
    }
    Ok(())
}

/// Which certificates of a node are replaced.
#[derive(Clone, Copy, Debug)]
pub enum RenewalScope<'a> {
    ExpiringSoon,
    All,
    /// The API certificate, which is reissued for these hosts, and any certificate that expires soon.
    WithHosts(&'a [String]),
}

/// Replaces certificates of a node. Returns the files that were written.
pub fn renew_node(
    directory: &Path,
    by: &ClusterCas,
    scope: RenewalScope<'_>,
    now: u64,
) -> Result<Vec<PathBuf>, TlsError> {
    let mut written = Vec::new();
    let (peer_ca, api_ca) = by.pairs();
    for (port, ca) in PORTS.into_iter().zip([peer_ca, api_ca]) {
        let files = PortFiles::in_directory(directory, port);
        let old = read_certificate(&files.certificate)?;
        let hosts = match scope {
            RenewalScope::WithHosts(hosts) if port == "api" => Some(hosts),
            _ => None,
        };
        if hosts.is_none() && !matches!(scope, RenewalScope::All) && old.ends > now + RENEW_WITHIN_S {
            continue;
        }

        // Check the name first, so that the error below does not suggest appending an unsuitable CA.
        let id = if port == "peer" { Some(renewable_node_id(&files.certificate, &old, by)?) } else { None };
        let bundle = files.ca.clone().expect("a directory has all files");
        if !read(&bundle)?.contains(ca.certificate.trim()) {
            let why = "it does not contain the certificate of this CA. Append that certificate to the file on every \
                       node first, or the nodes will reject the new certificates";
            return Err(TlsError::Unusable { path: bundle, why: why.to_owned() });
        }

        let pair = match id {
            Some(id) => by.sign_peer(id, now)?,
            None => by.sign_api(hosts.unwrap_or(&old.names), now)?,
        };
        write_pair(&files, &pair)?;
        written.push(files.certificate);
    }
    Ok(written)
}

/// Returns the node ID in a peer certificate if `by` can renew it. Peer names include the cluster name, so nodes would
/// reject a certificate from a CA with a different name.
fn renewable_node_id(path: &Path, old: &CertificateInfo, by: &ClusterCas) -> Result<u64, TlsError> {
    let named = old.names.iter().find_map(|name| PeerNamePattern::infer(name));
    let (id, names) =
        named.ok_or_else(|| TlsError::MissingNodeName { path: path.to_owned(), names: old.names.join(", ") })?;
    if names == by.peer_names() {
        return Ok(id);
    }
    Err(TlsError::Rejected(format!(
        "the certificate in {} is named {names}, but this CA names nodes {}; create the new CA with the --name of \
         the old CA",
        path.display(),
        by.peer_names()
    )))
}

/// The first certificate in a file.
pub fn read_certificate(path: &Path) -> Result<CertificateInfo, TlsError> {
    let certificates = super::files::certificates(path)?;
    CertificateInfo::parse(&certificates[0])
        .ok_or_else(|| TlsError::malformed(path, "no certificate that raftq can read"))
}

/// Writes the key first. A node that reads between the two writes detects the mismatch and retries later.
pub(super) fn write_pair(files: &PortFiles, pair: &CertKeyPair) -> Result<(), TlsError> {
    write(&files.key, &pair.key, PRIVATE_MODE)?;
    write(&files.certificate, &pair.certificate, PUBLIC_MODE)
}

fn authority_file(directory: &Path, port: &str) -> (PathBuf, PathBuf) {
    (directory.join(format!("{port}-ca.pem")), directory.join(format!("{port}-ca.key")))
}

/// Returns the node data directory that contains this path, if any.
fn enclosing_data_directory(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let is_data = |path: &&Path| path.join("state").join("CURRENT").exists() && path.join("log").is_dir();
    path.ancestors().find(is_data).map(Path::to_owned)
}

fn create_directory(directory: &Path) -> Result<(), TlsError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.map_err(|error| TlsError::unwritable(directory, error))
}

fn read(path: &Path) -> Result<String, TlsError> {
    small_file::read_to_string(path).map_err(|error| TlsError::unreadable(path, error))
}

pub(super) fn write(path: &Path, text: &str, mode: u32) -> Result<(), TlsError> {
    small_file::replace(path, text, mode).map_err(|error| TlsError::unwritable(path, error))
}
