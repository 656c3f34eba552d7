//! Verbs on one job, archiving, and the replicated settings.

use std::{collections::BTreeMap, fmt, sync::Arc};

use raftq_types::{
    applied,
    command::{CancelHow, Command},
    ids::{Index, JobId, WallMs},
    job::Status,
    refusal::Refusal,
    settings,
    totals::Ends,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{
    json::number::{Priority, float_to_integer},
    spec::Depends,
};

/// A cancel request. `kill` also cancels a running op. `after_op` lets the running op finish and cancels the rest.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CancelRequest {
    pub kill: bool,
    pub after_op: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Box<str>>,
}

impl CancelRequest {
    pub fn how(&self) -> Result<CancelHow, Refusal> {
        match (self.kill, self.after_op) {
            (true, true) => Err(Refusal::invalid("after_op", "expected kill or after_op, not both")),
            (true, false) => Ok(CancelHow::Kill),
            (false, true) => Ok(CancelHow::AfterOp),
            (false, false) => Ok(CancelHow::Waiting),
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PriorityRequest {
    pub priority: Priority,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BuryRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Box<str>>,
}

/// Runs a job again as a new one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RerunRequest {
    /// What the new job waits for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub depends: Vec<Depends>,
}

/// A request without fields: kick, archive, delete of one job.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Nothing {}

/// The response to an action on one job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JobAnswer {
    pub job: JobBrief,
    /// False if nothing had to be changed: a second kick, a second archive.
    pub changed: bool,
}

/// The response of `POST /v1/jobs/{id}/cancel`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CancelResponse {
    #[serde(flatten)]
    pub answer: JobAnswer,
    /// The other jobs that the cancel also ends, because they depend on this job.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependents: Vec<JobId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobBrief {
    pub id: JobId,
    pub status: StatusName,
    pub version: Index,
}

impl From<applied::JobBrief> for JobAnswer {
    fn from(brief: applied::JobBrief) -> Self {
        let job = JobBrief { id: brief.id, status: StatusName(brief.status), version: brief.version };
        Self { job, changed: brief.changed }
    }
}

/// A status, serialized as its public name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusName(pub Status);

/// The status with this name.
pub fn parse_status(name: &str) -> Option<Status> {
    Status::ALL.into_iter().find(|status| status.name() == name)
}

/// Returns the statuses that a word matches, either by name or as a common alias.
pub fn statuses_meant(word: &str) -> Vec<Status> {
    match word {
        "failed" => vec![Status::Buried, Status::Error],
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

/// `{"age_s": n}` or `{"all": true}`; a bounded chunk for each call.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ArchiveRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub age_s: Option<ArchiveAge>,
    pub all: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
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

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveAnswer {
    pub archived: u64,
    /// Jobs that match and are not archived yet.
    pub left: u64,
    pub next: Option<Box<str>>,
}

impl ArchiveAnswer {
    pub fn new(archived: u64, left: u64, next: Option<(WallMs, JobId)>) -> Self {
        Self { archived, left, next: next.map(|(at, id)| format!("{at}.{id}").into()) }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    pub drained: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Box<str>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainView {
    pub drained: bool,
    pub reason: Option<Box<str>>,
    pub by: Option<Box<str>>,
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

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PoolRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queues: Option<Vec<Arc<str>>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolView {
    pub active: bool,
    pub size: u32,
    pub queues: Vec<Arc<str>>,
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

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QueueRequest {
    pub paused: bool,
}

/// Extends [`QueueRequest`] with a timed pause and fairness. Nodes before feature level 4 accept only `QueueRequest`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PauseRequest {
    /// Optional if `for_ms` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<u64>,
    /// Whether the queue's tenants take turns. `paused` is optional if this field is set. Requires feature level 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fair: Option<bool>,
}

impl PauseRequest {
    /// Converts the request to its commands, of which there is at least one. A `queue` of `None` means all queues.
    pub fn into_commands(self, queue: Option<Arc<str>>) -> Result<Vec<Command>, Refusal> {
        let Some(fair) = self.fair else { return Ok(vec![self.into_queue(queue)?]) };
        let Some(name) = queue.clone() else {
            return Err(Refusal::invalid("fair", "cannot set fairness for all queues: specify one queue"));
        };
        let pause = (self.paused.is_some() || self.for_ms.is_some()).then(|| self.into_queue(queue)).transpose()?;
        Ok(pause.into_iter().chain([Command::Fair { queue: name, fair }]).collect())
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

/// GET /v1/queues
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueList {
    /// Whether the global pause is in effect.
    pub paused: bool,
    /// When the global pause expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallMs>,
    pub queues: Vec<QueueView>,
    /// The combined totals of evicted queues and of queues beyond the number that is tracked individually.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_totals: Option<Ends>,
}

/// A queue that has live or finished jobs, or is paused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueView {
    pub name: Arc<str>,
    pub paused: bool,
    /// When the pause expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallMs>,
    /// Whether the queue's tenants take turns.
    #[serde(default)]
    pub fair: bool,
    /// Live jobs by status.
    pub counts: BTreeMap<Box<str>, u64>,
    /// The number of buried jobs that did not fail: a user put them on hold, or no worker has the resources they
    /// request.
    #[serde(default)]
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
}
