//! The layout of the data directory, and the checks that its stores belong together.

use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{
    error::StorageError,
    file_id::verify_exists,
    identity::{DiskIdentity, META},
    journal::Journal,
    permissions::{make_entry_private, make_private},
    store::{ColumnFamilySpec, Store, manifest},
};

const CREATING: &str = "CREATING";
const CURRENT: &str = "CURRENT";

/// Paths inside a node's data directory.
#[derive(Clone, Debug)]
pub struct DataDir(PathBuf);

/// The number of a state store. Each snapshot is loaded into a store with a higher number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoreGeneration(pub u64);

/// Reads the number of the last log record that a state store includes.
pub type AppliedIndexReader = fn(&Store) -> Result<Option<u64>, StorageError>;

/// Both stores, opened, and checked to belong together.
pub struct Stores {
    pub log: Arc<Journal>,
    pub state: Arc<Store>,
    pub generation: StoreGeneration,
    pub identity: DiskIdentity,
}

impl DataDir {
    pub fn new(path: &Path) -> Self {
        Self(path.to_path_buf())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn log(&self) -> PathBuf {
        self.0.join("log")
    }

    pub fn state(&self, name: StoreGeneration) -> PathBuf {
        self.states_dir().join(format!("{:08}", name.0))
    }

    pub fn snapshots(&self) -> PathBuf {
        self.0.join("snapshot")
    }

    /// Opens both stores of `node`, creating them on the first start.
    ///
    /// # Errors
    /// A store is missing or cannot be read, or the stores do not belong together or to this node. Nothing was changed.
    pub fn open(
        &self,
        node: u64,
        families: &'static [ColumnFamilySpec],
        read_applied_index: AppliedIndexReader,
    ) -> Result<Stores, StorageError> {
        self.create_dir(&self.0)?;
        self.make_private();
        self.prepare_creation()?;
        let current = self.current_state()?;

        // The caller keeps other nodes out of the directory, so this log has no other writer.
        let log = Journal::open(&self.log())?;
        let identity = self.resolve_identity(&log, current, node, read_applied_index)?;

        self.create_dir(&self.states_dir())?;
        let generation = current.unwrap_or(StoreGeneration(1));
        let state = Store::open(&self.state(generation), families)?;
        if DiskIdentity::read_from_state(&state)?.as_ref() != Some(&identity)
            || DiskIdentity::read_from_log(&log)?.as_ref() != Some(&identity)
        {
            self.write_identity(&log, &state, &identity)?;
        }

        self.create_dir(&self.snapshots())?;
        self.finish_creation(generation)?;
        self.remove_superseded(generation);
        Ok(Stores { log: Arc::new(log), state: Arc::new(state), generation, identity })
    }

    /// Checks that a restart would find both open stores.
    ///
    /// # Errors
    /// A part of the data directory was deleted, moved or replaced.
    pub fn verify_files(&self, log: &Journal, state: &Store) -> Result<(), StorageError> {
        verify_exists(&self.0)?;
        verify_exists(&self.states_dir().join(CURRENT))?;
        log.verify_files()?;
        state.verify_files()
    }

    /// Writes a changed identity into both stores. The log store comes first, because votes depend on it.
    pub fn write_identity(&self, log: &Journal, state: &Store, identity: &DiskIdentity) -> Result<(), StorageError> {
        identity.write_to_log(log)?;
        identity.write_to_state(state)
    }

    /// Creates an empty state store next to the active store, for loading a snapshot.
    pub fn create_state(
        &self,
        name: StoreGeneration,
        identity: &DiskIdentity,
        families: &'static [ColumnFamilySpec],
    ) -> Result<Store, StorageError> {
        let path = self.state(name);
        if path.exists() {
            // An installation that did not finish left this store. It was never in use.
            fs::remove_dir_all(&path).map_err(|e| StorageError::from_io(&path, &e))?;
        }
        let created = Store::open(&path, families).and_then(|store| identity.write_to_state(&store).map(|()| store));
        // If this removal fails too, the next start repeats it.
        created.inspect_err(|_| drop(fs::remove_dir_all(&path)))
    }

    /// Atomically and durably makes `name` the active state store. After a crash, either the old or the new store is
    /// active.
    pub fn activate_state(&self, name: StoreGeneration) -> Result<(), StorageError> {
        #[cfg(test)]
        super::fault::count_write();
        let pointer = self.states_dir().join(CURRENT);
        let io = |error: std::io::Error| StorageError::from_io(&pointer, &error);
        let incoming = self.states_dir().join("CURRENT.new");
        let mut file = File::create(&incoming).map_err(io)?;
        writeln!(file, "{:08}", name.0).map_err(io)?;
        file.sync_all().map_err(io)?;
        fs::rename(&incoming, &pointer).map_err(io)?;
        sync_dir(&self.states_dir()).map_err(io)
    }

    fn states_dir(&self) -> PathBuf {
        self.0.join("state")
    }

    /// Fails if only one of the two stores exists. If neither exists, writes a marker, so that an interrupted first
    /// start is not mistaken for the loss of a store.
    fn prepare_creation(&self) -> Result<(), StorageError> {
        let marker = self.0.join(CREATING);
        let log = self.log().exists();
        let state = self.states_dir().join(CURRENT).exists();
        if log && state || marker.exists() {
            return Ok(());
        }
        if log || self.states_dir().exists() {
            let missing = if log { "the state store (state/)" } else { "the log store (log/)" };
            return Err(StorageError::StoreMissing { path: self.0.clone(), missing });
        }
        File::create(&marker).and_then(|file| file.sync_all()).map_err(|e| StorageError::from_io(&marker, &e))?;
        sync_dir(&self.0).map_err(|e| StorageError::from_io(&self.0, &e))
    }

    fn finish_creation(&self, state: StoreGeneration) -> Result<(), StorageError> {
        let marker = self.0.join(CREATING);
        if !marker.exists() {
            return Ok(());
        }
        self.activate_state(state)?;
        fs::remove_file(&marker).map_err(|e| StorageError::from_io(&marker, &e))?;
        sync_dir(&self.0).map_err(|e| StorageError::from_io(&self.0, &e))
    }

    /// Determines the identity of the stores and checks that they belong together. The state store is opened read-only,
    /// because a normal open makes RocksDB delete every file that the MANIFEST does not list.
    fn resolve_identity(
        &self,
        log: &Journal,
        state: Option<StoreGeneration>,
        node: u64,
        read_applied_index: AppliedIndexReader,
    ) -> Result<DiskIdentity, StorageError> {
        let of_log = DiskIdentity::read_from_log(log)?;
        let Some(name) = state else { return self.check_identities(of_log, None, node) };
        let state = Store::open_read_only(&self.state(name), &[META])?;
        let of_state = DiskIdentity::read_from_state(&state)?
            .ok_or_else(|| truncated_manifest_error(&state, "it has no node identity"))?;
        let identity = self.check_identities(of_log, Some(of_state), node)?;
        check_state_reaches_log(log, &state, read_applied_index)?;
        Ok(identity)
    }

    fn check_identities(
        &self,
        of_log: Option<DiskIdentity>,
        of_state: Option<DiskIdentity>,
        node: u64,
    ) -> Result<DiskIdentity, StorageError> {
        let path = self.0.clone();
        let mut identity = match (of_log, of_state) {
            // A restore or a recovery installed a snapshot with a new cluster ID, and the node stopped before it wrote
            // that ID to the log store.
            (Some(log), Some(state)) if log.disk == state.disk && log.cluster.is_none() => state,
            (Some(log), Some(state)) if log.disk == state.disk && state.cluster.is_some() => {
                DiskIdentity { cluster: state.cluster, ..log }
            }
            (Some(log), Some(state)) if log.disk == state.disk => log,
            // The previous start was interrupted while it assigned a new disk ID.
            (Some(log), Some(state)) if log.is_unused() && state.is_unused() => log,
            (Some(_), Some(_)) => {
                let reason = "they carry different disk ids".to_owned();
                return Err(StorageError::Mismatched { path, reason });
            }
            (log_identity, state_identity) => {
                if !self.0.join(CREATING).exists() {
                    return Err(StorageError::StoreMissing { path, missing: "the log store's identity" });
                }
                log_identity.or(state_identity).unwrap_or_else(|| DiskIdentity::fresh(node))
            }
        };

        // A directory that never belonged to a cluster has no Raft commitments, so its IDs can be replaced. This lets a
        // wiped node restart under a new node ID, and keeps nodes cloned from one machine image from sharing a disk ID.
        if identity.is_unused() {
            identity = DiskIdentity::fresh(node);
        }
        identity.check_node(&self.0, node)?;
        Ok(identity)
    }

    fn current_state(&self) -> Result<Option<StoreGeneration>, StorageError> {
        let pointer = self.states_dir().join(CURRENT);
        let text = match fs::read_to_string(&pointer) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StorageError::from_io(&pointer, &error)),
        };

        let generation = text.trim().parse().map(StoreGeneration).map_err(|_| StorageError::Corrupt {
            path: pointer,
            reason: format!("it refers to the state store {:?}", text.trim()),
        })?;
        if !self.state(generation).exists() {
            return Err(StorageError::StoreMissing {
                path: self.0.clone(),
                missing: "the state store that state/CURRENT refers to",
            });
        }
        Ok(Some(generation))
    }

    /// Removes state stores that a later snapshot replaced or that were never completed.
    fn remove_superseded(&self, current: StoreGeneration) {
        let Ok(entries) = fs::read_dir(self.states_dir()) else { return };
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().parse().map(StoreGeneration);
            if name.is_ok_and(|name| name != current)
                && let Err(error) = fs::remove_dir_all(entry.path())
            {
                tracing::warn!(path = %entry.path().display(), %error, "cannot delete a superseded state store");
            }
        }
    }

    /// Removes permissions for other users that an older version or a copy left behind. A failure is not fatal, because
    /// some file systems do not allow the change.
    fn make_private(&self) {
        let stores = [self.log(), self.states_dir(), self.snapshots()];
        let outcome = make_entry_private(&self.0)
            .and_then(|()| stores.iter().filter(|path| path.exists()).try_for_each(|path| make_private(path)));
        if let Err(error) = outcome {
            tracing::warn!(path = %self.0.display(), %error, "other users of this machine may be able to read the data");
        }
    }

    fn create_dir(&self, path: &Path) -> Result<(), StorageError> {
        fs::create_dir_all(path).map_err(|e| StorageError::from_io(path, &e))
    }
}

impl StoreGeneration {
    /// A temporary store. No installed snapshot has this number.
    pub const SCRATCH: Self = Self(0);
}

/// Rejects a state that is older than the start of the log, because the entries in between are gone.
fn check_state_reaches_log(
    log: &Journal,
    state: &Store,
    read_applied_index: AppliedIndexReader,
) -> Result<(), StorageError> {
    let next = read_applied_index(state)?.map_or(0, |last| last + 1);
    let first = log.first();
    if next >= first {
        return Ok(());
    }
    Err(truncated_manifest_error(state, &format!("the state needs entry {next}, but the log begins at {first}")))
}

/// RocksDB accepts a truncated MANIFEST as complete, and then sees only the older files.
fn truncated_manifest_error(state: &Store, shown_by: &str) -> StorageError {
    StorageError::corrupt(&manifest(state.path()), &format!("it is truncated or an old copy: {shown_by}"))
}

fn sync_dir(path: &Path) -> std::io::Result<()> {
    File::open(path)?.sync_all()
}
