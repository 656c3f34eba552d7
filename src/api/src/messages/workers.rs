//! The responses of the worker registry and of output uploads.

use serde::{Deserialize, Serialize};

use crate::Cores;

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
