//! How much disk space a snapshot of this node's state needs on its receiver.
//!
//! The size of the store is known at all times, but includes deleted rows. It would keep a member waiting after an
//! operator has deleted enough jobs. The rows are therefore read and measured, but only if that upper bound is too high.

use std::{io, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::SnapshotManager;

const MARGIN_BYTES_MIN: u64 = 8 << 20;
const MARGIN_BYTES_MAX: u64 = 128 << 20;
const REUSE_MIN: Duration = Duration::from_secs(2);
const REUSE_MAX: Duration = Duration::from_secs(3600);

/// How long a measurement is reused, as a multiple of the time that it took.
#[derive(Clone, Copy)]
pub enum Urgency {
    Warning = 20,
    /// A member is waiting, so a deletion of jobs should take effect soon.
    Blocked = 3,
}

#[derive(Clone, Copy)]
pub struct Measurement {
    bytes: u64,
    /// The size of the store at the time.
    stored_bytes: u64,
    at: Instant,
    duration: Duration,
}

/// The space that a receiver needs in addition to a snapshot of `bytes`, for the store's metadata and for its log.
pub fn margin(bytes: u64) -> u64 {
    (bytes / 8).clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX)
}

impl SnapshotManager {
    /// Returns the space that a receiver needs for a snapshot, if that is more than `available`.
    ///
    /// # Errors
    /// The rows are unreadable, or the node is stopping.
    pub async fn space_needed_beyond(self: &Arc<Self>, available: u64, urgency: Urgency) -> io::Result<Option<u64>> {
        let excessive = |bytes: u64| Some(bytes + margin(bytes)).filter(|needed| *needed > available);
        let stored_bytes = self.replica.store().stored_bytes();
        if excessive(stored_bytes).is_none() {
            return Ok(None);
        }
        Ok(excessive(self.measured_bytes(stored_bytes, urgency).await?))
    }

    async fn measured_bytes(self: &Arc<Self>, stored_bytes: u64, urgency: Urgency) -> io::Result<u64> {
        let mut last = self.measurement.lock().await;
        // A store that has grown by more than the margin allows is measured again at once.
        let is_current = |last: &Measurement| {
            let lifetime = (last.duration * urgency as u32).clamp(REUSE_MIN, REUSE_MAX);
            last.at.elapsed() < lifetime && stored_bytes < last.stored_bytes + margin(last.bytes) / 2
        };
        if let Some(last) = last.filter(is_current) {
            return Ok(last.bytes);
        }
        let started_at = Instant::now();
        let bytes = loop {
            let rows = self.pin_rows();
            let measured = rows.encoded_size().await;
            if measured.is_ok() || !rows.is_revoked() {
                break measured?;
            }
        };
        *last = Some(Measurement { bytes, stored_bytes, at: Instant::now(), duration: started_at.elapsed() });
        Ok(bytes)
    }

    /// Pins the rows without the state lock, for which the consensus thread must not wait.
    fn pin_rows(self: &Arc<Self>) -> super::PinnedSnapshot {
        let rows = Arc::new(self.replica.store().pin());
        super::PinnedSnapshot { snapshots: Arc::clone(self), rows, _backup_slot: None }
    }
}
