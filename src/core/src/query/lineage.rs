//! Finds the run and the keyed job that a job belongs to (docs/reference/tables.md, Jobs that submit jobs).
//!
//! A job without a key passes its own lineage on. A script therefore behaves alike whether a user runs it in a terminal or
//! submits it as a job.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{ids::JobId, job::Spec};

use crate::{
    rows::{
        RowReader, TypedRows,
        batches::{KeyedAncestor, Lineage, Membership, ScheduleRun, Standing},
        keys, workflow,
    },
    state::State,
};

/// Returns the stored lineage of a job that starts its chain.
pub fn read(rows: &dyn RowReader, id: JobId) -> Lineage {
    rows.read(workflow::lineage_key(id)).map_or_default(|lineage| *lineage)
}

/// Returns up to `limit` jobs that this keyed job has submitted, at any depth, and that would leave with it.
pub fn owned_jobs(rows: &dyn RowReader, owner: JobId, limit: usize) -> Vec<JobId> {
    let mut jobs = Vec::new();
    let mut owners = vec![owner];
    while let Some(owner) = owners.pop().filter(|_| jobs.len() < limit) {
        let marks = rows.scan_prefix(workflow::owned_key(owner, JobId(0)));
        for id in marks.map_first(limit - jobs.len(), |key, ()| key.owned_job()) {
            let Some(spec) = rows.read(keys::Spec(id)).map(|stored| stored.spec) else { continue };
            let is_keyed = spec.revision.is_some();
            let is_shared = if is_keyed { read(rows, id).sharing.is_some() } else { spec.unique.is_some() };
            if !is_shared {
                jobs.push(id);
                if is_keyed {
                    owners.push(id);
                }
            }
        }
    }
    jobs
}

/// Returns the keyed jobs that this keyed job has submitted, at any depth, including those that it shares. If an owner
/// has submitted a key several times, only the newest job counts.
pub fn keyed_descendants(rows: &dyn RowReader, owner: JobId) -> BTreeMap<JobId, Arc<Spec>> {
    let mut jobs = BTreeMap::new();
    let mut owners = vec![owner];
    while let Some(owner) = owners.pop() {
        let mut newest = BTreeMap::new();
        for id in rows.scan_prefix(workflow::owned_key(owner, JobId(0))).map_all(|key, ()| key.owned_job()) {
            let spec = rows.read(keys::Spec(id)).map(|stored| stored.spec).filter(|spec| spec.revision.is_some());
            newest.extend(spec.map(|spec| (spec.unique.clone(), (id, spec))));
        }
        for (id, spec) in newest.into_values() {
            if jobs.insert(id, spec).is_none() {
                owners.push(id);
            }
        }
    }
    jobs
}

impl State {
    /// Returns whether the chain that starts with this job exists, and was neither replaced nor pruned.
    pub(crate) fn is_current_owner(&self, rows: &dyn RowReader, first: JobId) -> bool {
        self.live_or_finished(rows, first).is_some() && !self.is_abandoned(rows, self.follow_continuations(rows, first))
    }

    /// Returns whether the job was replaced, or pruned from every group that still counted it.
    pub(crate) fn is_abandoned(&self, rows: &dyn RowReader, id: JobId) -> bool {
        let job = self.live_or_finished(rows, id);
        if job.is_some_and(|job| job.has_lost_place() || self.lineage(rows, job.first_of_chain()).is_pruned) {
            return true;
        }

        let memberships = self.places_of(rows, id);
        let is_current =
            |membership: &Membership| membership.is_counted() && !self.batch(rows, membership.batch).is_replaced;
        memberships.iter().any(|membership| membership.standing == Standing::Replaced)
            && !memberships.iter().any(is_current)
    }

    /// Returns the lineage of a job that starts its chain.
    pub(crate) fn lineage(&self, rows: &dyn RowReader, id: JobId) -> Lineage {
        if !self.rules().descendants_follow_parents {
            return Lineage::default();
        }
        self.changes.read(rows, workflow::lineage_key(id)).map_or_default(|lineage| *lineage)
    }

    /// Returns the lineage of the jobs that `parent` submits.
    pub(crate) fn lineage_of_children(&self, rows: &dyn RowReader, parent: JobId) -> Lineage {
        let first = self.live_or_finished(rows, parent).map_or(parent, |job| job.first_of_chain());
        let mut lineage = Lineage { sharing: None, is_pruned: false, ..self.lineage(rows, first) };
        let read_spec = |id: JobId| self.changes.read(rows, keys::Spec(id));
        let Some(spec) = read_spec(first).or_else(|| read_spec(parent)).map(|stored| stored.spec) else {
            return lineage;
        };

        if let Some(schedule) = spec.schedule.clone() {
            lineage.run = Some(ScheduleRun { job: first, schedule });
            lineage.slot = spec.slot;
        }

        // A job with any other unique key outlives its owner, and would not submit its children again.
        if let Some(key) = spec.unique.clone().filter(|_| self.rules().descendants_follow_parents) {
            lineage.owner = spec.revision.is_some().then_some(KeyedAncestor { job: first, key });
        }
        lineage
    }
}
