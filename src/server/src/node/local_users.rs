//! Determines the local users that a node admits if its configuration does not say.
//!
//! A node that is created without a configuration file is private, and a marker file in its data directory keeps it
//! private on later starts. Earlier releases wrote no marker, so their nodes keep admitting everyone.

use std::{fs::File, io, net::SocketAddr, path::Path};

use raftq_common::net::local_users::LocalUsers;
use raftq_raft::Node;

use super::ServerError;
use crate::config::Config;

const MARKER: &str = "private";

/// Returns `None` if the node admits everyone only because nothing else was chosen. Call this before the node can form
/// or join a cluster.
pub fn resolve(config: &Config, node: &Node, listener: SocketAddr) -> Result<Option<LocalUsers>, ServerError> {
    let unusable = |source| ServerError::DataDirUnusable { path: config.data_dir.clone(), source };
    if config.starts_private && node.cluster().is_none() {
        write_marker(&config.data_dir).map_err(unusable)?;
    }
    let is_private = config.data_dir.join(MARKER).try_exists().map_err(unusable)?;
    let users = config.local_users.clone().or(is_private.then_some(LocalUsers::Owner));
    if let Some(users) = &users {
        users.check_support(listener)?;
    }
    Ok(users)
}

fn write_marker(data_dir: &Path) -> io::Result<()> {
    File::create(data_dir.join(MARKER))?.sync_all()?;
    File::open(data_dir)?.sync_all()
}
