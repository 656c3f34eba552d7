//! Presents the cluster's jobs in the form that beanstalkd clients expect.

use std::time::Duration;

use bytes::Bytes;
use raftq_api::{
    Body, BulkDo, BulkRequest, ClaimedJob, Field, JobId, JobRecord, JobStatus, LeaseId,
    endpoints::{ChangeJobs, DeleteJob, JobListQuery, JobListResponse, JobQuery, ListJobs, ShowJob},
};
use raftq_types::error_code::ErrorCode;
use serde::{Deserialize, Serialize};
use serde_json::{Map, value::RawValue};

use super::{
    Backend, KIND,
    error::{BackendError, BackendResult},
};
use crate::session::reservations::LEASE_MAX;

/// The exclusive upper bound on the cluster's job IDs.
const ID_LIMIT: u64 = 1 << 53;
/// The number of jobs per list page and per bulk request.
pub const PAGE_SIZE: usize = 1_000;
/// The fields that [`BeanstalkState::of`] needs, and the ID.
const STATE_FIELDS: [Field; 3] = [Field::Id, Field::Kind, Field::Status];

/// Job attributes specific to beanstalkd. They are stored in the job's `meta` if any is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobMeta {
    /// The time to run in seconds, if it exceeds the maximum lease duration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttr: Option<u32>,
    /// The delay in seconds with which the job was put.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<u32>,
}

/// A job's state, under beanstalkd's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BeanstalkState {
    Ready,
    Reserved,
    Delayed,
    Buried,
}

impl JobMeta {
    pub fn of(job: &JobRecord) -> Self {
        job.meta.decode().unwrap_or_default()
    }
}

impl BeanstalkState {
    /// Returns the job's state, or `None` if the job is not visible to beanstalkd clients.
    pub fn of(job: &JobRecord) -> Option<Self> {
        Self::from_status(&job.status).filter(|_| job.kind == KIND)
    }

    pub fn from_status(status: &JobStatus) -> Option<Self> {
        [Self::Ready, Self::Reserved, Self::Delayed, Self::Buried]
            .into_iter()
            .find(|state| state.statuses().contains(status))
    }

    fn statuses(self) -> &'static [JobStatus] {
        match self {
            Self::Ready => &[JobStatus::Queued],
            Self::Reserved => &[JobStatus::Reserved, JobStatus::Running, JobStatus::Canceling],
            Self::Delayed => &[JobStatus::Delayed, JobStatus::Blocked],
            Self::Buried => &[JobStatus::Buried],
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            BeanstalkState::Ready => "ready",
            BeanstalkState::Reserved => "reserved",
            BeanstalkState::Delayed => "delayed",
            BeanstalkState::Buried => "buried",
        }
    }
}

/// Returns the job's body. A job submitted with `args` uses the arguments as its body.
fn bytes(body: Option<&Body>, args: Option<&RawValue>) -> Bytes {
    match (body, args) {
        (Some(Body::Text(text)), _) => Bytes::copy_from_slice(text.as_bytes()),
        (Some(Body::Binary(bytes)), _) => Bytes::copy_from_slice(bytes),
        (None, Some(args)) => Bytes::copy_from_slice(args.get().as_bytes()),
        (None, None) => Bytes::new(),
    }
}

pub fn job_body(job: &JobRecord) -> Bytes {
    job.ops.first().map_or_else(Bytes::new, |op| bytes(op.body.as_ref(), op.args.0.as_deref()))
}

pub fn claimed_body(job: &ClaimedJob) -> Bytes {
    job.op.as_ref().map_or_else(Bytes::new, |op| bytes(op.body.as_ref(), op.args.as_deref()))
}

/// Returns the duration of a reservation: the lease duration, or the job's time to run if that exceeds `LEASE_MAX`.
pub fn ttr(lease_ms: u64, meta: JobMeta) -> Duration {
    let longer = meta.ttr.map(|seconds| Duration::from_secs(seconds.into())).filter(|ttr| *ttr > LEASE_MAX);
    longer.unwrap_or(Duration::from_millis(lease_ms))
}

impl Backend {
    /// Fetches a job. Returns `None` if the job is not visible to beanstalkd clients.
    pub async fn job(&self, id: u64, fields: &[Field]) -> BackendResult<Option<JobRecord>> {
        if id >= ID_LIMIT {
            return Ok(None);
        }
        let query = JobQuery { fields: Some(with_state_fields(fields)) };
        match self.request(ShowJob(JobId(id))).query(&query).send().await.map_err(BackendError::from) {
            Ok(job) => Ok(Some(job).filter(is_visible)),
            Err(error) if matches!(error.code(), Some(ErrorCode::NotFound | ErrorCode::Invalid)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads one page of jobs of any kind.
    pub async fn list(&self, query: &JobListQuery) -> BackendResult<JobListResponse> {
        Ok(self.request(ListJobs).query(query).send().await?)
    }

    /// Lists at most one page of the jobs with the given statuses that are leased to this process, with their lease
    /// IDs.
    pub async fn list_leased(&self, statuses: &[JobStatus]) -> BackendResult<Vec<(JobId, LeaseId)>> {
        let query = JobListQuery {
            worker: Some(self.worker_name().to_owned()),
            status: Some(JobStatus::join(statuses)),
            fields: Some(Field::join(&[Field::Id, Field::Ops])),
            ..JobListQuery::default()
        };
        let jobs = self.list(&query).await?.jobs;
        Ok(jobs.iter().filter_map(|job| Some((job.id, job.ops.iter().find_map(|op| op.lease)?))).collect())
    }

    /// Returns the first `count` job IDs. Buried jobs are ordered by when they were buried, and delayed jobs by when
    /// they become ready.
    pub async fn first_ids(&self, tube: &str, state: BeanstalkState, count: usize) -> BackendResult<Vec<JobId>> {
        let field = if state == BeanstalkState::Buried { Field::Version } else { Field::ReadyAt };
        let sort_key = |job: &JobRecord| match state {
            BeanstalkState::Buried => (job.version, job.id),
            _ => (job.ready_at.unwrap_or(u64::MAX), job.id),
        };
        let mut query = JobListQuery {
            queue: Some(tube.to_owned()),
            status: Some(JobStatus::join(state.statuses())),
            fields: Some(with_state_fields(&[Field::Version, Field::ReadyAt])),
            limit: Some(PAGE_SIZE),
            filter: Some(kind_filter()),
            ..JobListQuery::default()
        };

        let mut first = Vec::new();
        loop {
            let page = self.list(&query).await?;
            first.extend(page.jobs.iter().filter(|job| is_visible(job)).map(sort_key));
            query.after = page.next;

            if query.after.is_none() || first.len() >= count.saturating_mul(2) {
                first.sort_unstable();
                first.truncate(count);
                // Pages are ordered by ascending ID, so a later job matters only if it sorts strictly before the last
                // candidate.
                if let Some((last, _)) = first.last().filter(|(last, _)| *last < u64::MAX) {
                    query.filter = Some(format!("{} and {} < {last}", kind_filter(), field.name()));
                }
            }

            if query.after.is_none() {
                return Ok(first.into_iter().map(|(_, id)| id).collect());
            }
        }
    }

    /// Returns the job that would be reserved next.
    pub async fn first_ready(&self, tube: &str) -> BackendResult<Option<JobRecord>> {
        let mut query = JobListQuery {
            fields: Some(with_state_fields(&[Field::Ops])),
            limit: Some(1),
            ..ready_jobs_query(Some(tube))
        };
        if let Some(job) = self.list(&query).await?.jobs.pop().filter(is_visible) {
            return Ok(Some(job));
        }
        query.filter = Some(kind_filter());
        Ok(self.list(&query).await?.jobs.pop().filter(is_visible))
    }

    /// Requeues the given jobs and returns the number requeued.
    pub async fn kick(&self, ids: &[JobId], state: BeanstalkState) -> BackendResult<u64> {
        let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
        let select = Map::from_iter([
            ("ids".to_owned(), ids.join(",").into()),
            ("status".to_owned(), JobStatus::join(state.statuses()).into()),
        ]);
        let request = BulkRequest {
            act: BulkDo::Verb("kick".to_owned()),
            select,
            limit: None,
            after: None,
            dry_run: false,
            list_ids: false,
        };
        Ok(self.request(ChangeJobs).body(&request).send().await?.counts.changed)
    }

    /// Deletes an unreserved job. Returns `false` if the cluster rejects the deletion, for example because the job does
    /// not exist.
    pub async fn delete(&self, id: JobId) -> BackendResult<bool> {
        match self.request(DeleteJob(id)).send_raw().await.map_err(BackendError::from) {
            Ok(_) => Ok(true),
            Err(BackendError::Rejected(error)) if error.code != ErrorCode::Internal => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Selects the ready jobs of one tube or of all tubes, in the order in which they would be reserved.
pub fn ready_jobs_query(tube: Option<&str>) -> JobListQuery {
    JobListQuery {
        queue: tube.map(str::to_owned),
        status: Some(JobStatus::Queued.to_string()),
        order: Some("priority".to_owned()),
        ..JobListQuery::default()
    }
}

fn is_visible(job: &JobRecord) -> bool {
    BeanstalkState::of(job).is_some()
}

fn with_state_fields(fields: &[Field]) -> String {
    Field::join(&[&STATE_FIELDS, fields].concat())
}

/// Returns a filter that excludes other job kinds from a list.
fn kind_filter() -> String {
    format!("kind = \"{KIND}\"")
}
