//! The requests and responses of the worker registry and of output uploads.

use serde::{Deserialize, Serialize};

use crate::{Cores, JobId, NamedResources, json::object};

/// The response of `GET /v1/workers`. Nodes use JSON objects for `W`, because an entry extends a stored registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerListResponse<W = WorkerView> {
    pub workers: Vec<W>,
}

/// The identity and liveness of a registered worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct WorkerView {
    pub id: String,
    /// `pool` for a node's pool. Other workers choose their kind.
    pub kind: Option<String>,
    pub pid: Option<u32>,
    /// Null for a pool, whose entry never expires.
    pub expires_in_ms: Option<u64>,
    /// Why the worker is unhealthy.
    pub trouble: Option<String>,
    pub slots: Option<u32>,
    /// The number of jobs that the worker holds.
    pub held: u64,
    /// Older nodes omit this field and the following fields.
    #[serde(rename = "type")]
    pub worker_type: Option<WorkerType>,
    pub paused: bool,
    pub named_resources: NamedResources,
    pub unhealthy: Option<UnhealthyView>,
}

/// Where a worker runs. Unlike the worker's `kind`, the node determines this fact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkerType {
    Pool,
    Remote,
}

/// The jobs that failed to start on a worker and then started elsewhere.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnhealthyView {
    pub jobs: u64,
    /// The last of the jobs. `reason` and `error` describe this job's failure.
    pub job: u64,
    pub reason: String,
    pub error: Option<String>,
    /// In milliseconds since the Unix epoch.
    pub since: u64,
}

/// The response of `POST /v1/workers/{id}/pause` and `/resume`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerPauseResponse {
    pub id: String,
    pub paused: bool,
}

/// The body of `POST /v1/workers/{id}/evict`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EvictRequest {
    /// Evicts the worker even if it holds jobs and may still be alive.
    #[serde(deserialize_with = "object::or_absent")]
    pub force: bool,
}

/// The response of `POST /v1/workers/{id}/evict`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EvictResponse {
    pub id: String,
    /// Whether the worker was registered.
    pub removed: bool,
    /// The jobs whose leases expired.
    pub lost: Vec<JobId>,
}

/// The capacity in a worker's registry entry. Null means that the worker did not report the resource.
#[derive(Clone, Debug, Default, Serialize)]
pub struct WorkerResourcesView {
    pub cores: Option<Cores>,
    pub disk_mb: Option<u64>,
    pub ram_mb: Option<u64>,
    pub time_s: Option<u64>,
}

/// The response of `PUT /v1/workers/{id}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerRegisteredResponse {
    pub id: String,
}

/// The response of `DELETE /v1/workers/{id}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerRemovedResponse {
    pub id: String,
    pub removed: bool,
}

/// The response of `PUT /v1/jobs/{id}/output/stdout` and `/stderr`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadResponse {
    /// The offset that the node expects next. It has no default, because offset zero would restart the upload.
    pub next: u64,
}
