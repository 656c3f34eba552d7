//! Finds out whether a join would let jobs read the CA keys, because a worker runs as a node's user or as root.
//!
//! The packaged worker has a dedicated user. A worker with `--dir` runs as the user who joined it.

use std::{
    ffi::OsStr,
    fs,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use raftq_api::endpoints::MachineKind;
use raftq_common::tls::CaFingerprint;
use raftq_server::{config::Overrides, keyring_file};

use super::{Account, Layout};
use crate::requests::credentials::CredentialsDir;

/// Returns the configuration of the node whose keys a new worker could read, or the credentials of the worker that
/// could read the keys of a new node. Considers the layout's own directory, and then the running processes.
pub fn find(layout: &Layout, kind: MachineKind, ca: &CaFingerprint) -> Option<PathBuf> {
    let is_of_cluster = |bundle: String| CaFingerprint::all_in(&bundle).contains(ca);
    match kind {
        MachineKind::Worker if layout.is_packaged => None,
        MachineKind::Worker => {
            let mut configs = [layout.node_config()].into_iter().chain(paths_in_use("node", "--config"));
            configs.find(|config| readable_ca(config).is_some_and(is_of_cluster))
        }
        MachineKind::Node => {
            let own = layout.config_dir.join("worker/credentials");
            [own].into_iter().chain(paths_in_use("worker", "--credentials")).find(|directory| {
                Account::owner_of(directory).is_some_and(|worker| worker.can_read_files_of(layout.owner))
                    && CredentialsDir::new(directory).ca().is_some_and(is_of_cluster)
            })
        }
    }
}

/// Returns the CA certificates of a node, if this user can read its keys.
fn readable_ca(config: &Path) -> Option<String> {
    let data_dir = Overrides::from_files(config).ok()?.data_dir?;
    Some(keyring_file::read(&data_dir).ok()??.api_bundle())
}

/// Returns the value of `flag` of each process that runs `subcommand`, except for workers that switch users.
fn paths_in_use(subcommand: &str, flag: &str) -> Vec<PathBuf> {
    let path_of = |process: fs::DirEntry| {
        let line = fs::read(process.path().join("cmdline")).ok()?;
        let words: Vec<&OsStr> = line.split(|byte| *byte == 0).map(OsStr::from_bytes).collect();
        let switches_user = words.iter().any(|word| word.as_bytes().starts_with(b"--run-as"));
        if *words.get(1)? != subcommand || switches_user {
            return None;
        }

        let value = words.windows(2).find(|pair| pair[0] == flag)?[1];
        Some(process.path().join("cwd").join(value))
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(path_of).collect()
}
