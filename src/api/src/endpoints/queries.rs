//! The query parameters of each operation.
//!
//! A node rejects unknown parameters, so a client sends only the parameters that differ from their defaults.

use serde::{Deserialize, Serialize};

/// The parameters of [`ListJobs`](super::ListJobs).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JobListQuery {
    /// Comma-separated job IDs. An unknown ID is returned with `missing`.
    pub ids: Option<String>,
    /// Comma-separated statuses.
    pub status: Option<String>,
    /// Comma-separated states.
    pub state: Option<String>,
    /// Selects the jobs of this tenant.
    pub tenant: Option<String>,
    /// Selects jobs by their index in an array or a table, such as `1-5,7`.
    pub index: Option<String>,
    /// Selects the jobs in this queue.
    pub queue: Option<String>,
    /// Selects the jobs in this group.
    pub group: Option<String>,
    /// With `group`, selects by membership instead of the jobs' own groups. `batch` lists the current jobs of the
    /// current batch, `current` adds those of earlier batches, and `all` adds the jobs that were replaced. Without
    /// `group`, `current` omits the jobs that were rerun or replaced, or that have continued.
    #[cfg_attr(test, schemars(extend("enum" = ["batch", "current", "all"])))]
    pub members: Option<String>,
    /// Jobs with this name.
    pub name: Option<String>,
    /// Jobs that this worker holds. With `state` or `status`, also those that it held last.
    pub worker: Option<String>,
    /// The job with this unique key.
    pub unique: Option<String>,
    /// Selects the jobs with this key from `raftq submit --key`.
    pub key: Option<String>,
    /// Selects jobs that contain all of these words in what their submitter attached, or in their error line.
    pub words: Option<String>,
    /// What a person typed into a search box. It is a filter if it begins by comparing a field, and words otherwise.
    pub search: Option<String>,
    /// Jobs for which this expression is true, such as `priority < 0 and name =~ "night"`.
    #[cfg_attr(test, schemars(length(max = 4_096)))]
    pub filter: Option<String>,
    /// Includes archived jobs, as `members=batch` does by default.
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub archived: Option<bool>,
    /// Lists only queued jobs.
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub unclaimed: Option<bool>,
    /// Comma-separated fields to return, or `*` for whole jobs. The default is a summary.
    pub fields: Option<String>,
    /// Oldest first, newest first, or in claim order.
    #[cfg_attr(test, schemars(extend("enum" = ["id", "newest", "priority"], "default" = "id")))]
    pub order: Option<String>,
    /// Returns this many examples per status, exit code and reason, with counts.
    pub similar: Option<usize>,
    /// The maximum number of jobs per page.
    #[cfg_attr(test, schemars(range(min = 1, max = 1_000), extend("default" = 100)))]
    pub limit: Option<usize>,
    /// The `next` cursor of the previous page.
    pub after: Option<String>,
    /// How long to wait for a matching job.
    #[cfg_attr(test, schemars(range(max = crate::WAIT_MS_MAX), extend("default" = 0)))]
    pub wait_ms: Option<u64>,
}

/// The parameters of [`ShowJob`](super::ShowJob).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JobQuery {
    /// Comma-separated fields to return. The default is the whole job.
    pub fields: Option<String>,
}

/// The parameters of [`ShowLog`](super::ShowLog).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LogQuery {
    /// Shows the lines after this number.
    #[serde(skip_serializing_if = "is_default")]
    pub after: u64,
    /// The maximum number of lines. A response has at most 1,000 lines.
    pub limit: Option<usize>,
}

/// The parameters of [`ListSteps`](super::ListSteps) and the lists of results.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PageQuery {
    /// The maximum number of entries per page.
    #[cfg_attr(test, schemars(range(min = 1, max = 1_000), extend("default" = 1_000)))]
    pub limit: Option<usize>,
    /// The `next` cursor of the previous page.
    pub after: Option<String>,
}

/// The parameters of [`ReplaySteps`](super::ReplaySteps).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReplayQuery {
    /// The job's current lease.
    pub lease: u64,
    /// The `next` cursor of the previous page.
    pub after: Option<String>,
    /// Lists only the steps that have changed after this version. Requires a grant with `step_outcomes`, as do the
    /// following parameters.
    pub since: Option<String>,
    /// How long to wait for a change.
    #[cfg_attr(test, schemars(range(max = crate::WAIT_MS_MAX), extend("default" = 0)))]
    pub wait_ms: Option<u64>,
    /// Comma-separated queues. The wait ends with `contended` if one of them has a job that is ready to run.
    pub yield_to: Option<String>,
}

/// The parameters of [`ReadStream`](super::ReadStream).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ValueStreamQuery {
    /// The ID of the last event that the client has, or the `next` value of the previous response.
    #[serde(skip_serializing_if = "is_default")]
    pub after: u64,
    /// How long to wait for an event.
    #[cfg_attr(test, schemars(range(max = crate::WAIT_MS_MAX), extend("default" = 0)))]
    pub wait_ms: Option<u64>,
    /// The maximum number of events.
    #[cfg_attr(test, schemars(range(min = 1, max = 1_000), extend("default" = 1_000)))]
    pub limit: Option<usize>,
}

/// The parameters of [`ListInputs`](super::ListInputs).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LeasedPageQuery {
    /// The job's current lease.
    pub lease: u64,
    /// The `next` cursor of the previous page.
    pub after: Option<String>,
}

/// The parameters of [`ShowOutput`](super::ShowOutput).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OutputQuery {
    /// Returns all output of a finished command that the leader still has.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub all: bool,
}

/// The parameters of [`ReadStdout`](super::ReadStdout) and [`ReadStderr`](super::ReadStderr).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StreamQuery {
    /// The op index, starting at 0. The default is the op of the latest attempt.
    pub op: Option<u32>,
    /// The attempt number, starting at 1. The default is the latest attempt.
    pub attempt: Option<u32>,
    /// Selects the attempt by its lease. An interrupted attempt shares its number with the next attempt.
    pub lease: Option<u64>,
    /// The starting offset.
    #[serde(skip_serializing_if = "is_default")]
    pub from: u64,
    /// Streams the output until the attempt finishes. If the node cannot continue, the connection is aborted, so
    /// truncated output never looks complete.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub follow: bool,
    /// Accepts a stream with gaps, and marks each with the line `... omitting N bytes ...`.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub partial: bool,
}

/// The parameters of [`KeepStdout`](super::KeepStdout) and [`KeepStderr`](super::KeepStderr).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UploadQuery {
    /// The lease under which the command runs or ran.
    #[serde(skip_serializing_if = "is_default")]
    pub lease: u64,
    /// The offset of the first byte.
    #[serde(skip_serializing_if = "is_default")]
    pub from: u64,
    /// Whether the worker no longer has the preceding bytes.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub skip: bool,
    /// Whether this is the last chunk of both streams.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub last: bool,
}

/// The parameters of [`WaitJob`](super::WaitJob).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WaitQuery {
    /// The job version that the client has. Without this parameter, the request returns immediately.
    pub since: Option<u64>,
    /// The number of the latest log line that the client has.
    pub log_serial: Option<u64>,
    /// Comma-separated fields to return. The default is the whole job.
    pub fields: Option<String>,
    /// How long to wait.
    #[cfg_attr(test, schemars(range(max = crate::WAIT_MS_MAX), extend("default" = 30_000)))]
    pub timeout_ms: Option<u64>,
}

/// The parameters of [`WatchStops`](super::WatchStops).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StopsQuery {
    /// The version of the list that the worker has.
    #[cfg_attr(test, schemars(extend("default" = 0)))]
    pub since: Option<u64>,
    /// How long to wait for a different list.
    #[cfg_attr(test, schemars(range(max = crate::WAIT_MS_MAX), extend("default" = 0)))]
    pub wait_ms: Option<u64>,
}

/// The parameters of [`ListFailures`](super::ListFailures).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FailuresQuery {
    /// Selects failures since this time: `yesterday`, `06:10`, `2h`, `2026-12-24`, or milliseconds since 1970.
    pub since: Option<String>,
    /// Only failures up to the end of this time.
    pub until: Option<String>,
    /// Includes the jobs that wait for another attempt.
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub retrying: Option<bool>,
    /// Includes archived jobs.
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub archived: Option<bool>,
    /// Selects the jobs in this queue.
    pub queue: Option<String>,
    /// Selects the jobs in this group.
    pub group: Option<String>,
    /// Jobs with this name.
    pub name: Option<String>,
    /// Selects the jobs of this tenant.
    pub tenant: Option<String>,
    /// Selects jobs that contain all of these words in what their submitter attached, or in their error line.
    pub words: Option<String>,
    /// Jobs for which this expression is true.
    #[cfg_attr(test, schemars(length(max = 4_096)))]
    pub filter: Option<String>,
    /// Selects jobs by their index in an array or a table, such as `1-5,7`.
    pub index: Option<String>,
}

/// The parameters of [`ListGroups`](super::ListGroups).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GroupListQuery {
    /// Lists only groups whose names start with this text.
    #[serde(skip_serializing_if = "is_default")]
    pub prefix: String,
    /// The `next` cursor of the previous response.
    #[serde(skip_serializing_if = "is_default")]
    pub after: String,
    /// The maximum number of groups.
    #[cfg_attr(test, schemars(range(min = 1, max = 1_000), extend("default" = 100)))]
    pub limit: Option<usize>,
    /// Lists only groups that have live jobs.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub active: bool,
}

/// The parameters of [`ShowGroup`](super::ShowGroup).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GroupQuery {
    /// How long to wait for the group to settle.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schemars(range(max = crate::WAIT_MS_MAX), extend("default" = 0)))]
    pub wait_ms: u64,
}

/// The parameters of [`ShowOutboxRow`](super::ShowOutboxRow).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RowQuery {
    /// How long to wait for a relay to send the row.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schemars(range(max = crate::WAIT_MS_MAX), extend("default" = 0)))]
    pub wait_ms: u64,
}

/// The parameters of [`ShowDemand`](super::ShowDemand).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DemandQuery {
    /// Comma-separated queues. The default is all queues.
    pub queues: Option<String>,
    /// Comma-separated kinds. The default is all kinds.
    pub kinds: Option<String>,
    /// A prefix of worker names. `busy_workers` lists the matching workers that hold jobs.
    pub workers: Option<String>,
    /// Groups the jobs by their exact `needs`, instead of rounding those up.
    #[serde(skip_serializing_if = "is_default")]
    pub exact: bool,
    /// The slots of one worker. Selects the jobs that fit that worker, adds `workers_needed`, and implies `exact`.
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub slots: Option<u32>,
    /// With `slots`, the worker's cores. The default is unlimited.
    pub cores: Option<crate::Cores>,
    /// With `slots`, the worker's memory. The default is unlimited.
    pub ram_mb: Option<u64>,
    /// With `slots`, the worker's disk space. The default is unlimited.
    pub disk_mb: Option<u64>,
    /// With `slots`, the worker's named resources and labels, such as `gpu=2,io=4,avx512`. The default is none.
    pub resources: Option<String>,
    /// With `slots`, whether the worker claims only jobs that request a GPU.
    #[serde(skip_serializing_if = "is_default")]
    pub gpu_jobs_only: bool,
    /// How long to wait for a runnable job.
    #[cfg_attr(test, schemars(range(max = crate::WAIT_MS_MAX), extend("default" = 0)))]
    pub wait_ms: Option<u64>,
    /// The maximum number of entries per page. By default, the response has all entries.
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub limit: Option<usize>,
    /// The `next` cursor of the previous page. Entries can move between pages while jobs start.
    pub after: Option<String>,
}

/// The parameters of [`ListLimits`](super::ListLimits).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LimitListQuery {
    /// Comma-separated names. Lists only those of them that exist or are in use, on one page.
    pub names: Option<String>,
    /// The maximum number of groups per page. By default, the response has all groups.
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub limit: Option<usize>,
    /// The `next` cursor of the previous page.
    pub after: Option<String>,
}

/// The parameters of [`ShowActivity`](super::ShowActivity).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ActivityQuery {
    /// The queue. The default is all queues that the token can read.
    pub queue: Option<String>,
    /// The time range.
    #[cfg_attr(test, schemars(extend("enum" = ["hour", "day", "week"], "default" = "hour")))]
    pub range: Option<String>,
    /// Whether `names` lists job names or queues.
    #[cfg_attr(test, schemars(extend("enum" = ["name", "queue"], "default" = "name")))]
    pub by: Option<String>,
}

/// The parameters of [`ShowSchedule`](super::ShowSchedule).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ScheduleQuery {
    /// Includes the spec's reason and environment, so that the definition can be resubmitted unchanged.
    #[serde(skip_serializing_if = "is_default")]
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub whole: bool,
}

/// The parameters of [`ShowHistory`](super::ShowHistory).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HistoryQuery {
    /// The time range.
    #[cfg_attr(test, schemars(extend("enum" = ["hour", "day", "week", "year"], "default" = "hour")))]
    pub range: Option<String>,
}

/// The parameters of [`FollowEvents`](super::FollowEvents).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EventsQuery {
    /// The ID of the last event that the client received. 0.0 is the beginning. By default, the stream starts now.
    #[cfg_attr(test, schemars(pattern(r"^[0-9]+(\.[0-9]+)?$")))]
    pub from: Option<String>,
}

/// The parameters of [`Backup`](super::Backup).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupQuery {
    /// The log index in the `raftq-index` header of a download that broke off. If this node ended that download to free
    /// disk space, the request fails with `no_space`.
    pub retry_of: Option<u64>,
}

/// The parameters of [`Restore`](super::Restore).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RestoreQuery {
    /// The highest job ID that the old cluster issued, if known.
    pub after_job: Option<u64>,
    /// Pauses all queues in the new cluster.
    #[cfg_attr(test, schemars(extend("default" = true)))]
    pub paused: Option<bool>,
    /// Whether the backup's tokens are valid in the new cluster. Required if the backup has a valid token.
    pub tokens: Option<bool>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
