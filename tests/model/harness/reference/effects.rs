//! The specified effects of an entry. The core can reorder the effects within one request, and can repeat them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    applied::ScheduleEvent,
    ids::{JobId, LeaseId},
    job::{CancelSignal, Needs, Status},
};

use super::Model;

/// The jobs that an unconditional claim could take, with their resource requests.
pub type Claimable = BTreeMap<JobId, Needs>;

#[derive(Clone, Debug, Default)]
pub struct Effects {
    /// The statuses before the entry.
    pub statuses: BTreeMap<JobId, Status>,
    pub claimable: Claimable,
    pub last_job: JobId,
    /// Jobs whose status, version, log or progress changed. Archiving is not reported, because the job has already
    /// finished.
    pub news: BTreeSet<JobId>,
    /// The stop signals for holders, in order.
    pub stops: Vec<(JobId, LeaseId, CancelSignal)>,
    pub recalls: Vec<(JobId, LeaseId)>,
    /// Leases that ended without a call from their holders.
    pub leases_ended: BTreeSet<(JobId, LeaseId)>,
    pub removed: BTreeSet<JobId>,
    /// Failed jobs that will not be retried.
    pub given_up: BTreeSet<JobId>,
    pub schedules: Vec<(Arc<str>, ScheduleEvent)>,
    /// Whether settings have changed.
    pub settings: bool,
}

impl Model {
    /// Starts the record of a new entry.
    pub(super) fn begin_effects(&mut self) {
        self.effects = Effects {
            statuses: self.jobs.values().map(|job| (job.id, job.status())).collect(),
            claimable: self.claimable(),
            last_job: self.last_job,
            ..Effects::default()
        };
    }

    pub fn claimable(&self) -> Claimable {
        let ready = self.live().filter(|job| job.status() == Status::Queued);
        let free = ready.filter(|job| !self.is_paused(&job.spec.queue) && self.has_slots(job));
        free.map(|job| (job.id, self.needs(job))).collect()
    }
}
