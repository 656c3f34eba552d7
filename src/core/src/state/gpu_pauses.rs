//! The GPUs that are out of service, by host, so that a pause outlasts the worker that it was requested for.
//!
//! A pause has the device's ID and its *identity*, which is the UUID if the worker knew that, and otherwise the ID again.
//! UUIDs decide where both sides have one, because each allocation numbers its devices from 0. The ID decides otherwise,
//! because a broken card can keep the driver from listing any UUID.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::rows::{RowChanges, RowReader, TypedRows, WorkerDetails, keys};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GpuPauses(BTreeMap<Arc<str>, BTreeSet<PausedGpu>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PausedGpu {
    id: Arc<str>,
    identity: Arc<str>,
}

/// A GPU as one worker sees it.
#[derive(Clone, Copy, Debug)]
pub struct HostGpu<'a> {
    pub host: &'a str,
    pub id: &'a str,
    pub uuid: Option<&'a str>,
}

impl<'a> HostGpu<'a> {
    /// Returns `None` if the worker has not registered its host.
    pub fn of_worker(details: &'a WorkerDetails, id: &'a str) -> Option<Self> {
        let host = details.gpu_host.as_ref()?;
        let position = details.gpu_ids.iter().position(|gpu_id| **gpu_id == *id);
        Some(Self { host: &host.name, id, uuid: position.and_then(|at| host.uuids.get(at)).map(|uuid| &**uuid) })
    }
}

impl PausedGpu {
    fn covers(&self, gpu: HostGpu<'_>) -> bool {
        match gpu.uuid {
            Some(uuid) if self.identity != self.id => *self.identity == *uuid,
            uuid => *self.id == *gpu.id || uuid == Some(&*self.id),
        }
    }

    fn key(&self, host: &str) -> keys::PausedHostGpu {
        keys::PausedHostGpu(host.into(), self.id.clone(), self.identity.clone())
    }
}

impl GpuPauses {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut pauses = Self::default();
        rows.scan_all().for_each(|keys::PausedHostGpu(host, id, identity), ()| {
            pauses.0.entry(host).or_default().insert(PausedGpu { id, identity });
        });
        pauses
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn host_count(&self) -> usize {
        self.0.len()
    }

    pub fn count_on(&self, host: &str) -> usize {
        self.0.get(host).map_or(0, BTreeSet::len)
    }

    pub fn contains(&self, gpu: HostGpu<'_>) -> bool {
        self.0.get(gpu.host).is_some_and(|paused| paused.iter().any(|pause| pause.covers(gpu)))
    }

    pub fn insert(&mut self, changes: &mut RowChanges, gpu: HostGpu<'_>) {
        let paused = PausedGpu { id: gpu.id.into(), identity: gpu.uuid.unwrap_or(gpu.id).into() };
        changes.mark(paused.key(gpu.host));
        self.0.entry(gpu.host.into()).or_default().insert(paused);
    }

    pub fn remove(&mut self, changes: &mut RowChanges, gpu: HostGpu<'_>) {
        let Some(paused) = self.0.get_mut(gpu.host) else { return };
        paused.iter().filter(|pause| pause.covers(gpu)).for_each(|pause| changes.delete(pause.key(gpu.host)));
        paused.retain(|pause| !pause.covers(gpu));
        if paused.is_empty() {
            self.0.remove(gpu.host);
        }
    }
}
