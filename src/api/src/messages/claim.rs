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

use crate::{
    error::ErrorBody,
    json::{
        number::{Cores, Priority},
        object,
    },
    spec::{
        Body, NeedsSpec,
        resources::{NamedResources, ResourceAmounts},
    },
};

/// The longest time that a request can wait for work or for a change (docs/reference/worker-protocol.md, Claim).
/// Proxies and clients drop connections that are idle for longer.
pub const WAIT_MS_MAX: u64 = 60_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClaimRequest {
    #[serde(deserialize_with = "object::object")]
    pub worker: WorkerRef,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queues: Option<Vec<Arc<str>>>,
    /// Claims exactly these jobs. Excludes `queues`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<JobId>>,
    /// With `ids`: takes delayed and buried jobs as well, and those of paused queues.
    #[serde(default, skip_serializing_if = "is_false", deserialize_with = "object::or_absent")]
    pub any_state: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kinds: Option<Vec<Arc<str>>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_groups: Option<Vec<Arc<str>>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    #[serde(default, deserialize_with = "object::or_absent")]
    pub wait_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    #[serde(default, deserialize_with = "object::or_absent")]
    pub start: bool,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "object::optional")]
    pub free: Option<FreeSpec>,
    /// The named resources that are available now. Older nodes reject this field and `largest_first`.
    #[serde(default, skip_serializing_if = "NamedResources::is_empty")]
    pub named_resources: NamedResources,
    /// Prefers jobs that use a large part of `free` over jobs that are earlier in the queue.
    #[serde(default, skip_serializing_if = "is_false", deserialize_with = "object::or_absent")]
    pub largest_first: bool,
    /// How many of the `max` jobs would have to wait for a slot. Older nodes reject this field.
    #[serde(default, skip_serializing_if = "is_zero", deserialize_with = "object::or_absent")]
    pub prefetch: u32,
}

/// The worker that claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WorkerRef {
    pub id: Box<str>,
    #[serde(default, deserialize_with = "object::or_absent")]
    pub host: Box<str>,
    #[serde(default, deserialize_with = "object::or_absent")]
    pub pid: u32,
}

/// The free resources on the worker's machine. An absent field means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct FreeSpec {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cores: Option<Cores>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ram_mb: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_mb: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_s: Option<u64>,
}

impl ClaimRequest {
    /// The command for the core. The caller keeps `wait_ms`.
    pub fn into_queue(self) -> Result<Claim, Refusal> {
        check_worker("worker.id", &self.worker.id)?;
        if self.wait_ms > WAIT_MS_MAX {
            return Err(Refusal::invalid("wait_ms", "must be at most 60000; claim again to wait longer"));
        }
        if self.any_state && self.ids.is_none() {
            return Err(Refusal::invalid("any_state", "this option requires `ids`"));
        }
        if self.prefetch > 0 && (self.ids.is_some() || !self.start || self.wait_ms > 0) {
            return Err(Refusal::invalid("prefetch", "this option requires `queues` and `start`, and no `wait_ms`"));
        }
        let max = match self.max {
            Some(0) => return Err(Refusal::invalid("max", "must be at least 1")),
            max => max.unwrap_or(1),
        };
        let slots =
            max.checked_sub(self.prefetch).ok_or_else(|| Refusal::invalid("prefetch", "must be at most `max`"))?;
        let wanted = match (self.queues, self.ids) {
            (Some(_), Some(_)) => return Err(Refusal::invalid("ids", "expected queues or ids, not both")),
            (Some(queues), None) if queues.is_empty() => {
                return Err(Refusal::invalid("queues", "expected at least one queue"));
            }
            (Some(queues), None) => {
                queues.iter().try_for_each(|queue| limits::check_queue("queues", queue))?;
                if self.prefetch > 0 { ClaimTarget::Ahead { queues, slots } } else { ClaimTarget::Queues(queues) }
            }
            (None, Some(ids)) if self.any_state => ClaimTarget::AnyState(ids),
            (None, Some(ids)) => ClaimTarget::Ids(ids),
            (None, None) => {
                return Err(Refusal::invalid("queues", "expected the queues to claim from, or the ids to claim"));
            }
        };
        Ok(Claim {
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
        })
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

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClaimAnswer {
    pub jobs: Vec<ClaimedJob>,
}

/// One granted lease. If the claim named `ids`, it may also be the reason why one was not granted (`ok` is false).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClaimedJob {
    #[serde(default = "yes", skip_serializing_if = "is_true")]
    pub ok: bool,
    pub job: ClaimedSummary,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub op: Option<ClaimedOp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorBody>,
}

fn yes() -> bool {
    true
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_true(value: &bool) -> bool {
    *value
}

/// The job as its worker receives it. The fields documented in docs/reference/worker-protocol.md are always present.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClaimedSummary {
    pub id: JobId,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<Arc<str>>,
    #[serde(default)]
    pub name: Option<Box<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<Priority>,
    #[serde(default)]
    pub groups: Vec<Arc<str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs: Option<NeedsSpec>,
    #[serde(default)]
    pub meta: Option<Box<RawValue>>,
    #[serde(default)]
    pub checkpoint: Option<Box<RawValue>>,
    /// The results of the ops before this one, in order.
    #[serde(default)]
    pub results: Vec<Option<Box<RawValue>>>,
    #[serde(default, skip_serializing_if = "is_false")]
    pub keep_output: bool,
    /// The variables that the command inherits. Its own `env` overrides them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "ResourceAmounts::is_empty")]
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
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_false(value: &bool) -> bool {
    !*value
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_zero(value: &u32) -> bool {
    *value == 0
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClaimedOp {
    pub index: u32,
    pub kind: Arc<str>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub args: Option<Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Body>,
    pub attempts: u32,
}
