//! Presents the cluster's jobs in the form that beanstalkd clients expect.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use raftq_api::{Body, ClaimedJob, JobId, LeaseId};
use raftq_client::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, value::RawValue};

use super::{
    Backend, KIND,
    error::{BackendError, BackendResult},
};
use crate::session::reservations::LEASE_MAX;

/// The exclusive upper bound on the cluster's job IDs.
const ID_LIMIT: u64 = 1 << 53;
/// The number of jobs per list page and per bulk request.
pub const PAGE_SIZE: usize = 1_000;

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

/// The job fields visible to beanstalkd clients. The cluster returns only the requested fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct JobView {
    pub id: JobId,
    pub queue: Arc<str>,
    pub status: Box<str>,
    pub kind: Box<str>,
    pub priority: i64,
    pub lease_ms: u64,
    pub meta: Option<Value>,
    pub received_at: u64,
    pub changed_at: u64,
    pub ready_at: Option<u64>,
    /// Comes from a counter that increases with every change to any job.
    pub version: u64,
    pub attempts: u64,
    pub lost: u64,
    pub releases: u64,
    pub buries: u64,
    pub kicks: u64,
    pub ops: Vec<OpView>,
}

#[derive(Debug, Deserialize)]
pub struct OpView {
    body: Option<Body>,
    args: Option<Box<RawValue>>,
    worker: Option<Box<str>>,
    lease: Option<LeaseId>,
}

#[derive(Deserialize)]
pub struct JobPage {
    pub jobs: Vec<JobView>,
    pub next: Option<Value>,
}

impl BeanstalkState {
    pub fn from_status(status: &str) -> Option<Self> {
        match status {
            "queued" => Some(BeanstalkState::Ready),
            "reserved" | "running" | "canceling" => Some(BeanstalkState::Reserved),
            "delayed" | "blocked" => Some(BeanstalkState::Delayed),
            "buried" => Some(BeanstalkState::Buried),
            _ => None,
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

impl JobView {
    /// Returns the job's state, or `None` if the job is not visible to beanstalkd clients.
    pub fn state(&self) -> Option<BeanstalkState> {
        BeanstalkState::from_status(&self.status).filter(|_| &*self.kind == KIND)
    }

    pub fn meta(&self) -> JobMeta {
        self.meta.clone().and_then(|meta| serde_json::from_value(meta).ok()).unwrap_or_default()
    }

    /// Returns the worker that holds the job.
    pub fn worker(&self) -> Option<&str> {
        self.ops.first()?.worker.as_deref()
    }

    pub fn body(&self) -> Bytes {
        self.ops.first().map_or_else(Bytes::new, |op| bytes(op.body.as_ref(), op.args.as_deref()))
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
    pub async fn job(&self, id: u64, fields: &str) -> BackendResult<Option<JobView>> {
        if id >= ID_LIMIT {
            return Ok(None);
        }
        let fields = format!("id,kind,status,{fields}");
        match self.read::<JobView>(&format!("/v1/jobs/{id}"), &[("fields", fields)]).await {
            Ok(job) => Ok(Some(job).filter(|job| job.state().is_some())),
            Err(error) if matches!(error.code(), Some("not_found" | "invalid")) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lists at most one page of a tube's jobs with the given status, excluding other job kinds.
    pub async fn list(&self, tube: &str, status: &str, more: &[(&str, &str)]) -> BackendResult<Vec<JobView>> {
        let mut query = vec![("queue", tube.to_owned()), ("status", status.to_owned())];
        query.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
        let listing: JobPage = self.read("/v1/jobs", &query).await?;
        Ok(listing.jobs.into_iter().filter(|job| job.state().is_some()).collect())
    }

    /// Lists at most one page of the jobs with the given statuses that are leased to this process, with their lease
    /// IDs.
    pub async fn list_leased(&self, status: &str) -> BackendResult<Vec<(JobId, LeaseId)>> {
        let text = |text: &str| text.to_owned();
        let query = [("worker", text(self.worker_name())), ("status", text(status)), ("fields", text("id,ops"))];
        let listing: JobPage = self.read("/v1/jobs", &query).await?;
        let lease = |job: JobView| Some((job.id, job.ops.into_iter().find_map(|op| op.lease)?));
        Ok(listing.jobs.into_iter().filter_map(lease).collect())
    }

    /// Returns the first `count` job IDs. Buried jobs are ordered by when they were buried, and delayed jobs by when
    /// they become ready.
    pub async fn first_ids(&self, tube: &str, state: BeanstalkState, count: usize) -> BackendResult<Vec<JobId>> {
        let (status, field) =
            if state == BeanstalkState::Buried { ("buried", "version") } else { ("delayed,blocked", "ready_at") };
        let place = |job: &JobView| match state {
            BeanstalkState::Buried => (job.version, job.id),
            _ => (job.ready_at.unwrap_or(u64::MAX), job.id),
        };
        let (mut first, mut filter, mut after) = (Vec::new(), kind_filter(), None::<String>);
        loop {
            let mut query = vec![
                ("queue", tube.to_owned()),
                ("status", status.to_owned()),
                ("fields", "id,kind,status,version,ready_at".to_owned()),
                ("limit", PAGE_SIZE.to_string()),
                ("filter", filter.clone()),
            ];
            query.extend(after.map(|after| ("after", after)));
            let listing: JobPage = self.read("/v1/jobs", &query).await?;
            first.extend(listing.jobs.iter().filter(|job| job.state().is_some()).map(place));
            let is_over = listing.next.is_none();
            if is_over || first.len() >= count.saturating_mul(2) {
                first.sort_unstable();
                first.truncate(count);
                // Pages are ordered by ascending ID, so a later job matters only if it sorts strictly before the last
                // candidate.
                let last = first.last().map(|(place, _)| *place).filter(|place| *place < u64::MAX);
                filter = last.map_or(filter, |place| format!("{} and {field} < {place}", kind_filter()));
            }
            if is_over {
                break;
            }
            after = listing.next.map(|next| next.as_str().map_or_else(|| next.to_string(), str::to_owned));
        }
        Ok(first.into_iter().map(|(_, id)| id).collect())
    }

    /// Returns the job that would be reserved next.
    pub async fn first_ready(&self, tube: &str) -> BackendResult<Option<JobView>> {
        let fields = ("fields", "id,kind,status,ops");
        let first = [fields, ("order", "priority"), ("limit", "1")];
        let kind = kind_filter();
        let of_kind = [fields, ("order", "priority"), ("limit", "1"), ("filter", &*kind)];
        match self.list(tube, "queued", &first).await?.pop() {
            Some(job) => Ok(Some(job)),
            None => Ok(self.list(tube, "queued", &of_kind).await?.pop()),
        }
    }

    /// Requeues the given jobs and returns the number requeued.
    pub async fn kick(&self, ids: &[JobId], state: BeanstalkState) -> BackendResult<u64> {
        #[derive(Deserialize)]
        struct KickResponse {
            changed: u64,
        }
        let status = if state == BeanstalkState::Buried { "buried" } else { "delayed,blocked" };
        let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
        let select = serde_json::json!({ "ids": ids.join(","), "status": status });
        let request = serde_json::json!({ "do": "kick", "select": select });
        let kicked: KickResponse = self.write(Method::POST, "/v1/jobs/bulk", &request).await?;
        Ok(kicked.changed)
    }

    /// Deletes an unreserved job. Returns `false` if the cluster rejects the deletion, for example because the job does
    /// not exist.
    pub async fn delete(&self, id: JobId) -> BackendResult<bool> {
        let deleted: BackendResult<Value> =
            self.write(Method::DELETE, &format!("/v1/jobs/{id}"), &serde_json::json!({})).await;
        match deleted {
            Ok(_) => Ok(true),
            Err(BackendError::Rejected(error)) if error.code != "internal" => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Returns a filter that excludes other job kinds from a list.
fn kind_filter() -> String {
    format!("kind = \"{KIND}\"")
}
