//! Successes, failed attempts, wait times and run times by queue and job name.
//!
//! The record is not replicated. Every node derives it from the log entries that it applies, using the entries'
//! timestamps, so the nodes agree and a failover loses nothing.
//!
//! ```text
//!   applied batches ─► inbox ─► record ─► intervals: charts and percentiles ─┬─► file
//!                                 │  ├──► recent: the health check ──────────┘
//!                               names └─► counters: Prometheus
//! ```
//!
//! The apply thread only appends to the inbox. Counting happens on a blocking thread a few times per second, and
//! before each read.

mod counters;
mod file;
mod histogram;
mod intervals;
mod names;
mod recent;
mod record;
mod restore;

use std::{path::Path, sync::Arc, time::Duration};

use raftq_common::sync::Mutex;
use raftq_raft::{AppliedBatch, Consistency, Node, StateView};
use raftq_types::ids::JobId;
use tokio::{
    sync::Notify,
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use self::{counters::AttemptCounters, file::ActivityFile, names::JobNames, record::StoredNames};

pub use self::{
    counters::{BOUNDS_MS, BucketCounters, SeriesCounters},
    file::FILE,
    histogram::Histogram,
    intervals::{ActivityRange, AttemptStats, Intervals, SeriesKey},
    recent::{AttemptSource, FailureRatio},
    record::ActivityRecord,
};
#[cfg(test)]
pub use self::{intervals::Sample, recent::EndedAttempt};

const COUNT_INTERVAL: Duration = Duration::from_millis(200);
/// If counting falls this many batches behind, they are dropped.
const INBOX_MAX: usize = 16_384;
/// The file is written at most this often, and less often if that would exceed the write rate.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
const SAVED_BYTES_PER_SECOND_MAX: u64 = 100_000;

pub struct ActivityRecorder {
    inbox: Mutex<Vec<InboxItem>>,
    arrival: Notify,
    /// An asynchronous lock, because counting can read rows while it holds the lock.
    record: tokio::sync::Mutex<ActivityRecord>,
}

enum InboxItem {
    Batch(Arc<AppliedBatch>),
    /// The preceding batches were replayed at startup.
    EndOfReplay,
    /// Entries were applied without being reported.
    Gap,
}

impl ActivityRecorder {
    pub fn open(data_dir: &Path) -> Self {
        let record = ActivityRecord { stored: ActivityFile::read(data_dir), ..ActivityRecord::default() };
        Self { inbox: Mutex::default(), arrival: Notify::new(), record: record.into() }
    }

    pub fn add_batch(&self, batch: &Arc<AppliedBatch>) {
        if batch.skipped {
            self.add_gap();
        } else if batch.entries.iter().any(|entry| !entry.activity.is_empty()) {
            self.push(InboxItem::Batch(Arc::clone(batch)));
        }
    }

    pub fn add_gap(&self) {
        self.push(InboxItem::Gap);
    }

    /// Call this after adding the batches that the node replayed at startup.
    pub fn end_replay(&self) {
        self.push(InboxItem::EndOfReplay);
        self.add_gap();
    }

    /// Reads the record, including the entries that were just applied. `read` must be quick.
    pub async fn read<T>(self: &Arc<Self>, node: &Node, read: impl FnOnce(&ActivityRecord) -> T) -> T {
        self.count_inbox(node).await;
        read(&*self.record.lock().await)
    }

    /// Counts and saves the activity until `stop` is canceled.
    pub async fn run(self: Arc<Self>, node: Node, stop: CancellationToken) {
        let mut save_at = Instant::now() + SAVE_INTERVAL;
        while !stop.is_cancelled() {
            let pause = async {
                sleep(COUNT_INTERVAL).await;
                _ = timeout(SAVE_INTERVAL, self.arrival.notified()).await;
            };
            stop.run_until_cancelled(pause).await;

            self.count_inbox(&node).await;
            if Instant::now() >= save_at {
                let bytes = self.save(&node).await as u64;
                save_at = Instant::now() + SAVE_INTERVAL.max(Duration::from_secs(bytes / SAVED_BYTES_PER_SECOND_MAX));
            }
        }
        self.save(&node).await;
    }

    fn push(&self, item: InboxItem) {
        let mut inbox = self.inbox.lock();
        if inbox.len() >= INBOX_MAX {
            *inbox = vec![InboxItem::Gap];
        }
        inbox.push(item);
        drop(inbox);
        self.arrival.notify_one();
    }

    async fn count_inbox(self: &Arc<Self>, node: &Node) {
        if self.inbox.lock().is_empty() {
            return;
        }
        // A local view fails only if the node is stopping.
        let Ok(view) = node.view(Consistency::Local, 0, Instant::now()).await else { return };
        let recorder = Arc::clone(self);
        let cluster = node.cluster().map(|id| id.0);
        let now = node.clock().wall_ms();
        // Every node counts the same entries, so a panic here must not stop the node.
        if let Err(error) = spawn_blocking(move || recorder.count_blocking(&view, cluster, now)).await {
            tracing::error!(%error, "cannot update the queue statistics");
        }
    }

    fn count_blocking(&self, view: &StateView, cluster: Option<u128>, now: u64) {
        let mut record = self.record.blocking_lock();
        let items = std::mem::take(&mut *self.inbox.lock());
        let (rows, last_job) =
            view.with_state(|reading| (Arc::clone(reading.rows()), reading.state().counters().last_job));

        if cluster.is_some() && record.stored.cluster != cluster {
            record.stored.cluster = cluster;
            record.stored.index = 0;
        }

        let mut stored_names = StoredNames::new(&*rows);
        let mut has_gap = false;
        for item in items {
            match item {
                InboxItem::Batch(batch) => {
                    batch.entries.iter().for_each(|entry| record.add(entry, &mut stored_names, now));
                }
                // The previous process has already reported those attempts to Prometheus.
                InboxItem::EndOfReplay => record.counters = AttemptCounters::default(),
                InboxItem::Gap => {
                    record.names = JobNames::default();
                    has_gap = true;
                }
            }
        }

        if has_gap {
            record.names = JobNames::starting_at(JobId(last_job.0.saturating_add(1)));
            record.complete_since = now;
            restore::restore_recent_attempts(view, &mut record.stored.recent);
        }
    }

    /// Writes the file if the record has changed, and returns the number of bytes written.
    async fn save(&self, node: &Node) -> usize {
        let file = {
            let mut record = self.record.lock().await;
            if !std::mem::take(&mut record.has_unsaved_changes) {
                return 0;
            }
            record.stored.clone()
        };

        let data_dir = node.data_dir().to_owned();
        match spawn_blocking(move || file.write(&data_dir)).await.unwrap_or_else(|error| Err(error.into())) {
            Ok(bytes) => bytes,
            Err(error) => {
                tracing::debug!(%error, "cannot write the queue statistics");
                self.record.lock().await.has_unsaved_changes = true;
                0
            }
        }
    }
}
