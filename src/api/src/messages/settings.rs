//! Limit groups, the policy, the registry of workers.

use std::sync::Arc;

use raftq_types::settings::PolicySource;
use raftq_types::{
    command::{
        ClaimScope, Command, GpuHost, NO_QUEUE, PolicyChange, WorkerCapabilities, WorkerChange, WorkerRegistration,
    },
    job::{Json, KIND_SLEEP, is_command},
    limits::{self, CLAIM_MAX},
    refusal::Refusal,
};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use xxhash_rust::xxh3::xxh3_64;

use super::claim::{FreeSpec, check_worker};
#[cfg(test)]
use crate::openapi::{schema, untyped};
use crate::{
    NamedResources,
    json::{self, object},
};

/// The cluster policy. In a request, an absent field leaves the setting unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Policy"))]
pub struct PolicyRequest {
    /// The maximum number of live jobs.
    #[cfg_attr(test, schemars(range(max = limits::LIVE_JOBS_MAX_MAX)))]
    pub live_jobs_max: Option<u64>,
    /// How long after finishing a job is archived. Null means never.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX), transform = schema::nullable))]
    pub archive_after_ms: Option<Option<u64>>,
    /// How long after finishing an archived job is deleted. This setting lowers `archive_after_ms` if that value is
    /// higher or null. Null means never.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX), transform = schema::nullable))]
    pub delete_after_ms: Option<Option<u64>>,
    /// How long a leader can be unreachable before the next leader reruns the pool's jobs.
    #[cfg_attr(test, schemars(range(min = limits::POOL_TIMEOUT_MS_MIN, max = limits::POOL_TIMEOUT_MS_MAX)))]
    pub pool_timeout_ms: Option<u64>,
    /// Whether jobs that fit no known worker are put on hold.
    #[serde(rename = "bury_impossible")]
    pub hold_impossible: Option<bool>,
    /// A shell command to run when a job fails permanently or a schedule's occurrence submits no job. Null means none.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "given")]
    #[cfg_attr(test, schemars(length(max = limits::TEXT_BYTES_MAX), transform = schema::nullable))]
    pub on_failure_run: Option<Option<Arc<str>>>,
    /// The longest time for which a worker can delay a limit group. Longer delays are shortened.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX)))]
    pub limit_delay_max_ms: Option<u64>,
}

/// Distinguishes `null` from an absent field.
#[allow(clippy::option_option, reason = "absent leaves a setting, null ends it")]
pub(crate) fn given<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

impl From<PolicyRequest> for Command {
    fn from(request: PolicyRequest) -> Self {
        let change = PolicyChange {
            live_jobs_max: request.live_jobs_max,
            archive_after_ms: request.archive_after_ms,
            delete_after_ms: request.delete_after_ms,
            pool_timeout_ms: request.pool_timeout_ms,
            hold_impossible: request.hold_impossible,
            limit_delay_max_ms: request.limit_delay_max_ms,
        };
        match request.on_failure_run {
            None => Self::Policy(change),
            Some(command) => Self::PolicyAndFailureCommand(change, command),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyView {
    pub live_jobs_max: u64,
    pub archive_after_ms: Option<u64>,
    pub delete_after_ms: Option<u64>,
    #[serde(rename = "bury_impossible")]
    pub hold_impossible: bool,
    pub pool_timeout_ms: u64,
    #[serde(default)]
    pub on_failure_run: Option<Arc<str>>,
    pub limit_delay_max_ms: u64,
}

#[cfg(test)]
schema::same_as!(PolicyView, PolicyRequest);

impl PolicyView {
    pub fn new(state: &impl PolicySource) -> Self {
        let settings = state.settings();
        Self {
            live_jobs_max: settings.live_jobs_max,
            archive_after_ms: settings.archive_after_ms,
            delete_after_ms: settings.delete_after_ms,
            hold_impossible: settings.hold_impossible,
            pool_timeout_ms: state.pool_timeout_ms(),
            on_failure_run: state.failure_command().cloned(),
            limit_delay_max_ms: settings.longest_limit_delay_ms(),
        }
    }
}

/// A worker's registration. The worker resends it before it expires.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "WorkerEntry"))]
pub struct WorkerRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = u32::MAX)))]
    pub pid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The number of jobs that the worker runs concurrently.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = u32::MAX)))]
    pub slots: Option<u32>,
    /// The machine's capacity.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "object::optional")]
    pub resources: Option<FreeSpec>,
    /// A user-defined JSON object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Map<String, Value>>,
    /// The registration expires after this time unless the worker renews it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 1, max = limits::WORKER_TTL_MS_MAX), extend("default" = 60_000)))]
    pub ttl_ms: Option<u64>,
    /// A random value per process, so that a restart lifts the worker's exclusions. By default, `host` and `pid`
    /// identify the process.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "string_or_number")]
    #[cfg_attr(test, schemars(with = "Option<untyped::TextOrInteger>"))]
    pub instance: Option<String>,
    /// The worker's entire capacity, including the part that is in use.
    #[serde(skip_serializing_if = "NamedResources::is_empty")]
    pub named_resources: NamedResources,
    /// One stable ID for each GPU in `named_resources`, in the same order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<Arc<str>>,
    /// The `queues` of the worker's claims.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<Vec<schema::QueueName>>", length(max = 1_000)))]
    pub queues: Option<Vec<Arc<str>>>,
    /// The `kinds` of the worker's claims. Requires `queues`. By default, the worker accepts any kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(max = 1_000)))]
    pub kinds: Option<Vec<Arc<str>>>,
}

fn string_or_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        Value::Number(number) => Ok(Some(number.to_string())),
        _ => Err(serde::de::Error::custom("expected a string or a number")),
    }
}

/// A key in the `metadata` of a `raftq worker` that recently failed to store some command output.
pub const LOSES_OUTPUT: &str = "loses_output";

/// The default time without a heartbeat after which a worker's registration expires.
const WORKER_TTL_MS_DEFAULT: u64 = 60_000;

/// Returns the queues from which the worker runs commands, or the placeholder if there is none.
fn declared_command_queues(claims: &ClaimScope) -> Vec<Arc<str>> {
    let is_built_in = |kind: &Arc<str>| is_command(kind) || **kind == *KIND_SLEEP;
    let runs_commands = claims.kinds.as_ref().is_none_or(|kinds| kinds.iter().any(is_built_in));
    if runs_commands && !claims.queues.is_empty() {
        claims.queues.iter().cloned().collect()
    } else {
        vec![NO_QUEUE.into()]
    }
}

impl WorkerRequest {
    pub fn into_queue(mut self, id: Arc<str>) -> Result<WorkerChange, Refusal> {
        check_worker("id", &id)?;

        let ttl_ms = Some(self.ttl_ms.take().unwrap_or(WORKER_TTL_MS_DEFAULT));
        let resources = self.resources.map(Into::into);
        let capabilities = self.take_capabilities();
        capabilities.named_resources.check()?;
        let gpu_ids = std::mem::take(&mut self.gpu_ids);
        let gpu_host = GpuHost::of_worker(self.host.as_deref().unwrap_or_default(), &gpu_ids, self.gpu_uuids());
        let claims = self.take_claims()?;

        // The fields that were not taken above become the worker's metadata.
        let info = json::big_numbers::restore_numbers(serde_json::to_string(&self).expect("plain JSON"));
        json::check(&info).map_err(|message| Refusal::invalid("metadata", message))?;
        let info = Json(info.into());

        let queues = match &claims {
            Some(claims) => Some(declared_command_queues(claims)),
            None => self.command_queues().or_else(|| self.excludes_commands().then(|| vec![NO_QUEUE.into()])),
        };
        let queues = queues.unwrap_or_default();

        let registration =
            WorkerRegistration { id, info, ttl_ms, resources, queues, capabilities, gpu_ids, claims, gpu_host };
        Ok(WorkerChange::Register(Box::new(registration)))
    }

    fn gpu_uuids(&self) -> Vec<Arc<str>> {
        let uuids = self.metadata.as_ref().and_then(|metadata| metadata.get("gpu_hardware")?.get("uuids")?.as_array());
        uuids.into_iter().flatten().filter_map(Value::as_str).map(Arc::from).collect()
    }

    fn take_claims(&mut self) -> Result<Option<Arc<ClaimScope>>, Refusal> {
        let kinds = self.kinds.take();
        let Some(queues) = self.queues.take() else {
            return kinds.map_or(Ok(None), |_| Err(Refusal::invalid("kinds", "this option requires `queues`")));
        };
        limits::check_count("queues", queues.len(), CLAIM_MAX as usize)?;
        queues.iter().try_for_each(|queue| limits::check_queue("queues", queue))?;
        limits::check_count("kinds", kinds.as_ref().map_or(0, Vec::len), CLAIM_MAX as usize)?;
        kinds.iter().flatten().try_for_each(|kind| limits::check_name("kinds", kind))?;
        let kinds = kinds.map(|kinds| kinds.into_iter().collect());
        Ok(Some(Arc::new(ClaimScope { queues: queues.into_iter().collect(), kinds })))
    }

    /// Removes the fields that the registry stores as typed facts. Without an `instance`, the host and the process ID
    /// identify the process.
    fn take_capabilities(&mut self) -> WorkerCapabilities {
        let instance = self.instance.take().unwrap_or_else(|| {
            format!("{}:{}", self.host.as_deref().unwrap_or_default(), self.pid.unwrap_or_default())
        });
        WorkerCapabilities {
            named_resources: std::mem::take(&mut self.named_resources).0,
            instance: xxh3_64(instance.as_bytes()),
            exposes_the_node: false,
        }
    }

    /// Returns whether this is a Python worker that lists its kinds and handles none of raftq's built-in kinds.
    fn excludes_commands(&self) -> bool {
        let metadata = self.metadata.as_ref().filter(|_| self.kind.as_deref() == Some("python"));
        let kinds = metadata.and_then(|metadata| metadata.get("kinds")?.as_array());
        let is_own = |kind: &str| is_command(kind) || kind == KIND_SLEEP;
        kinds.is_some_and(|kinds| !kinds.iter().filter_map(Value::as_str).any(is_own))
    }

    /// Returns the queues from which `raftq worker` or `raftq runners` runs commands. They are unknown for others.
    fn command_queues(&self) -> Option<Vec<Arc<str>>> {
        let metadata = self.metadata.as_ref().filter(|_| matches!(self.kind.as_deref(), Some("runner" | "runners")))?;
        let texts = |name: &str| {
            let list = metadata.get(name)?.as_array()?;
            Some(list.iter().filter_map(Value::as_str).map(Arc::from).collect::<Vec<Arc<str>>>())
        };
        let runs_commands = texts("kinds").is_none_or(|kinds| kinds.iter().any(|kind| is_command(kind)));
        // A claim cannot list more queues than this.
        texts("queues").filter(|queues| runs_commands && (1..=CLAIM_MAX as usize).contains(&queues.len()))
    }
}
