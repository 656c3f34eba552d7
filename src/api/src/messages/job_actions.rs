//! Verbs on one job, archiving, and the replicated settings.

use std::{collections::BTreeMap, fmt, sync::Arc};

use super::{
    retention::{DeleteAfter, QueueRetentionView},
    settings::given,
};
use crate::{JobState, MaybeKnown};
#[cfg(test)]
use raftq_types::limits;
use raftq_types::{
    applied,
    command::{CancelHow, Command},
    ids::{Index, JobId, WallMs},
    job::Status,
    refusal::Refusal,
    retention::RetentionChange,
    settings,
    totals::Ends,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

#[cfg(test)]
use crate::openapi::{schema, untyped};
use crate::{
    json::number::{Priority, float_to_integer},
    spec::Depends,
};

/// The options of a cancel.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Cancel"))]
pub struct CancelRequest {
    /// Stops a running command.
    pub kill: bool,
    /// Lets the running op finish first.
    pub after_op: bool,
    /// Like `kill`, and also skips or stops the undos of a workflow.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Text>"))]
    pub reason: Option<Box<str>>,
}

impl CancelRequest {
    pub fn how(&self) -> Result<CancelHow, Refusal> {
        match (self.kill, self.after_op) {
            (_, true) if self.force => Err(Refusal::invalid("after_op", "expected force or after_op, not both")),
            _ if self.force => Ok(CancelHow::Force),
            (true, true) => Err(Refusal::invalid("after_op", "expected kill or after_op, not both")),
            (true, false) => Ok(CancelHow::Kill),
            (false, true) => Ok(CancelHow::AfterOp),
            (false, false) => Ok(CancelHow::Waiting),
        }
    }
}

/// The options of a retry. The body is optional.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Retry"))]
pub struct RetryRequest {
    /// Runs this step of a workflow again, and all steps that were recorded after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub from_step: Option<Arc<str>>,
    /// Lets a diverged workflow continue with the deployed code, which need not repeat the steps so far.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_code: bool,
}

impl RetryRequest {
    /// Returns the command that retries this job.
    #[doc(hidden)]
    pub fn into_command(self, id: JobId) -> Result<Command, Refusal> {
        match (self.from_step, self.accept_code) {
            (Some(_), true) => Err(Refusal::invalid("accept_code", "expected from_step or accept_code, not both")),
            (Some(step), false) => Ok(Command::RetryFrom { id, step }),
            (None, true) => Ok(Command::AcceptCode { ids: vec![id] }),
            (None, false) => Ok(Command::Requeue { ids: vec![id] }),
        }
    }
}

/// The options of a deletion. The body is optional.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Delete"))]
pub struct DeleteRequest {
    /// Also deletes a workflow that has pending undos, which then never run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

impl DeleteRequest {
    #[doc(hidden)]
    pub fn into_command(self, ids: Vec<JobId>) -> Command {
        if self.force { Command::ForceDelete { ids } } else { Command::Delete { ids } }
    }
}

/// A new priority.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SetPriority"))]
pub struct PriorityRequest {
    pub priority: Priority,
}

/// Why a job is put on hold.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Bury"))]
pub struct HoldRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Text>"))]
    pub reason: Option<Box<str>>,
}

/// How the copy differs from the original. The body is optional.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Rerun"))]
#[cfg_attr(test, schemars(transform = schema::add_fields::<untyped::RerunChanges>))]
pub struct RerunRequest {
    /// What the new job waits for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(length(max = limits::DEPENDS_MAX)))]
    pub depends: Vec<Depends>,
}

/// No fields. The body is optional.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(extend("properties" = {})))]
pub struct Nothing {}

/// The response to an action on one job.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JobAnswer {
    pub job: JobBrief,
    /// False if there was nothing to do.
    pub changed: bool,
    /// For a cancel: the other jobs that end too, because they depend on a canceled job. Omitted if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependents: Vec<JobId>,
    /// For a signal: the state of the job that has accepted it. A failed job reads no signal until it is retried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MaybeKnown<JobState>>,
    /// For a signal: the `after` parameter with which to read the reply from the job's stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream_after: Option<u64>,
    /// For a delete: the unfinished job as which the deleted job's workflow goes on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latest_continuation: Option<JobId>,
}

/// A job's status after a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JobBrief {
    pub id: JobId,
    pub status: StatusName,
    pub version: Index,
    /// The state that goes with `status`. Absent if the node cannot tell which of two states the job had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MaybeKnown<JobState>>,
}

impl JobAnswer {
    /// Creates a response without the fields that only some actions have.
    pub fn new(job: JobBrief, changed: bool) -> Self {
        Self { job, changed, dependents: Vec::new(), state: None, stream_after: None, latest_continuation: None }
    }
}

impl From<applied::JobBrief> for JobAnswer {
    fn from(brief: applied::JobBrief) -> Self {
        let job = JobBrief { id: brief.id, status: StatusName(brief.status), version: brief.version, state: None };
        Self::new(job, brief.changed)
    }
}

/// A status, serialized as its public name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusName(pub Status);

#[cfg(test)]
schema::implement!(StatusName as "Status", |_| serde_json::json!({
    "description": "The status of a job. The last three are final.",
    "type": "string",
    "enum": Status::ALL.map(Status::name),
}));

/// The status with this name.
pub fn parse_status(name: &str) -> Option<Status> {
    Status::ALL.into_iter().find(|status| status.name() == name)
}

/// Returns the statuses that a word matches, either by name or as a common alias.
pub fn statuses_meant(word: &str) -> Vec<Status> {
    match word {
        "failed" => vec![Status::Suspended, Status::Error],
        "waiting" | "pending" => vec![Status::Queued, Status::Delayed, Status::Blocked],
        "succeeded" => vec![Status::Success],
        "cancelled" => vec![Status::Canceled],
        name => parse_status(name).into_iter().collect(),
    }
}

impl fmt::Display for StatusName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.name())
    }
}

impl Serialize for StatusName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.name())
    }
}

impl<'de> Deserialize<'de> for StatusName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = Box::<str>::deserialize(deserializer)?;
        let unknown = || de::Error::custom(format!("invalid job status '{name}'"));
        parse_status(&name).map(Self).ok_or_else(unknown)
    }
}

/// The finished jobs to archive: by age, or all.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Archive"))]
pub struct ArchiveRequest {
    /// The minimum time since the job finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_s: Option<ArchiveAge>,
    /// Archives all finished jobs, regardless of age.
    pub all: bool,
    /// The maximum number of jobs to archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 1, max = limits::AUTOARCHIVE_CHUNK), extend("default" = 1_000)))]
    pub limit: Option<u32>,
    /// The `next` cursor from the previous response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Box<str>>,
}

/// The number of seconds since the job finished, or `"all"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveAge {
    Seconds(u64),
    All,
}

#[cfg(test)]
schema::implement!(ArchiveAge, |_| serde_json::json!({
    "oneOf": [{ "type": "integer", "format": "int64", "minimum": 0 }, { "const": "all" }],
}));

impl Serialize for ArchiveAge {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            ArchiveAge::Seconds(seconds) => serializer.serialize_u64(*seconds),
            ArchiveAge::All => serializer.serialize_str("all"),
        }
    }
}

impl<'de> Deserialize<'de> for ArchiveAge {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AgeVisitor)
    }
}

struct AgeVisitor;

impl de::Visitor<'_> for AgeVisitor {
    type Value = ArchiveAge;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an integer number of seconds, or \"all\"")
    }

    fn visit_u64<E: de::Error>(self, seconds: u64) -> Result<ArchiveAge, E> {
        Ok(ArchiveAge::Seconds(seconds))
    }

    fn visit_f64<E: de::Error>(self, seconds: f64) -> Result<ArchiveAge, E> {
        let whole = float_to_integer(seconds).and_then(|seconds| u64::try_from(seconds).ok());
        whole.map(ArchiveAge::Seconds).ok_or_else(|| E::invalid_type(de::Unexpected::Float(seconds), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<ArchiveAge, E> {
        match text {
            "all" => Ok(ArchiveAge::All),
            _ => Err(E::invalid_value(de::Unexpected::Str(text), &self)),
        }
    }
}

/// The default number of jobs archived per chunk.
const ARCHIVE_LIMIT_DEFAULT: u32 = 1_000;

impl ArchiveRequest {
    pub fn into_queue(self) -> Result<raftq_types::command::Autoarchive, Refusal> {
        let age_ms = match (self.age_s, self.all) {
            (Some(ArchiveAge::Seconds(_)), true) => {
                return Err(Refusal::invalid("all", "expected age_s or all, not both"));
            }
            (Some(ArchiveAge::Seconds(seconds)), false) => {
                let too_long = Refusal::invalid("age_s", "the age is too large");
                Some(seconds.checked_mul(1000).ok_or(too_long)?)
            }
            (Some(ArchiveAge::All), _) | (None, true) => None,
            (None, false) => return Err(Refusal::invalid("age_s", "expected age_s or all")),
        };
        let after = self.after.as_deref().map(parse_archive_cursor).transpose()?;
        Ok(raftq_types::command::Autoarchive { age_ms, limit: self.limit.unwrap_or(ARCHIVE_LIMIT_DEFAULT), after })
    }
}

fn parse_archive_cursor(text: &str) -> Result<(WallMs, JobId), Refusal> {
    let parts = text.split_once('.').and_then(|(at, id)| Some((at.parse().ok()?, id.parse().ok()?)));
    let (at, id) =
        parts.ok_or_else(|| Refusal::invalid("after", "expected the `next` cursor of the previous response"))?;
    Ok((WallMs(at), JobId(id)))
}

/// How many jobs were archived.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ArchiveAnswer {
    pub archived: u64,
    /// The number of jobs that remain to be archived.
    pub left: u64,
    /// The `after` field for the next request, until `left` is 0.
    pub next: Option<Box<str>>,
}

impl ArchiveAnswer {
    pub fn new(archived: u64, left: u64, next: Option<(WallMs, JobId)>) -> Self {
        Self { archived, left, next: next.map(|(at, id)| format!("{at}.{id}").into()) }
    }
}

/// Closes or opens submissions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SetDrain"))]
pub struct DrainRequest {
    pub drained: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Text>"))]
    pub reason: Option<Box<str>>,
}

/// Whether submissions are closed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Drain"))]
pub struct DrainView {
    pub drained: bool,
    pub reason: Option<Box<str>>,
    /// Who closed or opened them last.
    pub by: Option<Box<str>>,
    /// Milliseconds since 1970.
    pub since: Option<WallMs>,
}

impl From<&settings::Drain> for DrainView {
    fn from(drain: &settings::Drain) -> Self {
        Self {
            drained: drain.drained,
            reason: drain.reason.clone(),
            by: drain.since.map(|_| drain.by.clone()),
            since: drain.since,
        }
    }
}

/// Changes to the pool. An absent field leaves the setting unchanged.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SetPool"))]
pub struct PoolRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active: Option<bool>,
    /// The number of jobs that run concurrently.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::POOL_SIZE_MAX)))]
    pub size: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<Vec<schema::QueueName>>", length(max = 1_000)))]
    pub queues: Option<Vec<Arc<str>>>,
}

/// The built-in pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Pool"))]
pub struct PoolView {
    /// Whether the pool claims jobs.
    pub active: bool,
    /// The number of jobs that the pool runs concurrently.
    pub size: u32,
    pub queues: Vec<Arc<str>>,
    /// How long a leader can be unreachable before the next leader reruns the pool's jobs.
    pub timeout_ms: u64,
    /// How many jobs the pool runs now.
    #[serde(default)]
    pub running: u64,
}

impl From<&settings::Pool> for PoolView {
    fn from(pool: &settings::Pool) -> Self {
        Self {
            active: pool.active,
            size: pool.size,
            queues: pool.queues.clone(),
            timeout_ms: pool.timeout_ms,
            running: 0,
        }
    }
}

/// Changes to a queue's settings. At least one field is required.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::option_option, reason = "absent leaves a setting unchanged, and null removes the setting")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SetQueue", extend("required" = [])))]
pub struct PauseRequest {
    /// Optional if `for_ms` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// The pause expires after this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 1, max = limits::DELAY_MS_MAX)))]
    pub for_ms: Option<u64>,
    /// Whether the queue's tenants take turns within each priority. Cannot be set for `*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fair: Option<bool>,
    /// How long after finishing the queue's jobs are deleted, or `never`. Null returns to the cluster's policy. This
    /// field and the next two cannot be set for `*`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(transform = schema::nullable))]
    pub delete_after_ms: Option<Option<DeleteAfter>>,
    /// How long a failed job waits for a retry before it finishes with the status `error`. Null means forever.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::DELAY_MS_MAX), transform = schema::nullable))]
    pub finish_failed_after_ms: Option<Option<u64>>,
    /// How many failed jobs can wait for a retry. The oldest ones beyond this number finish. Null means any number.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(max = limits::LIVE_JOBS_MAX_MAX), transform = schema::nullable))]
    pub failed_jobs_max: Option<Option<u64>>,
}

impl PauseRequest {
    /// Converts the request to its commands, of which there is at least one. A `queue` of `None` means all queues.
    pub fn into_commands(self, queue: Option<Arc<str>>) -> Result<Vec<Command>, Refusal> {
        let retention = self.retention_change();
        if self.fair.is_none() && retention.is_none() {
            return Ok(vec![self.into_queue(queue)?]);
        }

        let Some(name) = queue.clone() else {
            return Err(match self.fair {
                Some(_) => Refusal::invalid("fair", "cannot set fairness for all queues: specify one queue"),
                None => Refusal::invalid("queue", "cannot set retention for all queues: change the cluster's policy"),
            });
        };
        retention.as_ref().map_or(Ok(()), RetentionChange::check)?;

        let pause = (self.paused.is_some() || self.for_ms.is_some()).then(|| self.into_queue(queue)).transpose()?;
        let fair = self.fair.map(|fair| Command::Fair { queue: name.clone(), fair });
        let retention = retention.map(|change| Command::Retention { queue: name, change });
        Ok([pause, fair, retention].into_iter().flatten().collect())
    }

    /// Returns `None` if the request does not change the queue's retention.
    #[doc(hidden)]
    pub fn retention_change(&self) -> Option<RetentionChange> {
        let change = RetentionChange {
            deletion: self.delete_after_ms.map(|age| age.map(Into::into)),
            finish_failed_after_ms: self.finish_failed_after_ms,
            failed_jobs_max: self.failed_jobs_max,
        };
        (change != RetentionChange::default()).then_some(change)
    }

    /// Converts the request's pause to a command. A `queue` of `None` means all queues.
    pub fn into_queue(self, queue: Option<Arc<str>>) -> Result<Command, Refusal> {
        match (self.paused, self.for_ms) {
            (Some(true) | None, Some(for_ms)) => Ok(Command::PauseFor { queue, for_ms }),
            (Some(paused), None) => Ok(Command::Pause { queue, paused }),
            (Some(false), Some(_)) => Err(Refusal::invalid("for_ms", "cannot be combined with `\"paused\": false`")),
            (None, None) => Err(Refusal::invalid("paused", "expected true or false")),
        }
    }
}

/// All queues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueueList {
    /// Whether the global pause is in effect.
    pub paused: bool,
    /// When the global pause expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallMs>,
    pub queues: Vec<QueueView>,
    /// The combined totals of removed queues and of queues beyond the number that is tracked individually. Omitted if
    /// there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_totals: Option<Ends>,
}

/// A queue that has live or finished jobs, or is paused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Queue"))]
pub struct QueueView {
    pub name: Arc<str>,
    pub paused: bool,
    /// When the pause expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallMs>,
    /// Whether the queue's tenants take turns within each priority.
    #[serde(default)]
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub fair: bool,
    /// Live jobs by status.
    #[cfg_attr(test, schemars(with = "schema::Counts"))]
    pub counts: BTreeMap<Box<str>, u64>,
    /// Jobs that are not archived, by state.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "schema::Counts", transform = schema::optional))]
    pub states: BTreeMap<String, u64>,
    /// The number of buried jobs that did not fail: a user put them on hold, or no worker has the resources they
    /// request.
    #[serde(default)]
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub aside: u64,
    /// Jobs that have finished since the cluster was initialized.
    #[serde(default)]
    pub totals: Ends,
    /// When the longest-waiting job began to wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_since: Option<WallMs>,
    /// Jobs finished per hour, extrapolated from the last few minutes on the responding node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_per_hour: Option<u64>,
    /// Omitted unless the queue has its own retention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<QueueRetentionView>,
}
