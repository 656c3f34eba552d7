//! The fields that a job's first claim sets, from which the claimed job can be reconstructed.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    id_bitmap,
    ids::{ClusterMs, Index, JobId, LeaseId, WallMs},
    job::{Job, Lease, LeaseOwner, OpStatus},
};

/// The grants of a span of 64 job IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanGrants {
    /// The distinct holders. A few workers typically hold many jobs.
    holders: Vec<Arc<LeaseOwner>>,
    grants: Vec<Grant>,
}

/// The fields that a claim set in a job, and the time of the claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Grant {
    job: JobId,
    /// Index in [`SpanGrants::holders`].
    holder: u32,
    lease: LeaseId,
    length_ms: u64,
    deadline: Option<ClusterMs>,
    started: bool,
    index: Index,
    wall: WallMs,
}

impl SpanGrants {
    /// Collects the grants of jobs whose only change was a claim.
    pub fn from_jobs<'a>(jobs: impl Iterator<Item = &'a Job>) -> Self {
        let mut holders = Vec::new();
        let mut positions = BTreeMap::new();
        let to_grant = |job: &'a Job| {
            let lease = job.lease().expect("a granted job has a lease");
            let position = *positions.entry(&*lease.holder).or_insert_with(|| {
                holders.push(Arc::clone(&lease.holder));
                holders.len() as u32 - 1
            });
            Grant::from_job(job, lease, position)
        };

        let grants = jobs.map(to_grant).collect();
        Self { holders, grants }
    }

    /// Returns the bitmap of the span's jobs that have a grant.
    pub fn bits(&self) -> u64 {
        self.grants.iter().fold(0, |bits, grant| bits | id_bitmap::span_and_bit(grant.job).1)
    }

    /// Replays the stored grant on `job`.
    pub fn apply(&self, job: &mut Job) {
        let grant = self.grants.iter().find(|grant| grant.job == job.id).expect("the grants include this job");
        let holder = Arc::clone(&self.holders[grant.holder as usize]);
        let lease = Lease::new(grant.lease, holder, grant.length_ms, grant.deadline);
        job.grant(lease, grant.started, grant.wall);
        job.version = grant.index;
        job.changed_at = grant.wall;
    }
}

impl Grant {
    fn from_job(job: &Job, lease: &Lease, holder: u32) -> Self {
        Self {
            job: job.id,
            holder,
            lease: lease.id,
            length_ms: lease.length_ms,
            deadline: lease.deadline,
            started: matches!(job.current_op().status, OpStatus::Running(_)),
            index: job.version,
            wall: job.changed_at,
        }
    }
}
