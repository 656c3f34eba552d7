//! The identity of a disk. Both stores of a node carry the same record.

use std::{fmt, path::Path};

use raftq_types::codec::{self, Format};
use serde::{Deserialize, Serialize};

use super::{
    error::StorageError,
    journal::{Frame, Journal, MetadataKey},
    store::{Batch, ColumnFamilySpec, Store},
};

/// The layout of keys and records in both stores.
pub const FORMAT_VERSION: u32 = 1;
/// The family that holds the identity in the state store. The log store keeps the identity in a note.
pub(super) const META: ColumnFamilySpec = ColumnFamilySpec::new("meta");
const KEY: &[u8] = b"identity";
const METADATA_KEY: MetadataKey = MetadataKey(0);

/// A random ID that is regenerated at every start until the disk belongs to a cluster. Raft's votes and acknowledgments
/// are tied to a disk. An empty disk has none of them, so it must not vote under an old node ID.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DiskId(pub u128);

/// A random ID that is generated when a cluster is formed.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(pub u128);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskIdentity {
    pub format: u32,
    pub node: u64,
    pub disk: DiskId,
    /// `None` until the node is invited to a cluster.
    pub cluster: Option<ClusterId>,
    /// The cluster removed this node, and its id is never used again.
    pub removed: bool,
}

impl DiskIdentity {
    pub(super) fn fresh(node: u64) -> Self {
        Self { format: FORMAT_VERSION, node, disk: DiskId(rand::random()), cluster: None, removed: false }
    }

    /// Whether the disk has never belonged to a cluster.
    pub(super) fn is_unused(&self) -> bool {
        self.cluster.is_none() && !self.removed
    }

    pub(super) fn read_from_log(log: &Journal) -> Result<Option<Self>, StorageError> {
        log.metadata(METADATA_KEY).map(|bytes| Self::decode(log.path(), &bytes)).transpose()
    }

    pub(super) fn read_from_state(state: &Store) -> Result<Option<Self>, StorageError> {
        state.get(META, KEY)?.map(|bytes| Self::decode(state.path(), &bytes)).transpose()
    }

    fn decode(path: &Path, bytes: &[u8]) -> Result<Self, StorageError> {
        let identity: Self =
            codec::decode(Format::META, bytes).map_err(|error| StorageError::undecodable(path, &error))?;
        if identity.format > FORMAT_VERSION {
            let what =
                format!("the store has format {}; this version supports up to {FORMAT_VERSION}", identity.format);
            return Err(StorageError::NewerFormat { path: path.to_path_buf(), what });
        }
        Ok(identity)
    }

    pub(super) fn write_to_log(&self, log: &Journal) -> Result<(), StorageError> {
        let mut frame = Frame::default();
        frame.set_metadata(METADATA_KEY, &codec::encode(Format::META, self));
        log.write(frame)
    }

    pub(super) fn write_to_state(&self, state: &Store) -> Result<(), StorageError> {
        let mut batch = Batch::new();
        batch.put(META, KEY, codec::encode(Format::META, self));
        state.write(batch)?;
        state.flush()
    }

    pub(super) fn check_node(&self, path: &Path, wanted: u64) -> Result<(), StorageError> {
        if self.node == wanted {
            return Ok(());
        }
        Err(StorageError::NodeIdMismatch { path: path.to_path_buf(), found: self.node, wanted })
    }
}

impl fmt::Display for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DiskId({self})")
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterId({self})")
    }
}

impl std::str::FromStr for ClusterId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(Self)
    }
}
