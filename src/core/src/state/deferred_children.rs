//! Counts and dependencies of deferred child jobs ([`crate::commands::submit::deferred_children`]). The jobs themselves
//! are rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    ids::JobId,
    job::{FinalStatuses, JobRef, Spec},
};

use crate::rows::{RowReader, TypedRows, keys};

/// The number of deferred jobs, per parent op and in total.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeferredChildren {
    by_parent: BTreeMap<(JobId, u32), u64>,
    total: u64,
    /// The dependencies of deferred jobs: the awaited job, the accepted statuses, and the parent job and op.
    awaited: BTreeSet<(JobId, FinalStatuses, JobId, u32)>,
}

impl DeferredChildren {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut deferred = Self::default();
        rows.scan_all().for_each(|keys::DeferredChildren(parent, op), jobs| {
            deferred.insert(parent, op, &jobs);
        });
        deferred
    }

    pub fn insert(&mut self, parent: JobId, op: u32, jobs: &[Arc<Spec>]) {
        self.by_parent.insert((parent, op), jobs.len() as u64);
        self.total += jobs.len() as u64;
        self.awaited.extend(awaited(jobs).map(|(on, accept)| (on, accept, parent, op)));
    }

    pub fn remove(&mut self, parent: JobId, op: u32, jobs: &[Arc<Spec>]) {
        self.total -= self.by_parent.remove(&(parent, op)).unwrap_or(0);
        awaited(jobs).for_each(|(on, accept)| _ = self.awaited.remove(&(on, accept, parent, op)));
    }

    pub fn replace_dependency(
        &mut self,
        (old, new): (JobId, JobId),
        accept: FinalStatuses,
        (parent, op): (JobId, u32),
    ) {
        self.awaited.remove(&(old, accept, parent, op));
        self.awaited.insert((new, accept, parent, op));
    }

    /// Returns the statuses of this job that deferred jobs accept, each with the parent job and op.
    pub fn waiting_for(&self, id: JobId) -> impl Iterator<Item = (FinalStatuses, (JobId, u32))> {
        let from = self.awaited.range((id, FinalStatuses::default(), JobId(0), 0)..);
        from.take_while(move |(on, ..)| *on == id).map(|(_, accept, parent, op)| (*accept, (*parent, *op)))
    }

    pub fn has_parent(&self, parent: JobId) -> bool {
        self.by_parent.range((parent, 0)..=(parent, u32::MAX)).next().is_some()
    }

    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns the oldest parent op and its number of deferred jobs.
    pub fn first(&self) -> Option<((JobId, u32), u64)> {
        self.by_parent.first_key_value().map(|(parent, count)| (*parent, *count))
    }
}

fn awaited(jobs: &[Arc<Spec>]) -> impl Iterator<Item = (JobId, FinalStatuses)> {
    let depends = jobs.iter().flat_map(|job| &job.ops).flat_map(|op| &op.depends);
    depends.filter_map(|depends| if let JobRef::Id(on) = depends.on { Some((on, depends.accept)) } else { None })
}
