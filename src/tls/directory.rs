//! The files of `raftq certs`: which there are, and how they are written and read.
//!
//! ```text
//!   ca/      peer-ca.pem peer-ca.key    api-ca.pem api-ca.key         stays with the operator
//!   node1/   peer.pem peer.key peer-ca.pem    api.pem api.key api-ca.pem    goes to node 1 as a whole
//! ```

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use super::{
    certificate::Certificate,
    error::TlsError,
    files::PortFiles,
    issue::{Authorities, NodePairs, Pair},
    names::PeerNames,
};
use crate::small_file;

/// A certificate that ends sooner than this is renewed.
pub const RENEW_WITHIN_S: u64 = 90 * 86_400;

/// The two ports of a node, as the files name them.
const PORTS: [&str; 2] = ["peer", "api"];
const SECRET: u32 = 0o600;
const PUBLIC: u32 = 0o644;

/// Writes new CAs. Refuses to write over others, and to write into a node's data: the keys of the CAs belong to no
/// node.
pub fn write_authorities(directory: &Path, authorities: &Authorities) -> Result<(), TlsError> {
    if let Some(data) = data_directory_around(directory) {
        let advice = "a node's data; keep the keys of the CAs apart from it, best on another machine";
        return Err(TlsError::Refused(format!("{} is {advice}", data.display())));
    }
    let first = authority_file(directory, PORTS[0]).0;
    if first.exists() {
        let advice = "make certificates with this CA (`raftq certs node`), or name another directory";
        return Err(TlsError::Exists { path: first, advice });
    }
    make(directory)?;
    let (peer, api) = authorities.pairs();
    for (port, pair) in PORTS.into_iter().zip([peer, api]) {
        let (certificate, key) = authority_file(directory, port);
        write(&key, &pair.key, SECRET)?;
        write(&certificate, &pair.certificate, PUBLIC)?;
    }
    Ok(())
}

pub fn read_authorities(directory: &Path) -> Result<Authorities, TlsError> {
    let pair = |port: &str| {
        let (certificate, key) = authority_file(directory, port);
        Ok::<_, TlsError>(Pair { certificate: read(&certificate)?, key: read(&key)? })
    };
    Authorities::read(pair(PORTS[0])?, pair(PORTS[1])?)
}

/// Writes the six files of a new node.
pub fn write_node(directory: &Path, node: &NodePairs, authorities: &Authorities) -> Result<(), TlsError> {
    let [peer, api] = PORTS.map(|port| PortFiles::within(directory, port));
    if peer.certificate.exists() {
        let advice = "`raftq certs renew` makes new ones from it, and with --host for a new address";
        return Err(TlsError::Exists { path: peer.certificate, advice });
    }
    make(directory)?;
    let (peer_ca, api_ca) = authorities.pairs();
    for (files, pair, ca) in [(peer, &node.peer, peer_ca), (api, &node.api, api_ca)] {
        write(&files.ca.clone().expect("a directory has all files"), &ca.certificate, PUBLIC)?;
        write_pair(&files, pair)?;
    }
    Ok(())
}

/// Which certificates of a node are replaced.
#[derive(Clone, Copy, Debug)]
pub enum Renewed<'a> {
    EndingSoon,
    All,
    /// The one for clients, which then ask the node at these hosts, and those that end soon.
    WithHosts(&'a [String]),
}

/// Replaces certificates of a node. Returns the files that were written.
pub fn renew_node(directory: &Path, by: &Authorities, which: Renewed<'_>, now: u64) -> Result<Vec<PathBuf>, TlsError> {
    let mut written = Vec::new();
    let (peer_ca, api_ca) = by.pairs();
    for (port, ca) in PORTS.into_iter().zip([peer_ca, api_ca]) {
        let files = PortFiles::within(directory, port);
        let old = read_certificate(&files.certificate)?;
        let hosts = match which {
            Renewed::WithHosts(hosts) if port == "api" => Some(hosts),
            _ => None,
        };
        if hosts.is_none() && !matches!(which, Renewed::All) && old.ends > now + RENEW_WITHIN_S {
            continue;
        }
        // Before the advice to append a CA that would not do.
        let id = if port == "peer" { Some(renewable(&files.certificate, &old, by)?) } else { None };
        let bundle = files.ca.clone().expect("a directory has all files");
        if !read(&bundle)?.contains(ca.certificate.trim()) {
            let why = "it does not have the certificate of this CA. Append that to the file on every node first, or they will \
                       refuse the new certificates";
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

/// The node of a peer certificate that `by` may renew. Nodes know each other by the cluster's name, too, so they would
/// refuse the certificate of a CA with another name.
fn renewable(path: &Path, old: &Certificate, by: &Authorities) -> Result<u64, TlsError> {
    let named = old.names.iter().find_map(|name| PeerNames::guess(name));
    let (id, names) = named.ok_or_else(|| TlsError::Nameless { path: path.to_owned(), names: old.names.join(", ") })?;
    if names == by.peer_names() {
        return Ok(id);
    }
    Err(TlsError::Refused(format!(
        "the certificate in {} is named {names}, and this CA names nodes {}; make the new CA with the --name of the old one",
        path.display(),
        by.peer_names()
    )))
}

/// The first certificate in a file.
pub fn read_certificate(path: &Path) -> Result<Certificate, TlsError> {
    let certificates = super::files::certificates(path)?;
    Certificate::read(&certificates[0]).ok_or_else(|| TlsError::malformed(path, "no certificate that raftq can read"))
}

/// The key first: a node that reads between the two sees that they differ, and looks again a little later.
fn write_pair(files: &PortFiles, pair: &Pair) -> Result<(), TlsError> {
    write(&files.key, &pair.key, SECRET)?;
    write(&files.certificate, &pair.certificate, PUBLIC)
}

fn authority_file(directory: &Path, port: &str) -> (PathBuf, PathBuf) {
    (directory.join(format!("{port}-ca.pem")), directory.join(format!("{port}-ca.key")))
}

/// The data directory of a node that this path lies in.
fn data_directory_around(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let is_data = |path: &&Path| path.join("state").join("CURRENT").exists() && path.join("log").is_dir();
    path.ancestors().find(is_data).map(Path::to_owned)
}

fn make(directory: &Path) -> Result<(), TlsError> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    made.map_err(|error| TlsError::unwritable(directory, error))
}

fn read(path: &Path) -> Result<String, TlsError> {
    small_file::read_to_string(path).map_err(|error| TlsError::unreadable(path, error))
}

/// Puts the whole file in place at once.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), TlsError> {
    let new = path.with_extension("new");
    let written = || -> io::Result<()> {
        // One that was left by an interrupted command may have other rights.
        match fs::remove_file(&new) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&new)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, path)
    };
    written().map_err(|error| TlsError::unwritable(path, error))
}
