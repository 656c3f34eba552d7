//! What the generator reads from a state. The state is either the model's or, in tests without the model, the core's.

use std::sync::Arc;

use raftq_core::rows::{Row, RowKey};
use raftq_types::{
    feature_level::{FeatureLevel, Rules},
    ids::{Index, JobId, LeaseId},
    job::{self, Spec},
    limits,
    notice::PendingNotices,
    schedule::NextSlot,
};

use crate::harness::{
    reference::{self, Model},
    replica::Replica,
};

pub trait StateView {
    fn level(&self) -> FeatureLevel;
    /// Whether the commands can use fair queues and the outcome of a batch, which the model lacks.
    fn has_all_features(&self) -> bool;
    fn index(&self) -> Index;
    fn last_job(&self) -> JobId;
    fn last_lease(&self) -> LeaseId;
    /// Returns all jobs, including finished jobs.
    fn jobs(&self) -> Box<dyn Iterator<Item = JobSummary> + '_>;
    fn spec(&self, id: JobId) -> Option<&Arc<Spec>>;
    /// Returns how many more bytes the job can store.
    fn free_bytes(&self, id: JobId) -> usize;
    /// Returns the memory request of each job that the worker holds.
    fn held_ram_mb(&self, worker: &str) -> Vec<u64>;
    /// Returns the version and the next occurrence of a schedule.
    fn schedule_position(&self, name: &str) -> Option<(Index, NextSlot)>;
    fn notices(&self) -> &PendingNotices;

    fn rules(&self) -> &'static Rules {
        self.level().rules()
    }

    fn job(&self, id: JobId) -> Option<JobSummary> {
        self.jobs().find(|job| job.id == id)
    }
}

#[derive(Clone, Copy)]
pub struct JobSummary {
    pub id: JobId,
    pub version: Index,
    pub is_live: bool,
    pub awaits_retry: bool,
    pub lease: Option<LeaseId>,
}

impl StateView for Model {
    fn level(&self) -> FeatureLevel {
        FeatureLevel::NEWEST
    }

    fn has_all_features(&self) -> bool {
        false
    }

    fn index(&self) -> Index {
        self.index
    }

    fn last_job(&self) -> JobId {
        self.last_job
    }

    fn last_lease(&self) -> LeaseId {
        self.last_lease
    }

    fn jobs(&self) -> Box<dyn Iterator<Item = JobSummary> + '_> {
        Box::new(self.jobs.values().map(summarize))
    }

    fn job(&self, id: JobId) -> Option<JobSummary> {
        self.jobs.get(&id).map(summarize)
    }

    fn spec(&self, id: JobId) -> Option<&Arc<Spec>> {
        self.jobs.get(&id).map(|job| &job.spec)
    }

    fn free_bytes(&self, id: JobId) -> usize {
        self.jobs.get(&id).map_or(0, reference::Job::free_bytes)
    }

    fn held_ram_mb(&self, worker: &str) -> Vec<u64> {
        self.leased_by(worker).map(|job| self.needs(job).ram_mb).collect()
    }

    fn schedule_position(&self, name: &str) -> Option<(Index, NextSlot)> {
        self.schedules.get(name).map(|schedule| (schedule.version, schedule.next))
    }

    fn notices(&self) -> &PendingNotices {
        &self.failures.notices
    }
}

impl StateView for Replica {
    fn level(&self) -> FeatureLevel {
        self.state.level()
    }

    fn has_all_features(&self) -> bool {
        true
    }

    fn index(&self) -> Index {
        self.state.position().index
    }

    fn last_job(&self) -> JobId {
        self.state.counters().last_job
    }

    fn last_lease(&self) -> LeaseId {
        self.state.counters().last_lease
    }

    fn jobs(&self) -> Box<dyn Iterator<Item = JobSummary> + '_> {
        Box::new(self.all_jobs().map(|job: &job::Job| JobSummary {
            id: job.id,
            version: job.version,
            is_live: !job.status().is_final(),
            awaits_retry: job.awaits_retry(),
            lease: job.lease().map(|lease| lease.id),
        }))
    }

    fn spec(&self, id: JobId) -> Option<&Arc<Spec>> {
        match self.rows.rows.get(&RowKey::Spec(id))? {
            Row::Born(spec, _) | Row::Spec(spec) => Some(spec),
            other => panic!("the spec row of job {id} contains {other:?}"),
        }
    }

    fn free_bytes(&self, id: JobId) -> usize {
        let used = |job: &job::Job| (job.spec_bytes + job.extras().output_bytes) as usize;
        self.state.job(id).map_or(0, |job| (limits::JOB_TOTAL_BYTES_MAX as usize).saturating_sub(used(job)))
    }

    fn held_ram_mb(&self, worker: &str) -> Vec<u64> {
        let leased = self.state.jobs_leased_by(worker).filter_map(|id| self.state.job(id));
        leased.map(|job| self.state.needs(job).ram_mb).collect()
    }

    fn schedule_position(&self, name: &str) -> Option<(Index, NextSlot)> {
        self.state.schedules().all().get(name).map(|schedule| (schedule.version, schedule.next))
    }

    fn notices(&self) -> &PendingNotices {
        self.state.notices()
    }
}

fn summarize(job: &reference::Job) -> JobSummary {
    let status = job.status();
    JobSummary {
        id: job.id,
        version: job.version,
        is_live: !status.is_final(),
        awaits_retry: job.has_failed(),
        lease: if status.is_final() { None } else { job.leased_op().map(|(_, lease)| lease.id) },
    }
}
