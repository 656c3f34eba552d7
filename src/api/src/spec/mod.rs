//! A spec and its ops as a submitter writes them (docs/reference/jobs.md, Job specs).
//!
//! Every field is optional, and an absent one has its default. An op's arguments are in `args`, or `exec` and `sleep`
//! have them as fields of the op or of the job. One flat type covers all forms, because serde's tagged and flattened
//! types would copy every value first.

pub mod command_key;
pub mod legacy_key;
// Small modules that several others use.
pub mod exec_args;
pub mod from_model;
pub mod inline_environment;
mod limit_groups;
pub(crate) mod op_args;
pub mod parameters;
pub(crate) mod python_call;
pub mod redact;
pub mod resources;
pub mod run_as;
mod submit_dir;
pub(crate) mod to_model;

use std::{collections::BTreeMap, fmt, sync::Arc};

#[cfg(test)]
use raftq_types::limits;
use raftq_types::{
    ids::JobId,
    job::{FinalStatuses, JobRef, OnConflict, OnFailure, Status},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser::SerializeSeq};
use serde_json::{Number, value::RawValue};

use self::resources::ResourceAmounts;
use super::json::{
    number::{Cores, Priority, float_to_integer},
    object,
};
#[cfg(test)]
use crate::openapi::schema;

/// A job to submit. A job with one op can have the op's fields directly, instead of `ops`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Spec {
    /// The queue from which workers claim the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::QueueName>", extend("default" = "default")))]
    pub queue: Option<Arc<str>>,
    /// A label for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub name: Option<Box<str>>,
    /// The groups that the job belongs to.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(with = "Vec<schema::Name>", length(max = limits::GROUPS_MAX)))]
    pub groups: Vec<Arc<str>>,
    /// Jobs with similar resource usage, which raftq learns from their runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub resource_group: Option<Arc<str>>,
    /// The job's priority within the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("default" = 0)))]
    pub priority: Option<Priority>,
    /// Only one live job may have this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub unique: Option<Arc<str>>,
    /// With `start`, a job that has started no longer holds the key against this submission.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("default" = "end")))]
    pub unique_until: Option<UniqueUntil>,
    /// The default is `retry_failed`, but `add_if_failed` in a schedule, and `keep` for a child or with a signal. `replace` and `skip_succeeded` require `unique`.
    ///
    /// Like `unique_until`, this option is not stored with the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_conflict: Option<OnConflict>,
    /// The party on whose behalf the job runs. Tenants take turns in a fair queue. The default is the submitting user.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub tenant: Option<Arc<str>>,
    /// Puts the job on hold once this many jobs of one of its groups have failed. Requires a group.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 1, max = u32::MAX)))]
    pub max_fails: Option<u32>,
    /// Limit groups, as NAME, NAME:MAX or NAME:RATE, such as `smtp:3` and `smtp:5/s`. The last colon starts the limit.
    /// A bare NAME must have a limit already. An operator's value applies, or else the strictest that was submitted.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::LIMITS_PER_JOB_MAX), inner(length(min = 1))))]
    pub limits: Vec<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "object::optional")]
    pub needs: Option<NeedsSpec>,
    /// Named resources, such as `gpu`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(with = "schema::Resources"))]
    pub resources: ResourceAmounts,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::NeedsOverride>", extend("default" = 0)))]
    pub needs_override: Option<u8>,
    /// How long a lease lasts without a renewal.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 100, max = 86_400_000), extend("default" = 60_000)))]
    pub lease_ms: Option<u64>,
    /// What happens if the job fails with no retries left. The default is bury, or error for a job with several ops.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<OnFailure>,
    /// A shell command to run if the job fails permanently, instead of the cluster's command. An empty string disables
    /// the command.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Text>"))]
    pub on_failure_run: Option<Arc<str>>,
    /// The spec of a job to submit whenever this job fails permanently. That job depends on the failed job. It cannot
    /// be a command, or have `depends`, `unique`, `as`, `on_failure_run` or `on_failure_job`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Object>"))]
    pub on_failure_job: Option<Box<RawValue>>,
    /// Whether the job runs again if the worker is lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("default" = true)))]
    pub rerun_on_loss: Option<bool>,
    /// The number of retries after failures.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::RETRIES_MAX), extend("default" = 0)))]
    pub retries: Option<u32>,
    /// The maximum number of lost attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::RETRIES_MAX), extend("default" = 3)))]
    pub lost_limit: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "object::optional")]
    pub backoff: Option<Backoff>,
    /// A failed attempt that ran longer than this is not retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX)))]
    pub no_retry_after_ms: Option<u64>,
    /// The delay before the first attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX)))]
    pub delay_ms: Option<u64>,
    /// The earliest start time, in milliseconds since 1970. A ten-digit value is interpreted as seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = schema::NUMBER_MAX)))]
    pub run_at_ms: Option<u64>,
    /// A user-defined JSON object of at most 16 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Object>"))]
    pub meta: Option<Box<RawValue>>,
    /// The job's position in an array or a table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<i64>,
    /// The job's row of a table: a JSON object of at most 16 KiB. It describes the job, and is not passed to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Object>"))]
    pub params: Option<Box<RawValue>>,
    /// A comment for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Text>"))]
    pub comment: Option<Box<str>>,
    /// Why the job was submitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Text>"))]
    pub reason: Option<Box<str>>,
    /// How many seconds the job can take to stop after its time limit, a cancellation or a worker's shutdown.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 0, max = 86_400), extend("default" = 5)))]
    pub grace_s: Option<Number>,
    /// Retains the start of the output after a success, in addition to the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub keep_output: Option<bool>,
    /// The submitter's environment, which commands inherit. Jobs with the same environment share one stored copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub environment: Option<BTreeMap<String, String>>,
    /// The name by which other jobs in the list refer to this job.
    #[serde(rename = "as", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub batch_name: Option<Box<str>>,
    /// The job's steps, in order.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "object::optional_list")]
    #[cfg_attr(test, schemars(length(min = 1, max = limits::OPS_MAX)))]
    pub ops: Option<Vec<OpSpec>>,
    // The fields up to `sleep` are the short form of a job with one op.
    /// The jobs that must finish first.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::DEPENDS_MAX)))]
    pub depends: Vec<Depends>,
    /// The type of work. The built-in pool runs `exec` and `sleep`. Other kinds go to the workers that claim them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub kind: Option<Arc<str>>,
    /// The arguments, as any JSON value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub args: Option<Box<RawValue>>,
    /// The input as text or bytes, instead of `args`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<Body>,
    /// A program and its arguments.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1), inner(length(max = 131_071))))]
    pub argv: Option<Vec<String>>,
    /// A shell command, instead of `argv`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub shell: Option<String>,
    /// The directory in which the command runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(pattern("^/")))]
    pub cwd: Option<String>,
    /// The command's environment variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env: Option<BTreeMap<String, String>>,
    /// The file that the command reads as standard input.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub stdin_file: Option<String>,
    /// The file to which standard output is appended, instead of being stored with the job. %j is replaced by the job
    /// ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub stdout_file: Option<String>,
    /// Like `stdout_file`, for standard error.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub stderr_file: Option<String>,
    /// The time limit of each attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 0.001, max = limits::TIME_S_MAX)))]
    pub timeout_s: Option<Number>,
    /// The command's memory limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub max_ram_mb: Option<u64>,
    /// A file with more variables, on the machine that runs the command. The cluster does not store the contents.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub env_file: Option<String>,
    /// The user that runs the command, if the machine allows this user. A token's `run_as` takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub run_as: Option<String>,
    /// Whether the command can call raftq and submit jobs as its submitter. Set it to false for untrusted code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credential: Option<bool>,
    /// Seconds to sleep, instead of running a command.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 0, max = 31_536_000)))]
    pub sleep: Option<Number>,
    /// The start deadline. The job fails with the reason `expired` if its first op still waits for an attempt this
    /// long after the submission.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX)))]
    pub expire_ms: Option<u64>,
    /// Like `expire_ms`, for each op after the first. Null means that an op has no deadline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub later_expire_ms: Option<Vec<Option<u64>>>,
}

/// One step of a job. An op has one of `argv`, `shell`, `sleep`, `body` or `kind`.
///
/// The command fields are duplicated in [`Spec`], because serde's `flatten` would copy each value and a macro cannot
/// expand to fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Op"))]
#[cfg_attr(test, schemars(transform = schema::alias("seconds", "sleep")))]
pub struct OpSpec {
    /// The type of work. The built-in pool runs `exec` and `sleep`. Other kinds go to the workers that claim them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub kind: Option<Arc<str>>,
    /// Overrides the job's priority for this op.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<Priority>,
    /// The jobs that must finish first.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(length(max = limits::DEPENDS_MAX)))]
    pub depends: Vec<Depends>,
    /// The arguments, as any JSON value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub args: Option<Box<RawValue>>,
    /// The input as text or bytes, instead of `args`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<Body>,
    /// A program and its arguments.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1), inner(length(max = 131_071))))]
    pub argv: Option<Vec<String>>,
    /// A shell command, instead of `argv`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub shell: Option<String>,
    /// The directory in which the command runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(pattern("^/")))]
    pub cwd: Option<String>,
    /// The command's environment variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub env: Option<BTreeMap<String, String>>,
    /// The file that the command reads as standard input.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub stdin_file: Option<String>,
    /// The file to which standard output is appended, instead of being stored with the job. %j is replaced by the job
    /// ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub stdout_file: Option<String>,
    /// Like `stdout_file`, for standard error.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub stderr_file: Option<String>,
    /// The time limit of each attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 0.001, max = limits::TIME_S_MAX)))]
    pub timeout_s: Option<Number>,
    /// The command's memory limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub max_ram_mb: Option<u64>,
    /// A file with more variables, on the machine that runs the command. The cluster does not store the contents.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub env_file: Option<String>,
    /// The user that runs the command, if the machine allows this user. A token's `run_as` takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(length(min = 1)))]
    pub run_as: Option<String>,
    /// Whether the command can call raftq and submit jobs as its submitter. Set it to false for untrusted code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credential: Option<bool>,
    /// Seconds to sleep, instead of running a command.
    #[serde(skip_serializing_if = "Option::is_none", alias = "seconds")]
    #[cfg_attr(test, schemars(range(min = 0, max = 31_536_000)))]
    pub sleep: Option<Number>,
}

/// A job's resource requests. The requests determine placement and are not enforced as limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Needs"))]
pub struct NeedsSpec {
    /// At most three decimals.
    #[serde(deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(range(max = limits::CORES_MILLI_MAX / 1_000)))]
    pub cores: Cores,
    #[serde(deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(range(max = limits::RAM_MB_MAX)))]
    pub ram_mb: u64,
    #[serde(deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(range(max = limits::DISK_MB_MAX)))]
    pub disk_mb: u64,
    /// The expected run time.
    #[serde(deserialize_with = "object::or_absent")]
    #[cfg_attr(test, schemars(range(max = limits::TIME_S_MAX)))]
    pub time_s: u64,
}

/// The delay before a retry, which doubles with each retry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Backoff {
    /// The first delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX), extend("default" = 30_000)))]
    pub base_ms: Option<u64>,
    /// The maximum delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX), extend("default" = 1_800_000)))]
    pub cap_ms: Option<u64>,
}

/// Until when a job keeps its unique key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum UniqueUntil {
    Start,
    End,
}

/// An opaque body: text, or `{"base64": "..."}`. It is returned in the same form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    Text(Box<str>),
    Binary(Vec<u8>),
}

#[cfg(test)]
schema::implement!(Body as "Body", |generator| serde_json::json!({
    "description": "Text, or base64-encoded bytes. The body is returned in the same form.",
    "oneOf": [{ "type": "string" }, generator.subschema_for::<Base64>()],
}));

/// `[job, [outcomes]]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Depends {
    pub on: JobRef,
    pub accept: FinalStatuses,
}

#[cfg(test)]
schema::implement!(Depends as "Depends", |_| serde_json::json!({
    "description": "A job or a group, and the accepted outcomes. For a job, the default is succeeded and \
        failed. For a group, the default is any outcome. A group ends as failed if a member failed, \
        else as canceled if a member was canceled, else as succeeded. The statuses success and error mean the \
        same as succeeded and failed, and responses use them.",
    "type": "array",
    "minItems": 1,
    "maxItems": 2,
    "prefixItems": [
        {
            "description": "A job ID, -k for the kth preceding job in the list, \"@name\" for the job in the list \
                whose `as` is this name, or \"group:name\" for the group's previously submitted jobs.",
            "oneOf": [{ "type": "integer", "format": "int64" }, { "type": "string", "pattern": "^(@|group:)." }],
        },
        { "type": "array", "items": { "enum": ["succeeded", "failed", "canceled", "success", "error"] } },
    ],
}));

impl Serialize for Body {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use base64::{Engine, engine::general_purpose::STANDARD};
        match self {
            Body::Text(text) => serializer.serialize_str(text),
            Body::Binary(bytes) => Base64 { base64: STANDARD.encode(bytes) }.serialize(serializer),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
struct Base64 {
    base64: String,
}

impl<'de> Deserialize<'de> for Body {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(BodyVisitor)
    }
}

struct BodyVisitor;

impl<'de> de::Visitor<'de> for BodyVisitor {
    type Value = Body;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, or {\"base64\": \"...\"}")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Body, E> {
        Ok(Body::Text(text.into()))
    }

    fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<Body, A::Error> {
        use base64::{Engine, engine::general_purpose::STANDARD};
        let Base64 { base64 } = Base64::deserialize(de::value::MapAccessDeserializer::new(map))?;
        STANDARD.decode(base64).map(Body::Binary).map_err(|error| de::Error::custom(format!("invalid base64: {error}")))
    }
}

impl Serialize for Depends {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut pair = serializer.serialize_seq(Some(2))?;
        match &self.on {
            JobRef::Id(id) => pair.serialize_element(id)?,
            JobRef::Back(back) => pair.serialize_element(&-i64::from(*back))?,
            JobRef::Named(name) => pair.serialize_element(&format!("@{name}"))?,
            JobRef::Group(name) => pair.serialize_element(&format!("{GROUP}{name}"))?,
        }
        pair.serialize_element(&status_names(self.accept))?;
        pair.end()
    }
}

fn status_names(accept: FinalStatuses) -> Vec<&'static str> {
    [(Status::Success, accept.success), (Status::Error, accept.error), (Status::Canceled, accept.canceled)]
        .into_iter()
        .filter_map(|(status, listed)| listed.then_some(status.name()))
        .collect()
}

impl<'de> Deserialize<'de> for Depends {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(DependsVisitor)
    }
}

struct DependsVisitor;

impl<'de> de::Visitor<'de> for DependsVisitor {
    type Value = Depends;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[job, [outcomes]]")
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut pair: A) -> Result<Depends, A::Error> {
        let Some(DependencyTarget(on)) = pair.next_element()? else {
            return Err(de::Error::custom("expected [job, [outcomes]]"));
        };
        let accept = pair.next_element::<Vec<Box<str>>>()?.unwrap_or_default();
        if pair.next_element::<de::IgnoredAny>()?.is_some() {
            return Err(de::Error::custom("expected [job, [outcomes]] with no further elements"));
        }
        Ok(Depends { on, accept: parse_accepted_statuses(&accept).map_err(de::Error::custom)? })
    }
}

fn parse_accepted_statuses(names: &[Box<str>]) -> Result<FinalStatuses, String> {
    let mut accept = FinalStatuses::default();
    for name in names {
        match Status::parse_outcome(name) {
            Some(Status::Success) => accept.success = true,
            Some(Status::Error) => accept.error = true,
            Some(Status::Canceled) => accept.canceled = true,
            _ => return Err(format!("invalid outcome '{name}': expected succeeded, failed or canceled")),
        }
    }
    Ok(accept)
}

/// The prefix of a group name in a dependency.
const GROUP: &str = "group:";

/// The first element of a dependency.
struct DependencyTarget(JobRef);

impl<'de> Deserialize<'de> for DependencyTarget {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DependencyTargetVisitor)
    }
}

struct DependencyTargetVisitor;

impl de::Visitor<'_> for DependencyTargetVisitor {
    type Value = DependencyTarget;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a job ID, -k for the kth preceding job in this batch, \"@name\" or \"group:name\"")
    }

    fn visit_u64<E: de::Error>(self, id: u64) -> Result<DependencyTarget, E> {
        match id {
            0 => Err(E::custom("job IDs start at 1")),
            id => Ok(DependencyTarget(JobRef::Id(JobId(id)))),
        }
    }

    fn visit_i64<E: de::Error>(self, back: i64) -> Result<DependencyTarget, E> {
        match u32::try_from(back.unsigned_abs()) {
            Ok(back) => Ok(DependencyTarget(JobRef::Back(back))),
            Err(_) => Err(E::custom("the relative position is out of range")),
        }
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<DependencyTarget, E> {
        match float_to_integer(number) {
            Some(id) if id >= 0 => self.visit_u64(id as u64),
            Some(back) => self.visit_i64(back),
            None => Err(E::invalid_type(de::Unexpected::Float(number), &self)),
        }
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<DependencyTarget, E> {
        match name.strip_prefix('@') {
            Some(name) if !name.is_empty() => Ok(DependencyTarget(JobRef::Named(name.into()))),
            _ => match name.strip_prefix(GROUP) {
                Some(group) => Ok(DependencyTarget(JobRef::Group(group.into()))),
                None => Err(E::custom("expected \"@name\" for a job of the same batch, or \"group:name\" for a group")),
            },
        }
    }
}
