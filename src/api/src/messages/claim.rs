//! Claim requests and their responses, which list the granted jobs.

use std::sync::Arc;

use raftq_types::{
    command::{self, Claim, ClaimTarget},
    ids::{JobId, LeaseId, WallMs},
    limits,
    refusal::Refusal,
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::steps::{FinalRunView, StepPage};
#[cfg(test)]
use crate::openapi::schema;
use crate::{
    error::ErrorBody,
    json::{
        number::{Cores, Priority},
        object, unknown_fields,
    },
    spec::{
        Body, NeedsSpec,
        resources::{NamedResources, ResourceAmounts},
    },
};

/// The longest time that a request can wait for work or for a change (docs/reference/worker-protocol.md, Claim).
/// Proxies and clients drop connections that are idle for longer.
pub const WAIT_MS_MAX: u64 = 60_000;

/// A request for jobs. Requires `queues` or `ids`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Claim"))]
pub struct ClaimRequest {
    #[serde(deserialize_with = "object::object")]
    pub worker: WorkerRef,
    /// Claims the highest-priority jobs in these queues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<Vec<schema::QueueName>>", length(min = 1, max = 1_000)))]
    pub queues: Option<Vec<Arc<str>>>,
    /// Claims exactly these jobs. Excludes `queues`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(max = 1_000)))]
    pub ids: Option<Vec<JobId>>,
    /// With `ids`: takes scheduled, retrying, failed and held jobs as well, and those of paused queues.
    #[serde(default, skip_serializing_if = "is_false", deserialize_with = "object::or_absent")]
    pub any_state: bool,
    /// Claims only jobs whose next op has one of these kinds. By default, commands are granted too, so list your kinds
    /// unless the worker runs commands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(max = 1_000)))]
    pub kinds: Option<Vec<Arc<str>>>,
    /// Claims only jobs in these resource groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(max = 1_000)))]
    pub resource_groups: Option<Vec<Arc<str>>>,
    /// The maximum number of jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 1, max = limits::CLAIM_MAX), extend("default" = 1)))]
    pub max: Option<u32>,
    /// How long to wait for work, in addition to raftq-timeout-ms.
    #[serde(default, deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(range(max = crate::WAIT_MS_MAX)))]
    pub wait_ms: u64,
    /// How long a lease lasts without a renewal. The default is each job's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 100, max = 86_400_000)))]
    pub lease_ms: Option<u64>,
    /// Starts the jobs immediately.
    #[serde(default, deserialize_with = "object::or_absent")]
    pub start: bool,
    /// Starts the jobs that could be rerun after a loss, and reserves the others.
    #[serde(default, skip_serializing_if = "is_false", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub start_rerunnable: bool,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "object::optional")]
    pub free: Option<FreeSpec>,
    /// The named resources that are available now.
    #[serde(default, skip_serializing_if = "NamedResources::is_empty")]
    pub named_resources: NamedResources,
    /// Prefers jobs that use a large part of `free` over jobs that are earlier in the queue.
    #[serde(default, skip_serializing_if = "is_false", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub largest_first: bool,
    /// How many of the `max` jobs would have to wait for a slot. Requires `queues` and `start`, and no `wait_ms`.
    #[serde(default, skip_serializing_if = "is_zero", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(extend("default" = 0)))]
    pub prefetch: u32,
    /// Adds nothing to `step_outcomes`, and is rejected without it.
    #[serde(default, skip_serializing_if = "is_false", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub steps: bool,
    /// Also claims jobs that have steps, which the worker must replay according to the workflow protocol.
    #[serde(default, skip_serializing_if = "is_false", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub step_outcomes: bool,
    /// Also claims workflows that have undos or mark code changes. Requires `step_outcomes`.
    #[serde(default, skip_serializing_if = "is_false", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub undo: bool,
    /// One stable ID for each GPU in `named_resources`, in the same order. Each grant then names its GPUs.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "object::or_absent")]
    pub gpu_ids: Vec<Arc<str>>,
    /// Claims only jobs that request a GPU.
    #[serde(default, skip_serializing_if = "is_false", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub gpu_jobs_only: bool,
}

/// The worker that claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Claimer"))]
pub struct WorkerRef {
    /// The worker's name. `pool-N` is reserved.
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub id: Box<str>,
    #[serde(default, deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::NAME_BYTES_MAX)))]
    pub host: Box<str>,
    #[serde(default, deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(range(max = u32::MAX)))]
    pub pid: u32,
    /// A random number per process, with which its leases can be evicted together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<u64>,
}

/// The free resources on a worker's machine. Absent or null means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Free"))]
pub struct FreeSpec {
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = 4_000_000), transform = schema::nullable))]
    pub cores: Option<Cores>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(transform = schema::nullable))]
    pub ram_mb: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(transform = schema::nullable))]
    pub disk_mb: Option<u64>,
    /// Jobs that need more time are not granted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(transform = schema::nullable))]
    pub time_s: Option<u64>,
}

impl ClaimRequest {
    /// The command for the core. The caller keeps `wait_ms`.
    pub fn into_queue(mut self) -> Result<Claim, Refusal> {
        check_worker("worker.id", &self.worker.id)?;
        self.check_options()?;

        let max = match self.max {
            Some(0) => return Err(Refusal::invalid("max", "must be at least 1")),
            max => max.unwrap_or(1),
        };
        let slots =
            max.checked_sub(self.prefetch).ok_or_else(|| Refusal::invalid("prefetch", "must be at most `max`"))?;
        let wanted = self.take_target(slots)?;

        Ok(Claim {
            rivals: Vec::new(),
            worker: self.worker.id,
            host: self.worker.host,
            pid: self.worker.pid,
            pool: false,
            wanted,
            kinds: self.kinds,
            resource_groups: self.resource_groups,
            max,
            lease_ms: self.lease_ms,
            start: self.start,
            free: self.free.map(Into::into),
            named_resources: self.named_resources.0,
            largest_first: self.largest_first,
            start_rerunnable: self.start_rerunnable,
            instance: self.worker.instance.unwrap_or(0),
            steps: self.steps || self.step_outcomes,
            step_outcomes: self.step_outcomes,
            credential_key: None,
            undo: self.undo,
            gpu_ids: self.gpu_ids,
            gpu_jobs_only: self.gpu_jobs_only,
        })
    }

    fn check_options(&self) -> Result<(), Refusal> {
        if self.wait_ms > WAIT_MS_MAX {
            return Err(Refusal::invalid("wait_ms", "must be at most 60000; claim again to wait longer"));
        }
        if self.any_state && self.ids.is_none() {
            return Err(Refusal::invalid("any_state", "this option requires `ids`"));
        }
        if self.prefetch > 0 && (self.ids.is_some() || !self.start || self.wait_ms > 0) {
            return Err(Refusal::invalid("prefetch", "this option requires `queues` and `start`, and no `wait_ms`"));
        }
        Ok(())
    }

    /// Takes the queues or the IDs. `slots` is the number of requested jobs that are not prefetched.
    fn take_target(&mut self, slots: u32) -> Result<ClaimTarget, Refusal> {
        match (self.queues.take(), self.ids.take()) {
            (Some(_), Some(_)) => Err(Refusal::invalid("ids", "expected queues or ids, not both")),
            (Some(queues), None) if queues.is_empty() => Err(Refusal::invalid("queues", "expected at least one queue")),
            (Some(queues), None) => {
                queues.iter().try_for_each(|queue| limits::check_queue("queues", queue))?;
                Ok(if self.prefetch > 0 { ClaimTarget::Ahead { queues, slots } } else { ClaimTarget::Queues(queues) })
            }
            (None, Some(ids)) if self.any_state => Ok(ClaimTarget::AnyState(ids)),
            (None, Some(ids)) => Ok(ClaimTarget::Ids(ids)),
            (None, None) => Err(Refusal::invalid("queues", "expected the queues to claim from, or the ids to claim")),
        }
    }
}

/// Rejects a blank worker ID and the IDs reserved for pools. The core checks the other naming rules.
pub(crate) fn check_worker(field: &str, id: &str) -> Result<(), Refusal> {
    if id.trim().is_empty() {
        return Err(Refusal::invalid(field, "expected a worker name"));
    }
    let is_pool = id.strip_prefix("pool-").is_some_and(|node| node.parse::<u64>().is_ok());
    if is_pool {
        let message = format!("{id} is reserved for a node's pool; choose another worker name");
        return Err(Refusal::invalid(field, message));
    }
    Ok(())
}

impl From<FreeSpec> for command::Free {
    fn from(free: FreeSpec) -> Self {
        Self {
            cores_milli: free.cores.map(|cores| cores.milli),
            ram_mb: free.ram_mb,
            disk_mb: free.disk_mb,
            time_s: free.time_s,
        }
    }
}

impl From<command::Free> for FreeSpec {
    fn from(free: command::Free) -> Self {
        Self {
            cores: free.cores_milli.map(|milli| Cores { milli }),
            ram_mb: free.ram_mb,
            disk_mb: free.disk_mb,
            time_s: free.time_s,
        }
    }
}

/// The granted jobs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClaimAnswer {
    pub jobs: Vec<ClaimedJob>,
    /// How long the claim waited. The leases count from the first try of the request plus this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
}

/// A job and its lease. For a claim by `ids`, an entry can instead explain why a job was not granted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Grant"))]
pub struct ClaimedJob {
    /// False if the job was not granted, and otherwise absent.
    #[serde(default = "yes", skip_serializing_if = "is_true")]
    pub ok: bool,
    pub job: ClaimedSummary,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub op: Option<ClaimedOp>,
    /// The lease ID, which each call about this job requires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
    /// The lease duration, counted from when the claim was sent, plus `waited_ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// Whether the job counts as started. Absent if false.
    #[serde(default, skip_serializing_if = "is_false")]
    pub started: bool,
    /// Why the job was not granted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorBody>,
    /// Present if the calls of this run can have a `receipt`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay: Option<crate::ReplayState>,
    /// The schedule that submitted the job. Absent for other jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Arc<str>>,
    /// Whether the command needs a credential, signed with the claim's `raftq-credential-key`. Absent if false.
    #[serde(default, skip_serializing_if = "is_false")]
    pub needs_credential: bool,
}

fn yes() -> bool {
    true
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_true(value: &bool) -> bool {
    *value
}

/// A job as the worker receives it.
///
/// The fields documented in docs/reference/worker-protocol.md are always present.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "GrantedJob"))]
pub struct ClaimedSummary {
    pub id: JobId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<Arc<str>>,
    #[serde(default)]
    pub name: Option<Box<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<i64>"))]
    pub priority: Option<Priority>,
    #[serde(default)]
    pub groups: Vec<Arc<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "unknown_fields::optional_needs")]
    pub needs: Option<NeedsSpec>,
    /// Null if the job has no metadata.
    #[serde(default)]
    pub meta: Option<Box<RawValue>>,
    /// The state that an earlier attempt saved, or null.
    #[serde(default)]
    pub checkpoint: Option<Box<RawValue>>,
    /// The results of the ops before this one, in order.
    #[serde(default)]
    pub results: Vec<Option<Box<RawValue>>>,
    /// Absent if false.
    #[serde(default, skip_serializing_if = "is_false")]
    pub keep_output: bool,
    /// The variables that the command inherits. Its own `env` overrides them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Variables>"))]
    pub environment: Option<Box<RawValue>>,
    /// Omitted if empty.
    #[serde(default, skip_serializing_if = "ResourceAmounts::is_empty")]
    #[cfg_attr(test, schemars(with = "schema::Resources"))]
    pub resources: ResourceAmounts,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<Arc<str>>,
    /// The failed attempts of the current op so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
    /// The retry limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    /// When the job was meant to start: its schedule's occurrence, its start time, or its submission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled_at: Option<WallMs>,
    /// How long the job can take to stop. Absent means five seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_ms: Option<u64>,
    /// The first page of the steps to replay. Absent if the op has no steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<StepPage>,
    /// Whether this run follows the protocol of step outcomes. Absent if false.
    #[serde(default, skip_serializing_if = "is_false")]
    pub step_outcomes: bool,
    /// With `step_outcomes`: whether a failure or a loss of this attempt could end the job. Absent if false.
    #[serde(default, skip_serializing_if = "is_false")]
    pub last_attempt: bool,
    /// Present if the steps without an outcome must fail with this cause instead of running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub final_run: Option<FinalRunView>,
    /// The GPUs that the job must use, from the claim's `gpu_ids`. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpus: Vec<Arc<str>>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_false(value: &bool) -> bool {
    !*value
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_zero(value: &u32) -> bool {
    *value == 0
}

/// The op to run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "GrantedOp"))]
pub struct ClaimedOp {
    /// The op's position, starting at 0.
    pub index: u32,
    pub kind: Arc<str>,
    /// As submitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub args: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Body>,
    /// The attempt number, starting at 1.
    pub attempts: u32,
    /// The time limit of each attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Whether the first attempt must empty the `stdout_file`, which has the output of a replaced job. Absent if false.
    #[serde(default, skip_serializing_if = "is_false")]
    pub replaces_stdout: bool,
    /// The absolute paths of the job's declared outputs. Every attempt must empty a `stdout_file` or `stderr_file` that
    /// is one of these files. Absent if the op has no such field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub declared_outputs: Vec<String>,
}
