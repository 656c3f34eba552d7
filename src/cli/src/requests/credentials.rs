//! A directory with everything that a client needs in order to reach one cluster (`--credentials`).
//!
//! ```text
//!   servers      the members' client addresses, one per line
//!   ca.pem       the CA certificates
//!   ca-version   identifies ca.pem, so that an outdated node cannot replace it with an older one
//!   token        and token.new, while the cluster may not know the token yet
//! ```
//!
//! `raftq cluster init` creates one for the administrator, and `raftq join` for a worker. Commands that use the
//! directory keep it current.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::Duration,
};

use raftq_api::endpoints::{ClusterTrust, ShowCa, TokenDigest};
use raftq_client::Client;
use raftq_common::{
    net::Authority,
    small_file::{self, PRIVATE_MODE, PUBLIC_MODE},
    token::Secret,
};
use tokio::time::Instant;

use super::token_source;
use crate::{GlobalArgs, error::CliError};

/// The name of the default directory, below the user's raftq settings.
pub const DEFAULT_NAME: &str = "cluster";
const SERVERS: &str = "servers";
const CA: &str = "ca.pem";
const CA_VERSION: &str = "ca-version";
const TOKEN: &str = "token";
const PENDING_TOKEN: &str = "token.new";
/// A command that has finished its work should not wait long for an update.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct CredentialsDir(PathBuf);

/// Fills in the server, the CA and the token that the user has not specified. The default directory applies only if
/// the user names no server, so that its token is never sent to another cluster by default. Afterward,
/// `common.credentials` is set only if the directory is the source of the servers or was named.
pub fn apply(common: &mut GlobalArgs, has_servers: bool) -> Result<(), CliError> {
    let default =
        || Some(token_source::config_directory()?.join(DEFAULT_NAME)).filter(|path| path.join(TOKEN).exists());
    let Some(path) = common.credentials.clone().or_else(|| if has_servers { None } else { default() }) else {
        return Ok(());
    };
    let directory = CredentialsDir::new(&path);
    if !has_servers {
        common.server = directory.servers()?;
    }
    common.ca.get_or_insert_with(|| path.join(CA));
    if common.token_file.is_none() && std::env::var_os(token_source::VARIABLE).is_none() {
        common.token_file = Some(path.join(TOKEN));
    }
    common.credentials = Some(path);
    Ok(())
}

/// Returns the part of a token that the cluster stores.
pub fn digest_of(secret: &Secret) -> TokenDigest {
    TokenDigest { id: secret.id().into(), sha256: secret.hexadecimal_digest() }
}

impl CredentialsDir {
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub fn token_path(&self) -> PathBuf {
        self.0.join(TOKEN)
    }

    /// Whether this is the directory's own CA file, so that a client that trusts it has reached the directory's cluster.
    pub fn has_ca(&self, ca: Option<&Path>) -> bool {
        std::path::absolute(self.0.join(CA)).ok().as_deref() == ca
    }

    pub fn create(&self) -> Result<(), CliError> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        created.map_err(|error| file_error("create", &self.0, &error))
    }

    fn servers(&self) -> Result<Vec<String>, CliError> {
        let path = self.0.join(SERVERS);
        let text = small_file::read_to_string(&path).map_err(|error| file_error("read", &path, &error))?;
        Ok(text.split_whitespace().map(str::to_owned).collect())
    }

    pub fn ca(&self) -> Option<String> {
        self.read(CA)
    }

    pub fn token(&self) -> Option<Secret> {
        Secret::parse(&self.read(TOKEN)?).ok()
    }

    /// Stores the CA and the servers unless the stored CA is newer. Returns whether `trust` is now the stored one.
    ///
    /// `responder` sent `trust`, and is never forgotten: after a move, a node lists the old addresses until the leader
    /// has recorded the new ones.
    pub fn update(&self, trust: &ClusterTrust, responder: &str) -> Result<bool, CliError> {
        // Another command could otherwise store a newer CA between the comparison and the write.
        let lock = File::open(&self.0).and_then(|directory| directory.lock().map(|()| directory));
        // Some network file systems cannot lock a directory.
        let _lock = lock.ok();
        let stored = self.read(CA_VERSION).and_then(|text| text.trim().parse::<u64>().ok());
        if stored > Some(trust.ca_version) {
            return Ok(false);
        }
        let is_responder = |server: &String| Authority::parse(server) == Authority::parse(responder);
        let mut trust = trust.clone();
        if !trust.servers.is_empty()
            && !trust.servers.iter().any(is_responder)
            && let Some(known) = self.servers().unwrap_or_default().into_iter().find(is_responder)
        {
            trust.servers.insert(0, known);
        }
        self.overwrite(&trust).map(|()| true)
    }

    /// Stores the CA and the servers, possibly those of another cluster.
    pub fn overwrite(&self, trust: &ClusterTrust) -> Result<(), CliError> {
        self.write(CA, &trust.ca, PUBLIC_MODE)?;
        self.write(CA_VERSION, &format!("{}\n", trust.ca_version), PUBLIC_MODE)?;
        if trust.servers.is_empty() {
            return Ok(());
        }
        self.write(SERVERS, &(trust.servers.join("\n") + "\n"), PUBLIC_MODE)
    }

    /// Updates the CA and the servers after a command. A failure is ignored, because the next command tries again.
    pub async fn refresh(&self, client: &Client) {
        if let Ok(trust) = client.endpoint(ShowCa).deadline(Instant::now() + REFRESH_TIMEOUT).send().await {
            drop(self.update(&trust, &client.current()));
        }
    }

    /// Returns the next token. It is stored before the cluster learns of it, so that every retry uses the same one.
    pub fn pending_token(&self) -> Result<Secret, CliError> {
        let stored = self.read(PENDING_TOKEN).and_then(|text| Secret::parse(&text).ok());
        if let Some(secret) = stored.filter(|secret| Some(secret) != self.token().as_ref()) {
            return Ok(secret);
        }
        let secret = Secret::draw();
        self.write(PENDING_TOKEN, secret.reveal(), PRIVATE_MODE)?;
        Ok(secret)
    }

    /// Returns the file that has the token.
    pub fn save_token(&self, secret: &Secret) -> Result<PathBuf, CliError> {
        self.write(TOKEN, &format!("{}\n", secret.reveal()), PRIVATE_MODE)?;
        // A pending token that remains equals the current token, and is ignored.
        drop(fs::remove_file(self.0.join(PENDING_TOKEN)));
        Ok(self.token_path())
    }

    /// Deletes the token, if there is one, together with its pending successor.
    pub fn forget_token(&self) -> Result<(), CliError> {
        if self.read(TOKEN).is_none() {
            return Ok(());
        }
        drop(fs::remove_file(self.0.join(PENDING_TOKEN)));
        fs::remove_file(self.token_path()).map_err(|error| file_error("delete", &self.token_path(), &error))
    }

    fn read(&self, name: &str) -> Option<String> {
        small_file::read_to_string(&self.0.join(name)).ok()
    }

    fn write(&self, name: &str, text: &str, mode: u32) -> Result<(), CliError> {
        if self.read(name).as_deref() == Some(text) {
            return Ok(());
        }
        let path = self.0.join(name);
        small_file::replace(&path, text, mode).map_err(|error| file_error("write", &path, &error))
    }
}

pub fn file_error(action: &str, path: &Path, error: &io::Error) -> CliError {
    CliError::usage(format!("cannot {action} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trust(servers: &[&str]) -> ClusterTrust {
        let servers = servers.iter().map(|server| (*server).to_owned()).collect();
        ClusterTrust { ca: String::new(), ca_version: 1, servers, renew_token: false, check_after_ms: 0 }
    }

    #[test]
    fn update_with_outdated_members_keeps_the_responder() {
        let directory = tempfile::tempdir().expect("created");
        let credentials = CredentialsDir::new(directory.path());
        credentials.overwrite(&trust(&["new:1", "new:2"])).expect("written");
        let update = |members: &[&str], responder: &str| {
            credentials.update(&trust(members), responder).expect("written");
            credentials.servers().expect("read")
        };

        assert_eq!(update(&["old:1", "old:2"], "new:2"), ["new:2", "old:1", "old:2"]);
        assert_eq!(update(&["new:1", "new:2"], "new:2"), ["new:1", "new:2"]);
        assert_eq!(update(&["new:1", "new:2"], "tunnel:1"), ["new:1", "new:2"], "--server applies to one command");
    }
}
