//! The worker registry, indexed by offered resources and by expiry time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    command::{Free, NO_QUEUE},
    feature_level::FeatureLevel,
    ids::ClusterMs,
    job::{JobShape, KIND_SLEEP, is_command},
};

use crate::rows::{Row, RowChanges, RowKey, RowReader, StartFailureStreak, WorkerDetails, WorkerRecord, load};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkerRegistry {
    known: BTreeMap<Arc<str>, WorkerRecord>,
    by_expiry: BTreeSet<(ClusterMs, Arc<str>)>,
    /// The expiry times of the cooldowns of unhealthy workers.
    rests: BTreeSet<(ClusterMs, Arc<str>)>,
    /// The number of workers per distinct offer. Most workers have the same resources.
    offers: BTreeMap<WorkerOffer, u32>,
    /// The user whose token registered each worker.
    owners: BTreeMap<Arc<str>, Box<str>>,
}

/// A worker's reported resources, and whether the worker is a pool. A pool claims only jobs from its queues.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorkerOffer {
    pub is_pool: bool,
    pub resources: Option<Free>,
    /// See [`WorkerDetails::queues`].
    pub queues: Vec<Arc<str>>,
}

impl WorkerOffer {
    pub fn from_worker(worker: &WorkerRecord) -> Self {
        Self { is_pool: worker.is_pool(), resources: worker.resources, queues: worker.more.queues.clone() }
    }

    /// Returns whether the worker's declared queues let it claim jobs of this kind and shape. A worker that lists
    /// queues runs commands. As of feature level 8, a worker that declines all commands can claim any other job.
    pub fn accepts(&self, level: FeatureLevel, kind: &str, shape: &JobShape) -> bool {
        match &self.queues[..] {
            [] => true,
            queues if is_command(kind) || kind == KIND_SLEEP => queues.contains(&shape.queue),
            [only] => **only == *NO_QUEUE && level >= FeatureLevel(8),
            _ => false,
        }
    }
}

impl WorkerRegistry {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut workers = WorkerRegistry::default();
        load!(
            rows,
            RowKey::Worker("".into()),
            RowKey::Worker(id), Row::Worker(worker) => workers.put(id, *worker, None),
            RowKey::Worker(id), Row::WorkerOf(worker, user) => workers.put(id, *worker, Some(user)),
            RowKey::Worker(id), Row::WorkerAndMore(worker, user, more) => workers.put(id, WorkerRecord { more, ..*worker }, user),
        );
        workers
    }

    pub fn put(&mut self, id: Arc<str>, worker: WorkerRecord, owner: Option<Box<str>>) {
        self.remove(&id);
        if let Some(owner) = owner {
            self.owners.insert(id.clone(), owner);
        }
        if !worker.is_pool() {
            self.by_expiry.insert((worker.expires, id.clone()));
        }
        self.rests.extend(worker.cooldown_until().map(|until| (until, id.clone())));
        *self.offers.entry(WorkerOffer::from_worker(&worker)).or_default() += 1;
        self.known.insert(id, worker);
    }

    pub fn remove(&mut self, id: &Arc<str>) {
        let Some(worker) = self.known.remove(id) else { return };
        self.by_expiry.remove(&(worker.expires, id.clone()));
        self.owners.remove(id);
        if let Some(until) = worker.cooldown_until() {
            self.rests.remove(&(until, id.clone()));
        }
        let offer = WorkerOffer::from_worker(&worker);
        let offering = self.offers.get_mut(&offer).expect("every known worker is counted");
        *offering -= 1;
        if *offering == 0 {
            self.offers.remove(&offer);
        }
    }

    pub fn all(&self) -> &BTreeMap<Arc<str>, WorkerRecord> {
        &self.known
    }

    /// The distinct offers of all workers.
    pub fn offers(&self) -> impl Iterator<Item = &WorkerOffer> {
        self.offers.keys()
    }

    /// The user whose token has registered this worker.
    pub fn owner(&self, worker: &str) -> Option<&str> {
        self.owners.get(worker).map(|owner| &**owner)
    }

    /// Returns the first worker whose heartbeat is overdue.
    pub fn next_expired(&self, now: ClusterMs) -> Option<&Arc<str>> {
        self.by_expiry.first().filter(|(at, _)| *at <= now).map(|(_, id)| id)
    }

    pub fn next_deadline(&self) -> Option<ClusterMs> {
        [self.by_expiry.first(), self.rests.first()].into_iter().flatten().map(|(at, _)| *at).min()
    }

    pub fn failure_streak(&self, worker: &str) -> Option<&StartFailureStreak> {
        self.known.get(worker)?.more.trouble.as_deref()
    }

    /// Returns up to `max` workers whose cooldown has expired.
    pub fn expired_cooldowns(&self, now: ClusterMs, max: usize) -> Vec<Arc<str>> {
        let over = self.rests.iter().take_while(|(until, _)| *until <= now);
        over.map(|(_, id)| id.clone()).take(max).collect()
    }

    /// Edits and stores a worker's details. Does nothing if the worker is not registered.
    pub fn update_details(&mut self, worker: &str, changes: &mut RowChanges, edit: impl FnOnce(&mut WorkerDetails)) {
        let Some((id, known)) = self.known.get_key_value(worker) else { return };
        let (id, mut known, owner) = (id.clone(), known.clone(), self.owners.get(worker).cloned());
        edit(&mut known.more);
        changes.put(RowKey::Worker(id.clone()), worker_row(&known, owner.clone()));
        self.put(id, known, owner);
    }
}

pub fn worker_row(worker: &WorkerRecord, owner: Option<Box<str>>) -> Row {
    let mut worker = Box::new(worker.clone());
    let more = std::mem::take(&mut worker.more);
    match owner {
        _ if more != WorkerDetails::default() => Row::WorkerAndMore(worker, owner, more),
        None => Row::Worker(worker),
        Some(owner) => Row::WorkerOf(worker, owner),
    }
}
