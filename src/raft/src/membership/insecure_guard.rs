//! Prevents a cluster from being exposed to the network by accident.
//!
//! Anyone who can reach a node can run commands on it. A node is *open* if other machines can reach it and its ports do
//! not require TLS. The operator must consent with `--insecure` before an open node forms a cluster, and before a
//! cluster that started out protected becomes open, either through a restart or through a new member.
//!
//! A marker file in the data directory records that a node started out protected. Earlier releases wrote no marker, so
//! their clusters keep working after an upgrade. The marker is not replicated, because a node must check it before it
//! serves anyone, when its copy of the state may be outdated.

use std::{
    fs::{self, File},
    io,
    net::IpAddr,
    path::PathBuf,
};

use crate::{
    membership::error::{MembershipError, MembershipResult},
    node_core::NodeCore,
    types::Member,
};

const MARKER: &str = "protected";

#[derive(Debug, thiserror::Error)]
pub enum ExposureError {
    #[error(
        "cannot start: other machines can reach {address} without TLS, so anyone on the network could run commands on this \
         cluster. Set up TLS (docs/operations/security.md), use an address such as 127.0.0.1, or accept the risk with --insecure"
    )]
    Insecure { address: String },
    #[error("cannot update {}: {source}; check the disk and its permissions", path.display())]
    Marker { path: PathBuf, source: io::Error },
}

impl NodeCore {
    /// This node's externally reachable address, if it has one and does not require TLS.
    pub fn insecure_address(&self) -> Option<&str> {
        self.options.exposure.address.as_deref().filter(|_| !self.options.tls.requires_tls())
    }

    /// Rejects forming an open cluster without the operator's consent.
    pub(crate) fn ensure_secure(&self) -> MembershipResult<()> {
        match self.insecure_address().filter(|_| !self.options.exposure.is_allowed) {
            Some(address) => Err(MembershipError::InsecureCluster { address: address.to_owned() }),
            None => Ok(()),
        }
    }

    /// Rejects a start that would open a protected cluster, and updates the marker. This blocks on the disk.
    pub(crate) fn check_exposure(&self) -> Result<(), ExposureError> {
        let is_new = self.identity().cluster.is_none();
        let updated = match self.insecure_address() {
            None if is_new => self.write_marker(),
            Some(address) if self.marker_path().exists() => {
                // A new node is checked when it forms a cluster or joins one.
                if !is_new && !self.options.exposure.is_allowed {
                    return Err(ExposureError::Insecure { address: address.to_owned() });
                }
                fs::remove_file(self.marker_path()).and_then(|()| self.sync_data_dir())
            }
            None | Some(_) => Ok(()),
        };
        updated.map_err(|source| ExposureError::Marker { path: self.marker_path(), source })
    }

    /// Rejects a new member that would open a protected cluster.
    pub(crate) fn ensure_secure_with_member(&self, member: &Member) -> MembershipResult<()> {
        if self.options.exposure.is_allowed || self.options.tls.requires_tls() {
            return Ok(());
        }
        match [&member.api, &member.peer].into_iter().find(|address| !is_loopback(address)) {
            Some(address) if self.marker_path().exists() => {
                Err(MembershipError::InsecureMember { address: address.clone(), leader: self.options.id })
            }
            None | Some(_) => Ok(()),
        }
    }

    fn marker_path(&self) -> PathBuf {
        self.data.path().join(MARKER)
    }

    fn write_marker(&self) -> io::Result<()> {
        File::create(self.marker_path())?.sync_all()?;
        self.sync_data_dir()
    }

    fn sync_data_dir(&self) -> io::Result<()> {
        File::open(self.data.path())?.sync_all()
    }
}

/// Whether only programs on the same machine can reach `host:port`.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let is_localhost = host.rsplit('.').next().is_some_and(|label| label.eq_ignore_ascii_case("localhost"));
    is_localhost || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}
