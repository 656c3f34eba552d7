//! The worker registry, indexed by offered resources and by expiry time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::ids::ClusterMs;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::rows::{
    RegisteredWorker, RowChanges, RowReader, StartFailureStreak, TypedRows, WorkerDetails, WorkerOffer, WorkerRecord,
    keys,
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkerRegistry {
    by_name: BTreeMap<Arc<str>, WorkerRecord>,
    by_expiry: BTreeSet<(ClusterMs, Arc<str>)>,
    /// The expiry times of the cooldowns of unhealthy workers.
    cooldowns: BTreeSet<(ClusterMs, Arc<str>)>,
    /// The workers with each distinct offer. Most workers have the same resources.
    offers: BTreeMap<WorkerOffer, OfferingWorkers>,
    /// The user whose token registered each worker.
    owners: BTreeMap<Arc<str>, Box<str>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct OfferingWorkers {
    names: BTreeSet<Arc<str>>,
    /// The XOR of each worker's [`process_hash`].
    processes: u64,
}

impl WorkerRegistry {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut workers = WorkerRegistry::default();
        rows.scan_all().for_each(|keys::Worker(id), RegisteredWorker { worker, owner }| workers.put(id, worker, owner));
        workers
    }

    /// Adds or replaces a worker, and writes its row.
    pub fn store(&mut self, changes: &mut RowChanges, id: Arc<str>, registration: RegisteredWorker) {
        changes.put(keys::Worker(id.clone()), registration.clone());
        self.put(id, registration.worker, registration.owner);
    }

    pub fn put(&mut self, id: Arc<str>, worker: WorkerRecord, owner: Option<Box<str>>) {
        self.remove(&id);
        if let Some(owner) = owner {
            self.owners.insert(id.clone(), owner);
        }
        if !worker.is_pool() {
            self.by_expiry.insert((worker.expires, id.clone()));
        }
        self.cooldowns.extend(worker.cooldown_until().map(|until| (until, id.clone())));
        let offering = self.offers.entry(worker.offer()).or_default();
        offering.names.insert(id.clone());
        offering.processes ^= process_hash(&id, &worker);
        self.by_name.insert(id, worker);
    }

    pub fn remove(&mut self, id: &Arc<str>) {
        let Some(worker) = self.by_name.remove(id) else { return };
        self.by_expiry.remove(&(worker.expires, id.clone()));
        self.owners.remove(id);
        if let Some(until) = worker.cooldown_until() {
            self.cooldowns.remove(&(until, id.clone()));
        }
        let offer = worker.offer();
        let offering = self.offers.get_mut(&offer).expect("every known worker is counted");
        offering.names.remove(id);
        offering.processes ^= process_hash(id, &worker);
        if offering.names.is_empty() {
            self.offers.remove(&offer);
        }
    }

    pub fn all(&self) -> &BTreeMap<Arc<str>, WorkerRecord> {
        &self.by_name
    }

    /// The distinct offers of all workers.
    pub fn offers(&self) -> impl Iterator<Item = &WorkerOffer> {
        self.offers.keys()
    }

    pub fn by_offer(&self) -> impl Iterator<Item = (&WorkerOffer, &BTreeSet<Arc<str>>)> {
        self.offers.iter().map(|(offer, workers)| (offer, &workers.names))
    }

    /// Returns each offer with a hash that changes whenever one of its workers starts, restarts or leaves.
    pub fn processes_by_offer(&self) -> impl Iterator<Item = (&WorkerOffer, u64)> {
        self.offers.iter().map(|(offer, workers)| (offer, workers.processes))
    }

    pub fn offer_of(&self, worker: &str) -> Option<&WorkerOffer> {
        self.offers.get_key_value(&self.by_name.get(worker)?.offer()).map(|(offer, _)| offer)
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
        [self.by_expiry.first(), self.cooldowns.first()].into_iter().flatten().map(|(at, _)| *at).min()
    }

    pub fn failure_streak(&self, worker: &str) -> Option<&StartFailureStreak> {
        self.by_name.get(worker)?.more.failure_streak.as_deref()
    }

    /// Returns up to `max` workers whose cooldown has expired.
    pub fn expired_cooldowns(&self, now: ClusterMs, max: usize) -> Vec<Arc<str>> {
        let expired = self.cooldowns.iter().take_while(|(until, _)| *until <= now);
        expired.map(|(_, id)| id.clone()).take(max).collect()
    }

    /// Edits and stores a worker's details. Does nothing if the worker is not registered.
    pub fn update_details(&mut self, worker: &str, changes: &mut RowChanges, edit: impl FnOnce(&mut WorkerDetails)) {
        let Some((id, record)) = self.by_name.get_key_value(worker) else { return };
        let mut registration = RegisteredWorker { worker: record.clone(), owner: self.owners.get(worker).cloned() };
        edit(&mut registration.worker.more);
        self.store(changes, id.clone(), registration);
    }
}

fn process_hash(id: &str, worker: &WorkerRecord) -> u64 {
    xxh3_64_with_seed(id.as_bytes(), worker.capabilities.instance)
}
