//! The spec of a job: what its submitter asks for. It is written once as a row, and is not kept in the state's memory.

pub mod validate;

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    ids::{JobId, Priority, WallMs},
    order::order_by,
    text,
};

/// JSON text as the client sent it. The core stores it and never parses it.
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

/// The op kinds that the built-in runner knows. All other kinds are for remote workers.
pub const KIND_EXEC: &str = "exec";
pub const KIND_SLEEP: &str = "sleep";
/// [`KIND_EXEC`], for commands whose output goes to files. It is a kind of its own because workers of older versions
/// bury a job with fields that they don't know, and claim only kinds that they do.
pub const KIND_EXEC_TO_FILES: &str = "exec_to_files";
/// [`KIND_EXEC`], for commands that name their user or a file with their environment. A kind of its own for the same
/// reason.
pub const KIND_EXEC_AS: &str = "exec_as";

/// Whether ops of this kind run a command.
pub fn is_command(kind: &str) -> bool {
    matches!(kind, KIND_EXEC | KIND_EXEC_TO_FILES | KIND_EXEC_AS)
}
pub const QUEUE_DEFAULT: &str = "default";

/// What a job needs of the machine that runs it. Used for packing and learning, not as a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Needs {
    /// Thousandths of a core.
    pub cores_milli: u32,
    pub ram_mb: u64,
    pub disk_mb: u64,
    /// Expected running time in seconds.
    pub time_s: u64,
}

/// What happens to a job when an op of it has failed for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnFailure {
    /// The job is put aside until somebody kicks it. The default for jobs of one op.
    Bury,
    /// The op ends in error, and every later op with it. The default for jobs of several ops.
    Error,
}

/// [`OnFailure`], and the command that is run when the job fails (docs/jobs.md, Failure notifications).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FailureRule {
    /// These two leave it to the cluster's command, if there is one.
    Bury,
    Error,
    /// These two name the job's own command. An empty one stands for none. From feature level 3 on.
    BuryAndRun(#[serde(deserialize_with = "text::shared")] Arc<str>),
    ErrorAndRun(#[serde(deserialize_with = "text::shared")] Arc<str>),
}

impl FailureRule {
    pub fn new(then: OnFailure, command: Option<Arc<str>>) -> Self {
        match (then, command) {
            (OnFailure::Bury, None) => Self::Bury,
            (OnFailure::Error, None) => Self::Error,
            (OnFailure::Bury, Some(command)) => Self::BuryAndRun(command),
            (OnFailure::Error, Some(command)) => Self::ErrorAndRun(command),
        }
    }

    pub fn then(&self) -> OnFailure {
        match self {
            Self::Bury | Self::BuryAndRun(_) => OnFailure::Bury,
            Self::Error | Self::ErrorAndRun(_) => OnFailure::Error,
        }
    }

    /// The job's own command. `None`: the cluster's counts. Empty: none is run.
    pub fn command(&self) -> Option<&Arc<str>> {
        match self {
            Self::Bury | Self::Error => None,
            Self::BuryAndRun(command) | Self::ErrorAndRun(command) => Some(command),
        }
    }
}

/// The values of `needs_override`: which needs count once the resource group has learned some.
pub mod needs_override {
    pub const LEARNED: u8 = 0;
    pub const LARGER: u8 = 1;
    /// The job's own needs. Any other value counts as this one.
    pub const OWN: u8 = 2;
}

/// How a job is leased and retried. Jobs with equal policies share one copy; most have the default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunPolicy {
    pub on_failure: FailureRule,
    pub rerun_on_loss: bool,
    pub retries: u32,
    pub lost_limit: u32,
    pub backoff_base_ms: u64,
    pub backoff_cap_ms: u64,
    /// If an attempt ran longer than this and failed, it is not retried.
    pub no_retry_after_ms: Option<u64>,
    /// The length of a lease.
    pub lease_ms: u64,
    /// 0: learned needs if any; 1: the larger of learned and own; 2: own only.
    pub needs_override: u8,
    pub resource_group: Option<Arc<str>>,
}

pub const LEASE_MS_DEFAULT: u64 = 60_000;
pub const LEASE_MS_MIN: u64 = 100;
pub const LEASE_MS_MAX: u64 = 86_400_000;
pub const LOST_LIMIT_DEFAULT: u32 = 3;
pub const BACKOFF_BASE_MS_DEFAULT: u64 = 30_000;
pub const BACKOFF_CAP_MS_DEFAULT: u64 = 1_800_000;

impl RunPolicy {
    /// The defaults for a job with this many ops.
    pub fn for_ops(ops: usize) -> Self {
        Self {
            on_failure: if ops > 1 { FailureRule::Error } else { FailureRule::Bury },
            rerun_on_loss: true,
            retries: 0,
            lost_limit: LOST_LIMIT_DEFAULT,
            backoff_base_ms: BACKOFF_BASE_MS_DEFAULT,
            backoff_cap_ms: BACKOFF_CAP_MS_DEFAULT,
            no_retry_after_ms: None,
            lease_ms: LEASE_MS_DEFAULT,
            needs_override: needs_override::LEARNED,
            resource_group: None,
        }
    }
}

order_by!(
    RunPolicy: on_failure, rerun_on_loss, retries, lost_limit, needs_override, resource_group, backoff_base_ms,
    backoff_cap_ms, no_retry_after_ms, lease_ms
);

/// The job that an op waits for, as the submitter names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum JobRef {
    Id(JobId),
    /// The k-th job before this one in the batch, from 1.
    Back(u32),
    /// The job of the same batch that has `"as": name`.
    Named(Box<str>),
    /// The jobs of this group that were submitted before and have not ended. From feature level 4 on.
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
    /// Whether this waits for a failure, and for nothing good.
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
    /// `None`: the job's priority.
    pub priority: Option<Priority>,
    pub depends: Vec<Depends>,
}

/// When a job may first be claimed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum When {
    #[default]
    Now,
    /// After this many milliseconds of cluster time.
    Delay(u64),
    /// At this wall time.
    RunAt(WallMs),
}

/// One entry of a job's trail of reasons.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reason {
    pub source: Box<str>,
    pub text: Box<str>,
    pub at: WallMs,
}

/// What a submitter asks for, and the row that is kept. The API checks types and unknown names; [`Spec::check`] checks
/// ranges, counts and sizes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    #[serde(deserialize_with = "text::shared")]
    pub queue: Arc<str>,
    pub name: Option<Box<str>>,
    pub groups: BTreeSet<Arc<str>>,
    pub priority: Option<Priority>,
    pub unique: Option<Arc<str>>,
    /// Limit groups. The number is the ceiling with which the group is created if it does not exist (`"etl:5"`).
    pub limits: Vec<(Arc<str>, Option<u32>)>,
    pub needs: Option<Needs>,
    pub policy: RunPolicy,
    pub when: When,
    /// A small JSON object.
    pub meta: Option<Json>,
    pub comment: Option<Box<str>>,
    /// The submitter's reasons. Later ones are rows of their own.
    pub reasons: Vec<Reason>,
    pub keep_output: bool,
    /// The job's name in its batch (`as`), for dependencies by name.
    pub batch_name: Option<Box<str>>,
    /// Digest of the submitter's environment, if it is to be kept. Each distinct environment is stored once.
    pub environment: Option<u128>,
    pub ops: Vec<OpSpec>,
    /// Who submitted the job: the principal, and the parent job if there is one.
    pub submitted_by: Option<Box<str>>,
    pub parent: Option<JobId>,
}

impl Spec {
    /// What its ops wait for.
    pub fn awaited(&self) -> impl Iterator<Item = &JobRef> {
        self.ops.iter().flat_map(|op| &op.depends).map(|depends| &depends.on)
    }

    /// A spec of these ops, with defaults for everything else.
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
            when: When::Now,
            meta: None,
            comment: None,
            reasons: Vec::new(),
            keep_output: false,
            batch_name: None,
            environment: None,
            ops,
            submitted_by: None,
            parent: None,
        }
    }
}

impl OpSpec {
    pub fn new(kind: impl Into<Arc<str>>, payload: Payload) -> Self {
        Self { kind: kind.into(), payload, priority: None, depends: Vec::new() }
    }
}
