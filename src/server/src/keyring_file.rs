//! Stores the [`Keyring`] of a node that issues its own certificates.
//!
//! ```text
//!   DATA_DIR/pki/   keyring.json                        the CA keys
//!                   peer.pem peer.key peer-ca.pem       issued at each start and each renewal
//!                   api.pem api.key api-ca.pem
//! ```

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use raftq_common::{
    small_file,
    tls::{Keyring, TlsError},
};

pub const DIRECTORY: &str = "pki";
const FILE: &str = "keyring.json";
/// Commands that run as other users need `api-ca.pem`. Each key file is private.
const DIRECTORY_MODE: u32 = 0o711;

pub fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join(DIRECTORY)
}

pub fn path(data_dir: &Path) -> PathBuf {
    directory(data_dir).join(FILE)
}

/// Deletes the keys of a node that was removed from its cluster.
pub(crate) fn delete(data_dir: &Path) {
    match fs::remove_file(path(data_dir)) {
        Ok(()) => tracing::info!("deleted this node's copy of the CA keys"),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::error!(%error, "cannot delete the CA keys; delete {}", path(data_dir).display()),
    }
}

/// Returns `None` if the node has no keyring.
pub fn read(data_dir: &Path) -> Result<Option<Keyring>, TlsError> {
    let path = path(data_dir);
    match small_file::read_to_string(&path) {
        Ok(text) => decode(&text).map(Some).ok_or_else(|| TlsError::malformed(&path, "no valid CA keys")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(TlsError::unreadable(&path, error)),
    }
}

pub fn write(data_dir: &Path, keyring: &Keyring) -> Result<(), TlsError> {
    let directory = directory(data_dir);
    let written = fs::create_dir_all(&directory)
        .and_then(|()| fs::set_permissions(&directory, Permissions::from_mode(DIRECTORY_MODE)))
        .and_then(|()| fs::File::open(data_dir)?.sync_all())
        .and_then(|()| small_file::replace(&directory.join(FILE), encode(keyring), small_file::PRIVATE_MODE));
    written.map_err(|error| TlsError::unwritable(&directory.join(FILE), error))
}

pub fn encode(keyring: &Keyring) -> String {
    serde_json::to_string(keyring).expect("a keyring consists of strings and numbers")
}

/// Discards the parser's message, which could quote a key.
pub fn decode(text: &str) -> Option<Keyring> {
    serde_json::from_str(text).ok()
}
