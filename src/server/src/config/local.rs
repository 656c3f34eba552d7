//! The configuration of `raftq node` without a file: a local node with a standalone queue.
//!
//! Node 1 bootstraps a cluster immediately and runs jobs. Any other node waits to be added with `raftq cluster add`, so
//! the cluster can also grow to three nodes without a file.

use std::path::PathBuf;

use super::{Config, ConfigError, Overrides, RawLogging, RawPool, raw::RawMember};

const HOST: &str = "127.0.0.1";
/// Node 1 uses ports 7401 and 7501, as in the cluster configuration files. The CLI looks for nodes 1 to 3 on these
/// ports.
const API_PORTS: u64 = 7400;
const PEER_PORTS: u64 = 7500;
/// With higher IDs, the API and peer port ranges would overlap.
const IDS_MAX: u64 = 99;

impl Config {
    /// Combines the given overrides with defaults that suit this machine.
    pub fn local(typed: Overrides) -> Result<Self, ConfigError> {
        let id = typed.id.unwrap_or(1);
        let api = address_or_default(typed.api.as_deref(), "api", API_PORTS, id)?;
        let peer = address_or_default(typed.peer.as_deref(), "peer", PEER_PORTS, id)?;
        let member = RawMember {
            id,
            api: typed.advertise_api.clone().unwrap_or_else(|| api.clone()),
            peer: typed.advertise_peer.clone().unwrap_or_else(|| peer.clone()),
        };
        let data_dir = typed.data_dir.clone().map_or_else(|| data_dir(id), Ok)?;
        let slots = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);

        let is_first = id == 1;
        let local_defaults = Overrides {
            id: Some(id),
            data_dir: Some(data_dir),
            api: Some(api),
            peer: Some(peer),
            pool: RawPool { size: is_first.then_some(slots), ..RawPool::default() },
            // Keep the log quiet, so that the user sees the startup message.
            log: RawLogging { level: Some("warn".to_owned()), format: None },
            init_if_new: Some(is_first),
            member: is_first.then_some(vec![member]),
            ..Overrides::default()
        };
        Ok(Self { greets: true, ..Self::from_overrides(typed.or(local_defaults))? })
    }
}

/// Returns the configured address, or else the default address of node `id`. `key` names the setting in an error.
fn address_or_default(
    configured: Option<&str>,
    key: &'static str,
    base_port: u64,
    id: u64,
) -> Result<String, ConfigError> {
    match configured {
        Some(address) => Ok(address.to_owned()),
        None if id <= IDS_MAX => Ok(format!("{HOST}:{}", base_port + id)),
        None => Err(ConfigError::Missing { key }),
    }
}

/// Returns the default data directory, following the XDG base directory specification.
fn data_dir(id: u64) -> Result<PathBuf, ConfigError> {
    let named = std::env::var_os("XDG_DATA_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let home = || std::env::home_dir().filter(|home| home.is_absolute()).map(|home| home.join(".local/share"));
    let data = named.or_else(home).ok_or(ConfigError::Missing { key: "data_dir" })?;
    Ok(data.join("raftq").join(format!("node{id}")))
}
