//! On-disk storage: a custom journal and a RocksDB store. No other module uses RocksDB, and this module is independent
//! of Raft and the queue.
//!
//! A node keeps two stores, because they have opposite needs:
//!
//! | Store | Contents | Durability | On corruption |
//! |---|---|---|---|
//! | log ([`Journal`]) | Raft entries, vote, commit index | synced before acknowledgment | fails to open, except for a torn tail |
//! | state ([`Store`], RocksDB) | applied rows | flushed atomically before the log is purged | fails to open |
//!
//! ```text
//! DATA_DIR/
//!   CREATING            exists only while the first start makes the stores
//!   log/00000001.log    files of the log, which are reused
//!   state/CURRENT       the name of the state store in use; replaced atomically when a snapshot is installed
//!   state/00000001/     the state store
//!   snapshot/           the temporary files of a restore or a recovery
//!   superseded          exists if a recovery or a restore has replaced the cluster
//!   restored-from       the cluster whose backup was restored on this node
//!   output/             what commands have written ([`raftq_output`])
//! ```
//!
//! Nothing is ever deleted because it could not be opened. Unreadable data stops the node, and an operator decides.
//! Both stores carry the node's [`DiskIdentity`], so an empty or swapped disk is noticed.

mod bulk_load;
mod compaction;
mod data_dir;
mod error;
#[cfg(test)]
mod fault;
mod file_id;
mod identity;
mod journal;
pub mod key;
mod options;
mod permissions;
mod pins;
mod reserve;
mod snapshot;
mod store;

pub use bulk_load::BulkLoader;
pub use compaction::KeyRange;
pub use data_dir::{AppliedIndexReader, DataDir, StoreGeneration, Stores};
pub use error::StorageError;
#[cfg(test)]
pub use fault::{BROKEN, DiskFault, abort_at_write, delayed_writes, lose_unflushed_on_close, set_disk_fault};
pub use identity::{ClusterId, DiskId, DiskIdentity};
#[cfg(test)]
pub use journal::damage;
pub use journal::{Frame, Journal, MetadataKey};
pub use pins::{PinRevoked, WritePosition};
pub use reserve::{DiskReserve, SMALLEST_DISK_BYTES};
pub use snapshot::StoreSnapshot;
pub use store::{Batch, ColumnFamilySpec, Store, StoreUsage};
