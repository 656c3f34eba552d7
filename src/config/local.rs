//! The configuration of `raftq node` without a file: a node for this machine, with a queue of its own.
//!
//! Node 1 forms a cluster at once and runs jobs. Any other waits until `raftq cluster add` names it, so that one queue can
//! grow to three nodes without a file either.

use std::path::PathBuf;

use super::{Config, ConfigError, Logging, Overrides, Pool, typed::Member};

const HOST: &str = "127.0.0.1";
/// Node 1 has 7401 and 7501, as in the files of a cluster. The command line looks for nodes 1 to 3 there.
const API_PORTS: u64 = 7400;
const PEER_PORTS: u64 = 7500;
/// Ports of nodes with higher ids would get in each other's way.
const IDS_MAX: u64 = 99;

impl Config {
    /// What was typed, and what suits this machine for everything else.
    pub fn local(typed: Overrides) -> Result<Self, ConfigError> {
        let id = typed.id.unwrap_or(1);
        let address = |typed: &Option<String>, ports: u64, key: &'static str| match typed {
            Some(address) => Ok(address.clone()),
            None if id <= IDS_MAX => Ok(format!("{HOST}:{}", ports + id)),
            None => Err(ConfigError::Missing { key }),
        };
        let (api, peer) = (address(&typed.api, API_PORTS, "api")?, address(&typed.peer, PEER_PORTS, "peer")?);
        let is_first = id == 1;
        let member = Member {
            id,
            api: typed.advertise_api.clone().unwrap_or_else(|| api.clone()),
            peer: typed.advertise_peer.clone().unwrap_or_else(|| peer.clone()),
        };
        let data_dir = typed.data_dir.clone().map_or_else(|| data_dir(id), Ok)?;
        let slots = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
        let suits = Overrides {
            id: Some(id),
            data_dir: Some(data_dir),
            api: Some(api),
            peer: Some(peer),
            pool: Pool { size: is_first.then_some(slots), ..Pool::default() },
            // The first lines are for whoever has just started it.
            log: Logging { level: Some("warn".to_owned()), format: None },
            init_if_new: Some(is_first),
            member: is_first.then_some(vec![member]),
            ..Overrides::default()
        };
        Ok(Self { greets: true, ..Self::mean(typed.or(suits))? })
    }
}

/// Where programs of a user keep their data (XDG base directories).
fn data_dir(id: u64) -> Result<PathBuf, ConfigError> {
    let named = std::env::var_os("XDG_DATA_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let home = || std::env::home_dir().filter(|home| home.is_absolute()).map(|home| home.join(".local/share"));
    let data = named.or_else(home).ok_or(ConfigError::Missing { key: "data_dir" })?;
    Ok(data.join("raftq").join(format!("node{id}")))
}
