//! Tracks the views that keep deleted rows on disk, and revokes them when the disk needs that space.
//!
//! A revoked view still works. Its reader must notice the revocation and drop it, so work that must not fail, such as
//! building a command, simply ignores it.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use tokio::sync::Notify;

use super::store::Store;

/// A position in the sequence of a store's writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WritePosition(u64);

/// The reason why a reader gave up its view.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the node's disk is low on space, and this read kept deleted jobs on it")]
pub struct PinRevoked;

/// The position before which the views of a store are revoked.
#[derive(Default)]
pub(super) struct Revocations {
    before: AtomicU64,
    changed: Notify,
}

impl WritePosition {
    /// Follows every write.
    pub const END: Self = Self(u64::MAX);
}

impl Store {
    pub fn write_position(&self) -> WritePosition {
        WritePosition(self.db().latest_sequence_number())
    }

    /// Whether a pinned view predates `position`. Such a view keeps the rows that were deleted in between.
    pub fn has_pin_before(&self, position: WritePosition) -> bool {
        let oldest = self.db().property_int_value("rocksdb.oldest-snapshot-sequence").ok().flatten();
        // RocksDB reports 0 if there is no pinned view.
        oldest.is_some_and(|oldest| oldest != 0 && oldest < position.0)
    }

    pub fn revoke_pins_before(&self, position: WritePosition) {
        self.revocations.before.fetch_max(position.0, Ordering::SeqCst);
        self.revocations.changed.notify_waiters();
    }

    pub(super) fn is_pin_revoked(&self, pinned_at: WritePosition) -> bool {
        pinned_at.0 < self.revocations.before.load(Ordering::SeqCst)
    }

    pub(super) async fn pin_revoked(self: Arc<Self>, pinned_at: WritePosition) -> PinRevoked {
        loop {
            // Created before the check, so that no revocation is missed.
            let changed = self.revocations.changed.notified();
            if self.is_pin_revoked(pinned_at) {
                return PinRevoked;
            }
            changed.await;
        }
    }
}
