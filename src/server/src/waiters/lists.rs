//! Requests that wait until a list has a match.
//!
//! Each request watches one property that all of its matches have, so unrelated jobs do not wake it. An effect names a
//! job's queue and status. The other properties are in rows, which one task reads for all requests.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use raftq_common::sync::Mutex;
use raftq_core::rows::{
    RowReader, TypedRows,
    batches::{GroupChange, read_memberships},
    keys,
};
use raftq_raft::{AppliedBatch, Consistency, Node};
use raftq_types::{applied::Effect, ids::JobId, job::Status};
use tokio::{sync::Notify, time::Instant};

use super::{KeyedWaiter, KeyedWaiters};

/// The pause between two reads, during which the changes to one job merge.
const READ_INTERVAL: Duration = Duration::from_millis(20);
/// If more jobs await their read, waking all requests is cheaper.
const UNREAD_JOBS_MAX: usize = 10_000;

/// A property of a job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListKey {
    Queue(Arc<str>),
    Status(Status),
    Name(Arc<str>),
    Group(Arc<str>),
    UniqueKey(Arc<str>),
    Tenant(Arc<str>),
}

#[derive(Default)]
pub struct ListWaiters {
    by_effect: KeyedWaiters<ListKey>,
    by_rows: KeyedWaiters<ListKey>,
    /// The jobs that have changed since the last read. Held briefly, and never across an await.
    unread: Mutex<BTreeSet<JobId>>,
    has_unread: Notify,
}

impl ListWaiters {
    /// Registers a request that a change to a job with one of these properties wakes.
    pub fn register(&self, keys: Vec<ListKey>) -> KeyedWaiter<'_, ListKey> {
        let needs_rows = keys.iter().any(|key| !matches!(key, ListKey::Queue(_) | ListKey::Status(_)));
        if needs_rows { self.by_rows.register_all(keys) } else { self.by_effect.register_all(keys) }
    }

    pub fn count(&self) -> usize {
        self.by_effect.count() + self.by_rows.count()
    }

    pub(super) fn wake_all(&self) {
        self.by_effect.wake_all();
        self.by_rows.wake_all();
    }

    pub(super) fn wake_affected(&self, batch: &AppliedBatch) {
        if self.count() == 0 {
            return;
        }

        let mut jobs = Vec::new();
        let mut keys = BTreeSet::new();
        for effect in batch.entries.iter().flat_map(|entry| &entry.effects) {
            if let Effect::Changed { job, queue, status, .. } = effect {
                jobs.push(*job);
                keys.extend([ListKey::Queue(Arc::clone(queue)), ListKey::Status(*status)]);
            }
        }
        keys.iter().for_each(|key| self.by_effect.wake(key));

        // A job can join a batch without changing.
        for change in &batch.group_changes {
            if let GroupChange::Batches(group) = change {
                self.by_rows.wake(&ListKey::Group(Arc::clone(group)));
            }
        }
        if !jobs.is_empty() && self.by_rows.count() > 0 {
            self.add_unread(jobs);
        }
    }

    fn add_unread(&self, jobs: Vec<JobId>) {
        let mut unread = self.unread.lock();
        unread.extend(jobs);
        if unread.len() > UNREAD_JOBS_MAX {
            unread.clear();
            self.by_rows.wake_all();
        }
        self.has_unread.notify_one();
    }

    /// Reads the changed jobs and wakes the requests for their properties. Never returns.
    pub(super) async fn read_changed_jobs(&self, node: &Node) {
        loop {
            self.has_unread.notified().await;
            let jobs = std::mem::take(&mut *self.unread.lock());
            match read_keys(node, jobs).await {
                Some(keys) => keys.iter().for_each(|key| self.by_rows.wake(key)),
                None => self.by_rows.wake_all(),
            }
            tokio::time::sleep(READ_INTERVAL).await;
        }
    }
}

/// Returns `None` if the node is stopping.
async fn read_keys(node: &Node, jobs: BTreeSet<JobId>) -> Option<BTreeSet<ListKey>> {
    let view = node.view(Consistency::Local, 0, Instant::now()).await.ok()?;
    let read = move || {
        let rows = view.with_state(|reading| Arc::clone(reading.rows()));
        jobs.into_iter().flat_map(|id| keys_of(&*rows, id)).collect()
    };
    tokio::task::spawn_blocking(read).await.ok()
}

fn keys_of(rows: &dyn RowReader, id: JobId) -> Vec<ListKey> {
    let Some(spec) = rows.read(keys::Spec(id)).map(|stored| stored.spec) else { return Vec::new() };
    let batches = read_memberships(rows, id).into_iter().filter_map(|place| rows.read(keys::Batch(place.batch)));
    let groups = spec.groups.iter().cloned().chain(batches.map(|batch| Arc::clone(&batch.group)));

    let mut keys: Vec<ListKey> = groups.map(ListKey::Group).collect();
    keys.extend(spec.name.as_deref().map(|name| ListKey::Name(name.into())));
    keys.extend(spec.unique.as_deref().map(|key| ListKey::UniqueKey(key.into())));
    keys.extend(spec.tenant.as_deref().map(|tenant| ListKey::Tenant(tenant.into())));
    keys
}
