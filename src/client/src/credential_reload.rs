//! Reloads a client's token and CA files. A worker can run for months, during which tokens and CAs expire and their
//! files are replaced.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use raftq_common::{sync::Mutex, token::Secret};
use tokio::time::Instant;

use super::security::SecurityConfig;

/// How often the client checks the files for changes. Nodes check their certificates at the same interval.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// A file's inode, size and modification time.
type FileVersion = Option<(u64, u64, i64, i64)>;

#[derive(Debug)]
pub(super) struct CredentialFiles {
    token: Option<PathBuf>,
    ca: Option<PathBuf>,
    loaded: Mutex<LoadedVersions>,
}

#[derive(Debug)]
struct LoadedVersions {
    at: Instant,
    token: FileVersion,
    ca: FileVersion,
}

impl CredentialFiles {
    /// Records the current versions of the files, which the client's `SecurityConfig` must just have been loaded from.
    pub fn new(token: Option<&Path>, ca: Option<&Path>) -> Self {
        let loaded = LoadedVersions { at: Instant::now(), token: token.and_then(version), ca: ca.and_then(version) };
        Self { token: token.map(Path::to_owned), ca: ca.map(Path::to_owned), loaded: Mutex::new(loaded) }
    }

    /// Reloads changed files, at most once per [`RELOAD_INTERVAL`]. The files are small enough to read synchronously.
    pub fn reload_if_changed(&self, security: &SecurityConfig) {
        self.reload_after(RELOAD_INTERVAL, security);
    }

    /// Reloads changed files, regardless of when they were last checked.
    pub fn reload_now(&self, security: &SecurityConfig) {
        self.reload_after(Duration::ZERO, security);
    }

    fn reload_after(&self, interval: Duration, security: &SecurityConfig) {
        if self.token.is_none() && self.ca.is_none() {
            return;
        }

        let mut loaded = self.loaded.lock();
        if loaded.at.elapsed() < interval {
            return;
        }
        loaded.at = Instant::now();

        let token = self.token.as_deref().and_then(version);
        if token != loaded.token {
            loaded.token = token;
            self.read_token(security);
        }

        let ca = self.ca.as_deref().and_then(version);
        if let Some(path) = self.ca.as_deref().filter(|_| ca != loaded.ca) {
            loaded.ca = ca;
            security.reload_ca(path);
        }
    }

    /// Rereads the token file, and returns whether the token differs from the rejected one.
    pub fn is_token_replaced(&self, security: &SecurityConfig, refused: Option<&Secret>) -> bool {
        self.read_token(security);
        security.token().as_deref() != refused
    }

    /// Keeps the old token if the file has no valid token, because another process may be writing it.
    fn read_token(&self, security: &SecurityConfig) {
        let text = self.token.as_ref().and_then(|path| raftq_common::small_file::read_to_string(path).ok());
        if let Some(secret) = text.and_then(|text| Secret::parse(&text).ok()) {
            security.set_token(secret);
        }
    }
}

fn version(path: &Path) -> FileVersion {
    let file = fs::metadata(path).ok()?;
    Some((file.ino(), file.size(), file.mtime(), file.mtime_nsec()))
}
