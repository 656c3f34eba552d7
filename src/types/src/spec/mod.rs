//! The job spec: the definition that a submitter provides. A spec is written once as a row and is not held in memory.

pub mod derived_key;
mod files;
mod same_work;
pub mod validate;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::files::TrackedFiles;
use crate::{
    access::{TokenId, grant::Grant},
    codec::extension::extended_layout,
    ids::{JobId, Priority, WallMs},
    order::order_by,
    rate::Rate,
    resources::ResourceRequests,
    text,
};

/// JSON text as the client sent it. The core stores it, and reads only the paths of a command's output files.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Json(pub Box<str>);

/// The input of an op, for the worker that runs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// `args`: any JSON value.
    Args(Json),
    /// `body` given as a string.
    Text(Box<str>),
    /// `body` given as `{"base64": ...}`.
    Binary(Bytes),
}

/// The op kinds that the built-in runner supports. All other kinds are for remote workers.
pub const KIND_EXEC: &str = "exec";
pub const KIND_SLEEP: &str = "sleep";
/// Like [`KIND_EXEC`], for commands whose output is stored in files. This is a separate kind because older workers
/// suspend jobs with unknown fields, but never claim unknown kinds.
pub const KIND_EXEC_TO_FILES: &str = "exec_to_files";
/// Like [`KIND_EXEC`], for commands that specify a user or an environment file. This is a separate kind for the same
/// reason as `KIND_EXEC_TO_FILES`.
pub const KIND_EXEC_AS: &str = "exec_as";
/// The generic kind of Python functions, whose arguments name the function.
pub const KIND_PYTHON: &str = "python";
/// The beginning of each Python function's own kind.
pub const FUNCTION_KIND_PREFIX: &str = "python:";

/// Whether ops of this kind run a command.
pub fn is_command(kind: &str) -> bool {
    matches!(kind, KIND_EXEC | KIND_EXEC_TO_FILES | KIND_EXEC_AS)
}
pub const QUEUE_DEFAULT: &str = "default";

/// The resources that a job requests. The values are used for packing and learning, not as limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Needs {
    /// Thousandths of a core.
    pub cores_milli: u32,
    pub ram_mb: u64,
    pub disk_mb: u64,
    /// Expected running time in seconds.
    pub time_s: u64,
}

/// What happens to a job that fails with no retries left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum OnFailure {
    /// The job stays unfinished until it is retried or canceled. This is the default for jobs with one op.
    Bury,
    /// The op and all later ops finish with an error. This is the default for jobs with several ops.
    Error,
}

/// [`OnFailure`] combined with the job's failure hook (docs/guides/retries.md, Failure notifications).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FailureRule {
    /// `Keep` and `Error` use the cluster's hook, if any.
    Keep,
    Error,
    /// `KeepAndRun` and `ErrorAndRun` specify the job's own hook. An empty string disables the hook. Requires feature
    /// level 3.
    KeepAndRun(#[serde(deserialize_with = "text::shared")] Arc<str>),
    ErrorAndRun(#[serde(deserialize_with = "text::shared")] Arc<str>),
}

impl FailureRule {
    pub fn new(then: OnFailure, command: Option<Arc<str>>) -> Self {
        match (then, command) {
            (OnFailure::Bury, None) => Self::Keep,
            (OnFailure::Error, None) => Self::Error,
            (OnFailure::Bury, Some(command)) => Self::KeepAndRun(command),
            (OnFailure::Error, Some(command)) => Self::ErrorAndRun(command),
        }
    }

    pub fn action(&self) -> OnFailure {
        match self {
            Self::Keep | Self::KeepAndRun(_) => OnFailure::Bury,
            Self::Error | Self::ErrorAndRun(_) => OnFailure::Error,
        }
    }

    /// Returns the job's own hook. `None` uses the cluster's hook, and an empty string disables the hook.
    pub fn command(&self) -> Option<&Arc<str>> {
        match self {
            Self::Keep | Self::Error => None,
            Self::KeepAndRun(command) | Self::ErrorAndRun(command) => Some(command),
        }
    }
}

/// The values of `needs_override`, which selects between requested resources and learned usage.
pub mod needs_override {
    pub const LEARNED: u8 = 0;
    pub const LARGER: u8 = 1;
    /// Use only the job's own requests. Unknown values have the same effect.
    pub const OWN: u8 = 2;
}

/// How a job is leased and retried. Jobs with equal policies share one copy; most have the default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunPolicy {
    pub on_failure: FailureRule,
    pub rerun_on_loss: bool,
    pub retries: u32,
    pub lost_limit: u32,
    pub backoff_base_ms: u64,
    pub backoff_cap_ms: u64,
    /// A failed attempt that ran longer than this is not retried.
    pub no_retry_after_ms: Option<u64>,
    /// The lease duration.
    pub lease_ms: u64,
    /// 0 prefers learned usage, 1 uses the larger of learned and requested, and 2 uses only the requested values.
    pub needs_override: u8,
    pub resource_group: Option<Arc<str>>,
    /// The job is put on hold once this many jobs of one of its groups have failed.
    pub max_fails: Option<u32>,
    /// The time limits of the ops, by position. A command also has its limit in its arguments, for the runner.
    pub time_limits_ms: BTreeMap<u32, u64>,
    /// How long an op can take to stop. `None` uses [`GRACE_MS_DEFAULT`].
    pub grace_ms: Option<u64>,
    /// How long after the submission the ops can still start, by position. Requires feature level 14.
    pub start_deadlines_ms: BTreeMap<u32, u64>,
}

extended_layout!(RunPolicy {
    on_failure, rerun_on_loss, retries, lost_limit, backoff_base_ms, backoff_cap_ms, no_retry_after_ms, lease_ms,
    needs_override, [resource_group]
} adds { max_fails, time_limits_ms, grace_ms, start_deadlines_ms });

pub const LEASE_MS_DEFAULT: u64 = 60_000;
pub const LEASE_MS_MIN: u64 = 100;
pub const LEASE_MS_MAX: u64 = 86_400_000;
pub const GRACE_MS_DEFAULT: u64 = 5_000;
pub const GRACE_MS_MAX: u64 = 86_400_000;
pub const LOST_LIMIT_DEFAULT: u32 = 3;
pub const BACKOFF_BASE_MS_DEFAULT: u64 = 30_000;
pub const BACKOFF_CAP_MS_DEFAULT: u64 = 1_800_000;

impl RunPolicy {
    /// The defaults for a job with this many ops.
    pub fn for_ops(ops: usize) -> Self {
        Self {
            on_failure: if ops > 1 { FailureRule::Error } else { FailureRule::Keep },
            rerun_on_loss: true,
            retries: 0,
            lost_limit: LOST_LIMIT_DEFAULT,
            backoff_base_ms: BACKOFF_BASE_MS_DEFAULT,
            backoff_cap_ms: BACKOFF_CAP_MS_DEFAULT,
            no_retry_after_ms: None,
            lease_ms: LEASE_MS_DEFAULT,
            needs_override: needs_override::LEARNED,
            resource_group: None,
            max_fails: None,
            time_limits_ms: BTreeMap::new(),
            grace_ms: None,
            start_deadlines_ms: BTreeMap::new(),
        }
    }
}

order_by!(
    RunPolicy: on_failure, rerun_on_loss, retries, lost_limit, needs_override, resource_group, backoff_base_ms,
    backoff_cap_ms, no_retry_after_ms, lease_ms, max_fails, time_limits_ms, grace_ms, start_deadlines_ms
);

/// The target of a dependency, as specified by the submitter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum JobRef {
    Id(JobId),
    /// The k-th preceding job in the batch, starting at 1.
    Back(u32),
    /// The job of the same batch that has `"as": name`.
    Named(Box<str>),
    /// The unfinished jobs of this group that were submitted earlier. Requires feature level 4.
    Group(Arc<str>),
}

/// The final statuses a dependency accepts. Empty means success or error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FinalStatuses {
    pub success: bool,
    pub error: bool,
    pub canceled: bool,
}

impl FinalStatuses {
    pub const ANY: Self = Self { success: true, error: true, canceled: true };

    /// Returns whether the dependency accepts an error but not a success.
    pub fn wants_failure(self) -> bool {
        self.error && !self.success
    }

    pub fn is_empty(self) -> bool {
        self == Self::default()
    }
}

/// One `depends` entry of an op, as submitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Depends {
    pub on: JobRef,
    pub accept: FinalStatuses,
}

/// One op as submitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpSpec {
    #[serde(deserialize_with = "text::shared")]
    pub kind: Arc<str>,
    pub payload: Payload,
    /// `None` uses the job's priority.
    pub priority: Option<Priority>,
    pub depends: Vec<Depends>,
}

/// When a job first becomes claimable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartTime {
    #[default]
    Now,
    /// After this many milliseconds of cluster time.
    Delay(u64),
    /// At this wall time.
    RunAt(WallMs),
}

/// What a submission does if another job has its unique key. `keep` returns the live job. `retry_failed` also gives a
/// failed job the new spec and start time, and retries it. `skip_succeeded` also returns a job that has succeeded.
/// `add_if_failed` creates a new job beside a failed job. `replace` gives a job that has not started the new spec and
/// start time, and otherwise creates a new job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum OnConflict {
    /// Returns the live job that has the key. A finished job does not hold its key.
    Keep,
    /// Like `Keep`, but a failed job takes the new spec and start time, and is retried unless it must not run twice.
    RetryFailed,
    /// Like `RetryFailed`, but a job that succeeded holds its key until it is deleted.
    SkipSucceeded,
    /// Like `Keep`, but a new job is created alongside a failed job.
    AddIfFailed,
    /// A job that has not started takes the new spec and start time. Otherwise, a new job is created.
    Replace,
}

/// The job whose position in its batches a new job takes (docs/reference/batches.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// The new job is a copy of this job.
    Rerun(JobId),
    /// This job submits the new job while it is running.
    RunningJob(JobId),
}

/// One entry in a job's reason history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reason {
    pub source: Box<str>,
    pub text: Box<str>,
    pub at: WallMs,
}

/// A job definition, as submitted and as stored. The API checks types and unknown field names, and [`Spec::check`]
/// checks ranges, counts and sizes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spec {
    pub queue: Arc<str>,
    pub name: Option<Box<str>>,
    pub groups: BTreeSet<Arc<str>>,
    pub priority: Option<Priority>,
    pub unique: Option<Arc<str>>,
    /// The limit groups. The number is the initial limit if the group does not exist yet (`"etl:5"`).
    pub limits: Vec<(Arc<str>, Option<u32>)>,
    pub needs: Option<Needs>,
    pub policy: RunPolicy,
    pub when: StartTime,
    /// A small JSON object.
    pub meta: Option<Json>,
    pub comment: Option<Box<str>>,
    /// The submitter's reasons. Reasons added later are separate rows.
    pub reasons: Vec<Reason>,
    pub keep_output: bool,
    /// The job's name in its batch (`as`), for dependencies by name.
    pub batch_name: Option<Box<str>>,
    /// The digest of the submitter's environment, if the job retains it. Each distinct environment is stored once.
    pub environment: Option<u128>,
    pub ops: Vec<OpSpec>,
    /// The principal that submitted the job. `parent` is set if another job submitted this job.
    pub submitted_by: Option<Box<str>>,
    pub parent: Option<JobId>,
    /// The party on whose behalf the job runs. The state machine sets the submitter as the default.
    pub tenant: Option<Arc<str>>,
    pub resources: ResourceRequests,
    /// The initial rates of groups in `limits` that do not exist yet (`"smtp:5/s"`).
    pub rates: BTreeMap<Arc<str>, Rate>,
    /// `None` uses the default of the submitting command. Like `unique_until_start`, this option describes the
    /// submission and is not stored with the job.
    pub on_conflict: Option<OnConflict>,
    /// Whether a job that has started no longer holds the unique key against this submission.
    pub unique_until_start: bool,
    /// The occurrence for which a schedule submitted the job.
    pub slot: Option<WallMs>,
    /// Describes the submission and is not stored with the job. Requires feature level 12.
    pub origin: Option<Origin>,
    /// The job's position in an array or a table. Requires feature level 12, as does `params`.
    pub index: Option<i64>,
    /// The job's row of a table, as a JSON object.
    pub params: Option<Json>,
    /// The user as which the submitter's token makes all commands of this job and of its descendants run. The API sets
    /// this field together with the user of each command. Requires feature level 13.
    pub forced_user: Option<Arc<str>>,
    /// The schedule of which the job is a run. Requires feature level 13.
    pub schedule: Option<Arc<str>>,
    /// Stands for what a keyed row runs. A submission with another revision replaces the job. Requires feature level 14.
    pub revision: Option<u64>,
    /// `None` unless the submitter of a keyed job has examined its files. Requires feature level 16.
    pub files: Option<Arc<TrackedFiles>>,
    /// Only stored jobs and old log entries have a table. Requires feature level 15.
    pub table: Option<SourceTable>,
    /// The token that submitted the job or its ancestor at feature level 16. Later submissions have a `grant` instead.
    pub token: Option<TokenId>,
    /// What the unique key of a keyed row stands for. Requires feature level 16.
    pub key: Option<Arc<KeyLabel>>,
    /// `None` if the job or its ancestor was submitted before feature level 17.
    pub grant: Option<Arc<Grant>>,
    /// The job to submit after each final failure. Requires feature level 17.
    pub failure_job: Option<Arc<Spec>>,
}

/// Says what a user calls a keyed row, and whose work it is (docs/reference/tables.md, Keys).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLabel {
    pub name: Box<str>,
    /// The group to which the key belongs.
    pub group: Arc<str>,
    /// The submitting directory, if it is known.
    pub directory: Option<Arc<str>>,
    /// The running job that has submitted the row.
    pub sender: Option<JobId>,
}

/// The table that has submitted a row without a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceTable {
    Only(Arc<str>),
    Several,
}

extended_layout!(Spec {
    queue, name, groups, priority, unique, limits, needs, policy, when, meta, comment, reasons, keep_output,
    batch_name, environment, ops, submitted_by, [parent]
} adds {
    (tenant, resources, rates, on_conflict, unique_until_start, slot), origin, index, params, forced_user, schedule,
    revision, table, token, files, key, grant, failure_job
});

impl Spec {
    /// Returns the dependency targets of all ops.
    pub fn awaited(&self) -> impl Iterator<Item = &JobRef> {
        self.ops.iter().flat_map(|op| &op.depends).map(|depends| &depends.on)
    }

    /// Returns the directory to which the job's keyed work belongs.
    pub fn key_directory(&self) -> Option<&Arc<str>> {
        self.key.as_ref()?.directory.as_ref()
    }

    /// Returns when the job was meant to start. Retries and waiting in the queue do not change this time, and
    /// nothing changes the slot of a schedule's run.
    pub fn scheduled_at(&self, submitted_at: WallMs) -> WallMs {
        if let Some(slot) = self.slot {
            return slot;
        }
        match self.when {
            StartTime::Now => submitted_at,
            StartTime::Delay(delay_ms) => WallMs(submitted_at.0.saturating_add(delay_ms)),
            StartTime::RunAt(at) => at,
        }
    }

    /// Creates a spec with these ops and defaults for all other fields.
    pub fn of_ops(ops: Vec<OpSpec>) -> Self {
        Self {
            queue: QUEUE_DEFAULT.into(),
            name: None,
            groups: BTreeSet::new(),
            priority: None,
            unique: None,
            limits: Vec::new(),
            needs: None,
            policy: RunPolicy::for_ops(ops.len()),
            when: StartTime::Now,
            meta: None,
            comment: None,
            reasons: Vec::new(),
            keep_output: false,
            batch_name: None,
            environment: None,
            ops,
            submitted_by: None,
            parent: None,
            tenant: None,
            resources: ResourceRequests::new(),
            rates: BTreeMap::new(),
            on_conflict: None,
            unique_until_start: false,
            slot: None,
            origin: None,
            index: None,
            params: None,
            forced_user: None,
            schedule: None,
            files: None,
            revision: None,
            table: None,
            token: None,
            key: None,
            grant: None,
            failure_job: None,
        }
    }
}

impl OpSpec {
    pub fn new(kind: impl Into<Arc<str>>, payload: Payload) -> Self {
        Self { kind: kind.into(), payload, priority: None, depends: Vec::new() }
    }
}
