//! Asks the cluster which blocked jobs cannot run without a user's action, because a wait for those would never end.

use std::collections::BTreeSet;

use raftq_api::{
    Field, JobId, JobRecord, JobStatus,
    endpoints::{JobListQuery, StuckJob},
};

use super::JOBS_PER_READ;
use crate::{context::CliContext, error::CliError, parse::selector::join_ids};

/// Returns the stuck jobs among `ids`. Can omit some while another of the jobs has settled.
pub async fn find(context: &CliContext, ids: &[u64]) -> Result<Vec<StuckJob>, CliError> {
    let settled = [JobStatus::Success, JobStatus::Error, JobStatus::Canceled, JobStatus::Buried];
    let mut stuck = Vec::new();
    for ids in ids.chunks(JOBS_PER_READ) {
        let query = JobListQuery {
            ids: Some(join_ids(ids)),
            status: Some(JobStatus::join(&settled)),
            fields: Some(Field::join(&[Field::Id])),
            ..JobListQuery::default()
        };
        stuck.extend(context.between_polls().read_job_page::<JobRecord>(&query).await?.stuck);
    }
    Ok(stuck)
}

/// The causes that were printed. Thousands of jobs can share one.
#[derive(Default)]
pub struct CauseReporter(BTreeSet<Option<JobId>>);

impl CauseReporter {
    /// Returns the stuck jobs among `ids`, and prints each new cause.
    pub async fn report(&mut self, context: &CliContext, ids: &[u64]) -> Result<BTreeSet<u64>, CliError> {
        let stuck = find(context, ids).await?;
        for job in stuck.iter().filter(|job| self.0.insert(job.cause)) {
            context.output.note(&format!("{}; see `raftq why {}`", job.message, job.cause.unwrap_or(job.id)));
        }
        Ok(stuck.iter().map(|job| job.id.0).collect())
    }
}
