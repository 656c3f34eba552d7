//! Chooses the credentials of a command.
//!
//! A user has one [`CredentialsDir`] for each cluster, below `~/.config/raftq`: the default one in `cluster`, and the
//! others in `clusters/`. On a node, the admin socket makes credentials unnecessary.

use std::{fs, path::PathBuf};

use raftq_common::{net::Authority, small_file};

use super::{
    credentials::{CredentialsDir, HTTP, HTTPS},
    token_source,
};
use crate::{GlobalArgs, error::CliError};

const DEFAULT_NAME: &str = "cluster";
const OTHERS_NAME: &str = "clusters";

/// The directory with a user's raftq settings.
pub struct CredentialStore(pub PathBuf);

/// Fills in the servers, the CA and the token that the user has not specified. Afterward, `common.credentials` is the
/// directory that has supplied them, if any.
pub fn apply(global_args: &mut GlobalArgs) -> Result<(), CliError> {
    let Some(directory) = select(global_args) else { return Ok(()) };
    apply_connection(global_args, &directory)?;

    if !token_source::is_specified(global_args) {
        global_args.token_file = Some(directory.token_path());
    }
    global_args.credentials = Some(directory.path().to_owned());
    Ok(())
}

/// Like [`apply`], but uses the running job's credential or the admin socket of this machine's node, unless the user
/// has chosen an identity.
pub fn apply_or_use_socket(global_args: &mut GlobalArgs) -> Result<(), CliError> {
    // A login of the worker's user is not the choice of the job's submitter.
    if let Some(file) = job_token_file(global_args) {
        global_args.token_file = Some(file);
        return Ok(());
    }

    // The directory from `cluster init` is no choice, and it misses the rotations that others perform.
    let has_identity = global_args.credentials.is_some()
        || token_source::is_specified(global_args)
        || select(global_args).is_some_and(|directory| directory.is_from_login());
    if !has_identity && let Some(socket) = admin_socket(global_args) {
        global_args.server = vec![format!("unix:{}", socket.display())];
        global_args.ca = None;
        return Ok(());
    }
    apply(global_args)
}

/// Returns the directory that the user has named, that of the named servers, or the default one.
pub fn select(global_args: &GlobalArgs) -> Option<CredentialsDir> {
    if let Some(path) = &global_args.credentials {
        return Some(CredentialsDir::new(path));
    }
    let store = CredentialStore::of_user()?;
    if !GlobalArgs::names_servers() {
        return Some(store.default_directory()).filter(CredentialsDir::has_token);
    }

    let ca = global_args.ca.as_ref().map(|path| small_file::read_to_string(path).unwrap_or_default());
    let usable =
        store.directories().into_iter().filter(|directory| is_for(directory, &global_args.server, ca.as_deref()));
    // A restored copy can have its original's CA, so a login at the address takes precedence.
    usable.min_by_key(|directory| !global_args.server.iter().any(|server| directory.knows(server)))
}

/// Fills in the servers and the CA.
pub fn apply_connection(global_args: &mut GlobalArgs, directory: &CredentialsDir) -> Result<(), CliError> {
    if !GlobalArgs::names_servers() {
        // Without `http://`, a CA turns on TLS for a cluster that had none at the login.
        global_args.server =
            directory.servers()?.iter().map(|server| server.trim_start_matches(HTTP).to_owned()).collect();
    }

    match directory.scheme() {
        Some(HTTPS) => {
            let without_scheme = global_args.server.iter_mut().filter(|server| !server.contains('/'));
            without_scheme.for_each(|server| server.insert_str(0, HTTPS));
        }
        Some(_) => {}
        None => {
            // The directory's file follows rotations, so it replaces a copy of the same CAs.
            let is_copy = |path: &PathBuf| small_file::read_to_string(path).is_ok_and(|ca| directory.trusts_all(&ca));
            if global_args.ca.as_ref().is_none_or(|path| directory.has_cluster_ca() && is_copy(path)) {
                global_args.ca = Some(directory.ca_path());
            }
        }
    }
    Ok(())
}

impl CredentialStore {
    pub fn of_user() -> Option<Self> {
        token_source::config_directory().map(Self)
    }

    pub fn default_directory(&self) -> CredentialsDir {
        CredentialsDir::new(&self.0.join(DEFAULT_NAME))
    }

    /// Returns the place for a cluster that is not the default one.
    pub fn other_directory(&self, server: &str) -> CredentialsDir {
        let name = Authority::parse(server).map_or_else(|| DEFAULT_NAME.to_owned(), |node| node.as_str().to_owned());
        CredentialsDir::new(&self.0.join(OTHERS_NAME).join(name))
    }

    /// Returns the directories that have a token, starting with the default one.
    pub fn directories(&self) -> Vec<CredentialsDir> {
        let entries = fs::read_dir(self.0.join(OTHERS_NAME)).into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        paths.sort();

        let others = paths.iter().map(|path| CredentialsDir::new(path));
        std::iter::once(self.default_directory()).chain(others).filter(CredentialsDir::has_token).collect()
    }
}

/// Returns the running job's credential, unless the command has its own token or names another cluster.
fn job_token_file(global_args: &GlobalArgs) -> Option<PathBuf> {
    let has_own_token = global_args.credentials.is_some() || token_source::is_specified(global_args);
    raftq_common::token::job_credential_file(&global_args.server).filter(|_| !has_own_token)
}

/// Returns whether the directory's token can go to these servers, which the user verifies with `ca`.
fn is_for(directory: &CredentialsDir, servers: &[String], ca: Option<&str>) -> bool {
    let is_plaintext = servers.iter().any(|server| server.trim().starts_with(HTTP));
    if is_plaintext && directory.scheme() != Some(HTTP) {
        return false;
    }

    // A cluster's own CA rejects all other servers. Any other CA might also have signed for another cluster.
    let knows_all = servers.iter().all(|server| server.trim().is_empty() || directory.knows(server));
    match (directory.has_cluster_ca(), ca) {
        (true, Some(ca)) => directory.trusts_all(ca) || (knows_all && directory.trusts_any(ca)),
        (true, None) => servers.iter().any(|server| directory.knows(server)),
        (false, _) => knows_all,
    }
}

/// Returns the socket of the packaged node, if the command is for that node and the user can connect.
#[cfg(feature = "server")]
fn admin_socket(global_args: &GlobalArgs) -> Option<PathBuf> {
    use std::{os::unix::net::UnixStream, path::Path};

    use raftq_server::config::{Config, Overrides};

    let config = Config::load(Path::new(crate::error::PACKAGED_NODE_CONFIG), Overrides::default()).ok()?;
    if GlobalArgs::names_servers() {
        // A node that issues its own certificates would reject the command at its address. Other nodes might not.
        let own_address = Authority::parse(config.advertise.api.as_str());
        let is_named = matches!(&global_args.server[..], [server] if Authority::parse(server) == own_address);
        if !is_named || !config.data_dir.join("pki").exists() {
            return None;
        }
    }

    Some(config.data_dir.join("admin.sock")).filter(|socket| UnixStream::connect(socket).is_ok())
}

#[cfg(not(feature = "server"))]
fn admin_socket(_: &GlobalArgs) -> Option<PathBuf> {
    None
}
