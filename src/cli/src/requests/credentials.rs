//! A directory with everything that a client needs in order to reach one cluster (`--credentials`).
//!
//! ```text
//!   servers      the client addresses, one per line. They have a scheme if there is no ca.pem
//!   learned      the servers that only the cluster has reported. An update never removes any other server
//!   login        marks a directory from `raftq login`, and lists further addresses that select it
//!   ca.pem       the CA certificates
//!   ca-version   exists if the nodes hold the CA, and keeps an outdated node from replacing it with an older one
//!   cluster-id   tells the cluster from a restored copy, which can have the same CA and tokens
//!   join.json    the machine on which a worker joined, and its queues
//!   token        and token.new, while the cluster may not know the token yet
//! ```
//!
//! `raftq login` and `raftq cluster init` create one for a user, and `raftq join` for a worker. If the nodes hold the
//! CA, commands that use the directory keep it current. The Python and TypeScript clients read it too.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::Duration,
};

use raftq_api::endpoints::{ClusterTrust, ShowCa, TokenDigest};
use raftq_client::{Client, ClientError};
use raftq_common::{
    net::Authority,
    small_file::{self, PRIVATE_MODE, PUBLIC_MODE},
    tls::CaFingerprint,
    token::Secret,
};
use tokio::time::Instant;

use crate::error::CliError;

pub const HTTP: &str = "http://";
pub const HTTPS: &str = "https://";
const SERVERS: &str = "servers";
const LEARNED: &str = "learned";
const LOGIN: &str = "login";
const CA: &str = "ca.pem";
const CA_VERSION: &str = "ca-version";
const CLUSTER_ID: &str = "cluster-id";
const TOKEN: &str = "token";
const PENDING_TOKEN: &str = "token.new";
/// A command that has finished its work should not wait long for an update.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct CredentialsDir(PathBuf);

/// What a client has learned about the cluster at its servers.
pub struct ReachedCluster {
    pub trust: ClusterTrust,
    id: Option<String>,
    /// The addresses with which the client was created.
    configured: Vec<String>,
    responder: String,
}

impl ReachedCluster {
    pub async fn fetch(client: &Client, deadline: Instant) -> Result<Self, ClientError> {
        let answer = client.endpoint(ShowCa).deadline(deadline).send_raw().await?;
        let index = answer.headers.get("raftq-index").and_then(|index| index.to_str().ok());
        Ok(Self {
            trust: answer.json()?,
            id: index.and_then(|index| index.rsplit_once('.')).map(|(cluster, _)| cluster.to_owned()),
            configured: configured_servers(client),
            responder: client.current(),
        })
    }
}

/// Returns the node addresses with which `client` was created.
pub fn configured_servers(client: &Client) -> Vec<String> {
    client.servers().split(", ").map(str::to_owned).collect()
}

/// Returns the part of a token that the cluster stores.
pub fn digest_of(secret: &Secret) -> TokenDigest {
    TokenDigest { id: secret.id().into(), sha256: secret.hexadecimal_digest() }
}

impl CredentialsDir {
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn ca_path(&self) -> PathBuf {
        self.0.join(CA)
    }

    pub fn token_path(&self) -> PathBuf {
        self.0.join(TOKEN)
    }

    /// Whether this is the directory's own CA file.
    pub fn has_ca(&self, ca: Option<&Path>) -> bool {
        std::path::absolute(self.0.join(CA)).ok().as_deref() == ca
    }

    /// Whether the nodes hold the CA, which therefore signs only for the cluster and its restored copies.
    pub fn has_cluster_ca(&self) -> bool {
        self.0.join(CA_VERSION).exists()
    }

    pub fn has_token(&self) -> bool {
        self.token_path().exists()
    }

    pub fn is_from_login(&self) -> bool {
        self.0.join(LOGIN).exists()
    }

    /// Returns the scheme of the servers, or `None` if they use TLS with the directory's CA.
    pub fn scheme(&self) -> Option<&'static str> {
        let servers = self.read(SERVERS).filter(|_| !self.ca_path().exists())?;
        [HTTP, HTTPS].into_iter().find(|scheme| servers.starts_with(scheme))
    }

    /// Whether this is an address of the directory's cluster.
    pub fn knows(&self, server: &str) -> bool {
        contains(&self.addresses(SERVERS), server) || contains(&self.addresses(LOGIN), server)
    }

    /// Whether this is the directory's cluster. Only its own addresses can introduce a new ID, as after a restore.
    pub fn belongs_to(&self, cluster: &ReachedCluster) -> bool {
        if cluster.configured.iter().all(|server| self.knows(server)) {
            return true;
        }
        match (self.read(CLUSTER_ID), &cluster.id) {
            (Some(stored), Some(id)) => stored.trim() == id,
            // A directory from `raftq join` has no ID.
            _ => cluster.trust.servers.iter().any(|server| self.knows(server)),
        }
    }

    /// Whether the directory has one of the CAs in a PEM bundle.
    pub fn trusts_any(&self, bundle: &str) -> bool {
        let stored = CaFingerprint::all_in(&self.ca().unwrap_or_default());
        CaFingerprint::all_in(bundle).iter().any(|ca| stored.contains(ca))
    }

    /// Whether a PEM bundle has CAs, and the directory has all of them.
    pub fn trusts_all(&self, bundle: &str) -> bool {
        let stored = CaFingerprint::all_in(&self.ca().unwrap_or_default());
        let offered = CaFingerprint::all_in(bundle);
        !offered.is_empty() && offered.iter().all(|ca| stored.contains(ca))
    }

    /// Renames the directory, replacing `target`.
    pub fn move_to(&self, target: &Self) -> Result<(), CliError> {
        target.create()?;
        let moved = fs::remove_dir_all(&target.0).and_then(|()| fs::rename(&self.0, &target.0));
        moved.map_err(|error| file_error("move", &self.0, &error))
    }

    pub fn create(&self) -> Result<(), CliError> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        created.map_err(|error| file_error("create", &self.0, &error))
    }

    pub fn servers(&self) -> Result<Vec<String>, CliError> {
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
        self.store(trust, responder).map(|()| true)
    }

    /// Stores the CA and the servers, possibly those of another cluster.
    pub fn overwrite(&self, trust: &ClusterTrust) -> Result<(), CliError> {
        if !self.trusts_any(&trust.ca) {
            self.remove(&[SERVERS, LEARNED, LOGIN, CLUSTER_ID])?;
        }
        self.store(trust, "")
    }

    /// Stores servers and a CA that the cluster does not update.
    pub fn overwrite_fixed(&self, servers: &[String], ca: Option<&str>) -> Result<(), CliError> {
        self.remove(&[CA_VERSION, LEARNED, LOGIN, CLUSTER_ID])?;
        match ca {
            Some(ca) => self.write(CA, ca, PUBLIC_MODE)?,
            None => self.remove(&[CA])?,
        }
        self.write_addresses(SERVERS, servers)
    }

    /// Adds addresses that the user has supplied, such as a load balancer's. No update removes them.
    pub fn add_servers(&self, configured: &[String]) -> Result<(), CliError> {
        self.write_addresses(LEARNED, &self.addresses_except(LEARNED, configured))?;
        self.write_addresses(SERVERS, &[configured.to_vec(), self.addresses_except(SERVERS, configured)].concat())
    }

    /// Records that the user has chosen this directory's token, and can select it with any of these addresses.
    pub fn record_login(&self, members: &[String]) -> Result<(), CliError> {
        self.write_addresses(LOGIN, &[members.to_vec(), self.addresses_except(LOGIN, members)].concat())
    }

    /// Updates the CA and the servers after a command. A failure is ignored, because the next command tries again.
    pub async fn refresh(&self, client: &Client) {
        if let Ok(cluster) = ReachedCluster::fetch(client, Instant::now() + REFRESH_TIMEOUT).await {
            drop(self.follow(&cluster));
        }
    }

    /// Like [`Self::update`], but ignores any cluster other than the directory's own.
    pub fn follow(&self, cluster: &ReachedCluster) -> Result<(), CliError> {
        if self.belongs_to(cluster) && self.update(&cluster.trust, &cluster.responder)? {
            self.record_id(cluster)?;
        }
        Ok(())
    }

    pub fn record_id(&self, cluster: &ReachedCluster) -> Result<(), CliError> {
        cluster.id.as_ref().map_or(Ok(()), |id| self.write(CLUSTER_ID, &format!("{id}\n"), PUBLIC_MODE))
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

    /// Replaces the CA and the learned servers. `first` stays if it is listed, and the next command starts with it.
    fn store(&self, trust: &ClusterTrust, first: &str) -> Result<(), CliError> {
        self.write(CA, &trust.ca, PUBLIC_MODE)?;
        self.write(CA_VERSION, &format!("{}\n", trust.ca_version), PUBLIC_MODE)?;
        if trust.servers.is_empty() {
            return Ok(());
        }

        // Without that file, the servers that the cluster reports count as learned.
        let old_learned = if self.read(LEARNED).is_some() { self.addresses(LEARNED) } else { trust.servers.clone() };
        let is_first = |server: &String| Authority::parse(server) == Authority::parse(first);
        let (mut learned, configured): (Vec<_>, Vec<_>) =
            self.addresses(SERVERS).into_iter().partition(|server| contains(&old_learned, server));
        learned.retain(|server| is_first(server) && !contains(&trust.servers, server));
        learned.extend(trust.servers.iter().filter(|server| !contains(&configured, server)).cloned());
        self.write_addresses(LEARNED, &learned)?;

        let mut servers = [configured, learned].concat();
        servers.sort_by_key(|server| !is_first(server));
        self.write_addresses(SERVERS, &servers)
    }

    fn addresses(&self, name: &str) -> Vec<String> {
        self.read(name).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
    }

    fn addresses_except(&self, name: &str, excluded: &[String]) -> Vec<String> {
        self.addresses(name).into_iter().filter(|server| !contains(excluded, server)).collect()
    }

    fn write_addresses(&self, name: &str, addresses: &[String]) -> Result<(), CliError> {
        self.write(name, &(addresses.join("\n") + "\n"), PUBLIC_MODE)
    }

    fn remove(&self, names: &[&str]) -> Result<(), CliError> {
        let mut paths = names.iter().map(|name| self.0.join(name)).filter(|path| path.exists());
        paths.try_for_each(|path| fs::remove_file(&path).map_err(|error| file_error("delete", &path, &error)))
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

fn contains(servers: &[String], server: &str) -> bool {
    servers.iter().any(|known| Authority::parse(known) == Authority::parse(server))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trust(servers: &[&str]) -> ClusterTrust {
        let servers = servers.iter().map(|server| (*server).to_owned()).collect();
        ClusterTrust { ca: String::new(), ca_version: 1, servers, renew_token: false, check_after_ms: 0 }
    }

    #[test]
    fn update_with_outdated_members_keeps_responder_and_configured_servers() {
        let directory = tempfile::tempdir().unwrap();
        let credentials = CredentialsDir::new(directory.path());
        credentials.overwrite(&trust(&["new:1", "new:2"])).unwrap();
        let update = |members: &[&str], responder: &str| {
            credentials.update(&trust(members), responder).unwrap();
            credentials.servers().unwrap()
        };

        assert_eq!(update(&["old:1", "old:2"], "new:2"), ["new:2", "old:1", "old:2"]);
        assert_eq!(update(&["new:1", "new:2"], "new:2"), ["new:2", "new:1"]);
        assert_eq!(update(&["new:1", "new:2"], "tunnel:1"), ["new:1", "new:2"], "--server applies to one command");

        credentials.add_servers(&["balancer:1".to_owned(), "new:2".to_owned()]).unwrap();
        assert_eq!(update(&["new:2", "new:3"], "balancer:1"), ["balancer:1", "new:2", "new:3"]);
        assert_eq!(update(&["new:4"], "new:4"), ["new:4", "balancer:1", "new:2"]);
    }

    #[test]
    fn follow_accepts_only_its_own_id_or_addresses() {
        let directory = tempfile::tempdir().unwrap();
        let credentials = CredentialsDir::new(directory.path());
        credentials.overwrite(&trust(&["a:1"])).unwrap();
        let follow = |id: &str, server: &str, members: &[&str]| {
            let cluster = ReachedCluster {
                trust: trust(members),
                id: Some(id.to_owned()),
                configured: vec![server.to_owned()],
                responder: server.to_owned(),
            };
            credentials.follow(&cluster).unwrap();
            credentials.servers().unwrap()
        };

        assert_eq!(follow("copy", "spare:1", &["spare:1"]), ["a:1"], "before the ID is known");
        assert_eq!(follow("original", "tunnel:1", &["a:1", "b:1"]), ["a:1", "b:1"]);
        assert_eq!(follow("copy", "tunnel:1", &["a:1"]), ["a:1", "b:1"], "in a network with the same addresses");
        assert_eq!(follow("original", "moved:1", &["moved:1"]), ["moved:1"]);
        assert_eq!(follow("restored", "moved:1", &["moved:1", "c:1"]), ["moved:1", "c:1"]);
    }
}
