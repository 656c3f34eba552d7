//! Writes the configuration and the keyring of a new node.
//!
//! The keyring is written last, and marks the files as complete. Until then, a repeated setup starts over.

use std::{fs, net::IpAddr, path::Path};

use raftq_common::tls::Keyring;
use raftq_server::{
    config::{Address, Config, Overrides},
    keyring_file,
};

use super::layout::Layout;
use crate::{error::CliError, requests::credentials::file_error};

const API_PORT: u16 = 7401;
const PEER_PORT: u16 = 7501;

/// The addresses at which others reach a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddresses {
    pub api: Address,
    pub peer: Address,
}

/// The files of a node that was set up with a keyring.
pub struct NodeFiles {
    pub id: u64,
    pub addresses: NodeAddresses,
    /// Whether this node creates the cluster.
    pub is_first: bool,
    pub keyring: Keyring,
}

impl NodeAddresses {
    pub fn new(host: &str, api: Option<&str>, peer: Option<&str>) -> Result<Self, CliError> {
        let host = if host.parse::<std::net::Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_owned() };
        let parse = |given: Option<&str>, port: u16| {
            let text = given.map_or_else(|| format!("{host}:{port}"), str::to_owned);
            let invalid = |why: &str| CliError::usage(format!("invalid address '{text}': {why}"));
            let address: Address = text.parse().map_err(invalid)?;
            if address.port() == 0 || ip_of(&address).is_some_and(|ip| ip.is_unspecified()) {
                return Err(invalid("other machines cannot connect to it"));
            }
            Ok(address)
        };
        Ok(Self { api: parse(api, API_PORT)?, peer: parse(peer, PEER_PORT)? })
    }
}

impl NodeFiles {
    /// Returns the files of an earlier setup. Fails if the machine has the data of a node that was set up differently.
    pub fn read(layout: &Layout) -> Result<Option<Self>, CliError> {
        let path = layout.node_config();
        let config = path.exists().then(|| Config::load(&path, Overrides::default())).transpose();
        let config = config.map_err(|error| CliError::usage(error.to_string()))?;
        let keyring = layout.owner.run(|| Ok(keyring_file::read(&layout.state_dir)?))?;
        match (config, keyring) {
            (Some(config), Some(keyring)) => {
                let addresses = NodeAddresses { api: config.advertise.api, peer: config.advertise.peer };
                Ok(Some(Self { id: config.id, addresses, is_first: !config.members.is_empty(), keyring }))
            }
            (config, _) => {
                let directories = config.iter().map(|config| &config.data_dir).chain([&layout.state_dir]);
                let used = directories.into_iter().find(|directory| directory.join("log").exists());
                used.map_or(Ok(None), |directory| Err(occupied_error(directory)))
            }
        }
    }

    pub fn write(&self, layout: &Layout) -> Result<(), CliError> {
        self.write_config(layout)?;
        layout.owner.run(|| Ok(keyring_file::write(&layout.state_dir, &self.keyring)?))
    }

    /// Keeps the previous configuration as `node.toml.old`.
    pub fn write_config(&self, layout: &Layout) -> Result<(), CliError> {
        let path = layout.node_config();
        if path.exists() {
            let old = path.with_extension("toml.old");
            fs::copy(&path, &old).map_err(|error| file_error("write", &old, &error))?;
        }
        layout.write_config("node.toml", &self.config_text(layout)).map(drop)
    }

    pub fn other_cluster_error(layout: &Layout) -> CliError {
        occupied_error(&layout.state_dir)
    }

    fn config_text(&self, layout: &Layout) -> String {
        let quoted = |path: &Path| toml::Value::from(path.to_string_lossy().into_owned()).to_string();
        let Self { id, addresses: NodeAddresses { api, peer }, .. } = self;
        let mut text = format!("id = {id}\ndata_dir = {}\n", quoted(&layout.state_dir));
        for (key, address) in [("api", api), ("peer", peer)] {
            text += &match ip_of(address).is_some() || address.is_loopback() {
                true => format!("{key} = \"{address}\"\n"),
                // On the machine itself, its name often resolves to a loopback address.
                false => format!("{key} = \"0.0.0.0:{}\"\nadvertise_{key} = \"{address}\"\n", address.port()),
            };
        }
        if !layout.is_packaged {
            text += "local_users = \"owner\"\n";
        }
        let certificates = quoted(&keyring_file::directory(&layout.state_dir));
        text += &format!("\n# The node issues and renews these certificates itself.\n[tls]\ndir = {certificates}\n");
        if self.is_first {
            text += &format!("\n[[member]]\nid = {id}\napi = \"{api}\"\npeer = \"{peer}\"\n");
        }
        text
    }
}

fn ip_of(address: &Address) -> Option<IpAddr> {
    address.host().trim_matches(['[', ']']).parse().ok()
}

fn occupied_error(data_dir: &Path) -> CliError {
    CliError::usage(format!(
        "cannot set up a node: {} belongs to another node or cluster. If you no longer need that node, stop it, move \
         the directory aside, and run the command again",
        data_dir.display()
    ))
}
