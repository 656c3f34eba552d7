//! The requests and responses of the worker registry and of output uploads.

use serde::{Deserialize, Serialize};

#[cfg(test)]
use crate::openapi::schema;
use crate::{Cores, JobId, NamedResources, json::object};

/// The registry of workers.
///
/// Nodes use JSON objects for `W`, because an entry extends a stored registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "WorkerList"))]
pub struct WorkerListResponse<W = WorkerView> {
    #[cfg_attr(test, schemars(with = "Vec<WorkerView>"))]
    pub workers: Vec<W>,
    /// The names of all paused workers, including those that are not registered now. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paused_workers: Vec<String>,
}

/// A worker that is registered or holds a lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(Serialize, schemars::JsonSchema), schemars(rename = "Worker"))]
#[cfg_attr(test, schemars(transform = schema::require("resources"), transform = schema::require("last_seen_at")))]
pub struct WorkerView {
    pub id: String,
    /// `pool` for a node's pool. Other workers choose their kind.
    #[cfg_attr(test, schemars(with = "String", transform = schema::optional))]
    pub kind: Option<String>,
    #[cfg_attr(test, schemars(with = "u32", transform = schema::optional))]
    pub pid: Option<u32>,
    /// Null for a node's pool, whose registration does not expire.
    pub expires_in_ms: Option<u64>,
    /// Why the worker is unhealthy, for people.
    #[cfg_attr(test, schemars(with = "String", transform = schema::optional))]
    pub trouble: Option<String>,
    /// The number of jobs that the worker runs concurrently.
    #[cfg_attr(test, schemars(with = "u32", transform = schema::optional))]
    pub slots: Option<u32>,
    /// The number of jobs that the worker holds.
    pub held: u64,
    /// Whether the worker is a node's pool.
    #[serde(rename = "type")]
    #[cfg_attr(test, schemars(with = "WorkerType", transform = schema::optional))]
    pub worker_type: Option<WorkerType>,
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub paused: bool,
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub named_resources: NamedResources,
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub unhealthy: Option<UnhealthyView>,
    /// Empty unless the worker identifies its GPUs.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub gpus: Vec<GpuView>,
    /// The queues that the worker claims from, as far as the token can see them. Absent unless the worker declares them.
    #[cfg_attr(test, schemars(with = "Vec<String>", transform = schema::optional))]
    pub queues: Option<Vec<String>>,
    /// The kinds that the worker claims. Absent unless the worker declares them.
    #[cfg_attr(test, schemars(with = "Vec<String>", transform = schema::optional))]
    pub kinds: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Null if the worker reported no resources.
    #[cfg_attr(test, schemars(with = "Option<crate::FreeSpec>"))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<WorkerResourcesView>,
    /// The worker's metadata.
    #[cfg_attr(test, schemars(with = "schema::Object"))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<serde_json::Value>,
    /// Milliseconds since 1970.
    #[cfg_attr(test, schemars(with = "u64"))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen_at: Option<u64>,
    /// Present only if the worker holds leases without a registration. True if it has neither claimed a job nor
    /// renewed a lease for 70 seconds, so that it may be dead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent: Option<bool>,
    /// The jobs that a silent earlier process with this name still holds. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned_jobs: Vec<JobId>,
    /// Present only for a pool. A pool runs jobs only while its node is the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_leader: Option<bool>,
}

/// One GPU of a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Gpu"))]
pub struct GpuView {
    pub id: String,
    /// The jobs that use the GPU now, as far as the token can see them.
    pub jobs: Vec<JobId>,
    pub paused: bool,
    /// How many jobs failed on this GPU and then succeeded elsewhere, since a job last succeeded on it.
    pub suspected_failures: u32,
}

/// Where a worker runs. Unlike the worker's `kind`, the node determines this fact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum WorkerType {
    Pool,
    Remote,
}

/// The jobs that failed to start on a worker and then started elsewhere.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Unhealthy"))]
pub struct UnhealthyView {
    pub jobs: u64,
    /// The last of the jobs. `reason` and `error` describe this job's failure.
    pub job: u64,
    pub reason: String,
    pub error: Option<String>,
    /// In milliseconds since the Unix epoch.
    pub since: u64,
}

/// Whether a worker is paused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "WorkerPause"))]
pub struct WorkerPauseResponse {
    pub id: String,
    pub paused: bool,
}

/// The options of an eviction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Evict"))]
pub struct EvictRequest {
    /// Evicts the worker even if it holds jobs and may still be alive.
    #[serde(deserialize_with = "object::or_absent")]
    pub force: bool,
    /// Expires only the leases that were claimed with this `instance`, even without `force`, and leaves the
    /// registration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<u64>,
}

/// Says what to do about a worker that holds leases without a sign of life.
pub fn eviction_advice(worker: &str) -> String {
    let command = crate::spec::exec_args::format_command_line(["raftq", "worker", "evict", worker]);
    format!("its jobs wait for their leases to expire; if it is dead, evict it with `{command}`")
}

/// The result of an eviction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Evicted"))]
pub struct EvictResponse {
    pub id: String,
    /// Whether the worker was registered.
    pub removed: bool,
    /// The jobs whose leases expired.
    pub lost: Vec<JobId>,
}

/// The capacity in a worker's registry entry. Null means that the worker did not report the resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerResourcesView {
    pub cores: Option<Cores>,
    pub disk_mb: Option<u64>,
    pub ram_mb: Option<u64>,
    pub time_s: Option<u64>,
}

/// The registered worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "EnteredWorker"))]
pub struct WorkerRegisteredResponse {
    pub id: String,
}

/// A worker that was removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RemovedWorker"))]
pub struct WorkerRemovedResponse {
    pub id: String,
    pub removed: bool,
}

/// Chunks of several output streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChunkUploadRequest {
    /// At most 1,000 chunks.
    pub chunks: Vec<UploadedChunk>,
}

/// A part of a running command's output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UploadedChunk {
    /// The job ID.
    pub job: JobId,
    /// The lease under which the command runs.
    pub lease: u64,
    /// Whether the chunk is of standard error, instead of standard output.
    pub stderr: bool,
    /// The offset of the first byte.
    pub from: u64,
    /// The bytes.
    pub data: crate::Body,
}

/// The progress of several output uploads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChunkUploadResponse {
    /// For each chunk, the offset that the node expects next. Null means a rejection, whose cause an upload to the
    /// chunk's own stream returns.
    pub next: Vec<Option<u64>>,
}

impl ChunkUploadRequest {
    pub const CHUNKS_MAX: usize = 1_000;
}

/// The progress of an output upload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Kept"))]
pub struct UploadResponse {
    /// The offset that the node expects next.
    ///
    /// It has no default, because offset zero would restart the upload.
    pub next: u64,
}
