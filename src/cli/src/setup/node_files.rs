//! Writes the configuration and the keyring of a new node.
//!
//! The keyring is written last, and marks the files as complete. Until then, a repeated setup starts over.

use std::{fs, path::Path};

use raftq_common::tls::Keyring;
use raftq_server::{config::Config, keyring_file};

use super::{
    layout::{Layout, config_error},
    node_addresses::{NodeAddresses, PortAddresses},
    node_config,
    service::Service,
};
use crate::{error::CliError, requests::credentials::file_error};

/// The files of a node that was set up with a keyring.
pub struct NodeFiles {
    pub id: u64,
    pub addresses: NodeAddresses,
    /// Whether this node creates the cluster.
    pub is_first: bool,
    pub keyring: Keyring,
}

impl NodeFiles {
    /// Returns the files of an earlier setup. Fails if the machine has the data of a node that was set up differently.
    pub fn read(layout: &Layout) -> Result<Option<Self>, CliError> {
        let path = layout.node_config();
        let keyring = layout.owner.run(|| Ok(keyring_file::read(&layout.state_dir)?))?;
        let Some(keyring) = keyring.filter(|_| path.exists()) else {
            // A node can still be running in the default directory after `data_dir` was changed.
            let directories = [&layout.state_dir, &layout.default_state_dir];
            let used = directories.into_iter().find(|directory| directory.join("log").exists());
            return used.map_or(Ok(None), |directory| Err(occupied_error(directory)));
        };

        let config = Config::load(&path, layout.variables.clone()).map_err(config_error)?;
        let addresses = NodeAddresses {
            api: PortAddresses { advertised: config.advertise.api, listen: Some(config.listen.api) },
            peer: PortAddresses { advertised: config.advertise.peer, listen: Some(config.listen.peer) },
            alias: None,
        };
        Ok(Some(Self { id: config.id, addresses, is_first: !config.members.is_empty(), keyring }))
    }

    /// Stops any previous node, and writes both files.
    pub async fn create(&self, service: &Service<'_>) -> Result<(), CliError> {
        self.update_config(service).await?;
        service.stop().await?;

        let layout = service.layout;
        layout.owner.run(|| Ok(keyring_file::write(&layout.state_dir, &self.keyring)?))
    }

    /// If the configuration changes, stops the node and keeps the previous file as `node.toml.old`.
    pub async fn update_config(&self, service: &Service<'_>) -> Result<(), CliError> {
        let layout = service.layout;
        let Some(text) = node_config::edited_text(layout, self)? else { return Ok(()) };
        service.stop().await?;

        let path = layout.node_config();
        if path.exists() {
            let old = path.with_extension("toml.old");
            fs::copy(&path, &old).map_err(|error| file_error("write", &old, &error))?;
        }
        layout.write_config("node.toml", &text).map(drop)
    }

    pub fn other_cluster_error(layout: &Layout) -> CliError {
        occupied_error(&layout.state_dir)
    }
}

fn occupied_error(data_dir: &Path) -> CliError {
    CliError::usage(format!(
        "cannot set up a node: {} belongs to another node or cluster. If you no longer need that node, stop it, move \
         the directory aside, and run the command again",
        data_dir.display()
    ))
}
