//! Frees the disk space of deleted jobs, by compacting their key ranges in the background. While the disk is low, a
//! backup, snapshot transfer or query that keeps those jobs pinned is ended.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout};

use crate::{
    fatal::FatalError,
    node_core::NodeCore,
    proposal::admission::DiskState,
    state::garbage::Garbage,
    storage::{StorageError, Store, WritePosition},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A compaction is due once one part in this many of the store is garbage.
const GARBAGE_SHARE_DIVISOR: u64 = 8;
/// The pause after a compaction, relative to its duration. Retention deletes jobs constantly, and must not keep a core
/// busy with rewriting files.
const PAUSE_FACTOR: u32 = 20;
const PIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long one check waits for a backup or a query that still sees the deleted rows.
const PIN_TIMEOUT: Duration = Duration::from_secs(5);

pub struct CompactionTask {
    core: Arc<NodeCore>,
    store: Weak<Store>,
    /// The stores that snapshots have replaced. Each stays on disk for as long as a reader pins it.
    replaced_stores: Vec<Weak<Store>>,
    garbage: Garbage,
    /// A position after the deletion of all the garbage.
    deleted_at: WritePosition,
    /// Whether an operator has requested a snapshot, which also frees whatever space it can.
    is_requested: bool,
}

impl CompactionTask {
    pub fn new(core: Arc<NodeCore>) -> Self {
        Self {
            core,
            store: Weak::new(),
            replaced_stores: Vec::new(),
            garbage: Garbage::default(),
            deleted_at: WritePosition::default(),
            is_requested: false,
        }
    }

    /// Runs until the node stops.
    pub async fn run(mut self) {
        let mut paused_until = Instant::now();
        loop {
            self.is_requested |= timeout(CHECK_INTERVAL, self.core.compaction.requested.notified()).await.is_ok();
            if Instant::now() < paused_until && !self.is_requested && !self.core.is_short_of_space() {
                continue;
            }
            match self.check().await {
                Ok(work) => paused_until = Instant::now() + work * PAUSE_FACTOR,
                Err(error) => return self.core.fatal_error.set(FatalError::from_storage_error(&error)),
            }
        }
    }

    /// Measures the newly deleted jobs, and compacts if that is due. Returns how long the work took.
    async fn check(&mut self) -> Result<Duration, StorageError> {
        let deleted = self.core.replica.take_deleted_jobs();
        let store = self.core.replica.store();
        let is_new_store = !self.store.ptr_eq(&Arc::downgrade(&store));
        if is_new_store {
            // An installed snapshot contains no deleted rows, and its writes are numbered from the start.
            self.replaced_stores.push(std::mem::replace(&mut self.store, Arc::downgrade(&store)));
            self.garbage = Garbage::default();
            self.deleted_at = WritePosition::default();
        }

        self.revoke_replaced_stores();

        if !deleted.is_empty() {
            // Deletions that were recorded just before a snapshot was installed have a position of the old store.
            self.deleted_at = deleted.written_at.min(store.write_position());
        } else if self.garbage.bytes() == 0 && !is_new_store {
            self.is_requested = false;
            return Ok(Duration::ZERO);
        }

        let is_pinned = !self.wait_for_pins(&store).await;
        let is_requested = !is_pinned && std::mem::take(&mut self.is_requested);
        let core = Arc::clone(&self.core);
        let deleted_at = self.deleted_at;
        let mut garbage = std::mem::take(&mut self.garbage);
        let working = self.core.blocking.spawn_blocking(move || {
            let started_at = Instant::now();
            garbage.add(&deleted, &store);
            if is_new_store {
                garbage.add_earlier(&store)?;
            }
            garbage.refresh(&store);

            let is_large = garbage.bytes() >= store.stored_bytes() / GARBAGE_SHARE_DIVISOR;
            if !is_pinned && (is_large || is_requested || core.is_short_of_space()) {
                garbage.compact(&store, || core.free_bytes())?;
            } else if is_pinned && garbage.bytes() > 0 && core.is_short_of_space() {
                store.revoke_pins_before(deleted_at);
            }
            Ok::<_, StorageError>((garbage, started_at.elapsed()))
        });

        // The task fails to return a result only if the node is stopping.
        let (garbage, work) = working.await.unwrap_or_else(|_| Ok(Default::default()))?;
        self.garbage = garbage;
        Ok(work)
    }

    fn revoke_replaced_stores(&mut self) {
        self.replaced_stores.retain(|store| store.strong_count() > 0);
        if !self.replaced_stores.is_empty() && self.core.is_short_of_space() {
            for store in self.replaced_stores.drain(..).filter_map(|store| store.upgrade()) {
                store.revoke_pins_before(WritePosition::END);
            }
        }
    }

    /// Waits until no pinned view can see the deleted rows, which a flush or a compaction would have to keep. Returns
    /// false if that takes too long.
    async fn wait_for_pins(&self, store: &Store) -> bool {
        // The rows at the last hash mark stay pinned until the next mark, which never comes in an idle cluster. Releasing
        // them can skip this node in one comparison of rows, which matters less than a disk that fills up meanwhile.
        let next_mark_wait = self.core.options.raft.hash_interval + 2 * CHECK_INTERVAL;
        let next_mark = async {
            while !self.is_requested && store.has_pin_before(self.deleted_at) && !self.core.is_short_of_space() {
                sleep(PIN_POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            _ = timeout(next_mark_wait, next_mark) => {}
            // The next check handles the request.
            () = self.core.compaction.requested.notified() => self.core.compaction.requested.notify_one(),
        }

        if store.has_pin_before(self.deleted_at) {
            self.core.replica.set_rows_at_mark(None);
        }
        timeout(PIN_TIMEOUT, self.pins_released(store)).await.is_ok()
    }

    async fn pins_released(&self, store: &Store) {
        while store.has_pin_before(self.deleted_at) {
            sleep(PIN_POLL_INTERVAL).await;
        }
    }
}

impl NodeCore {
    fn is_short_of_space(&self) -> bool {
        self.free_space().state() != DiskState::Sufficient || self.compaction.shortage.borrow().is_some()
    }
}
