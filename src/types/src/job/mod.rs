//! The data model: a job's changing part ([`Job`], [`Op`]) and the records that its attempts leave.
//!
//! A job is kept in two parts. The [`Spec`] is what the submitter asked for: strings and JSON, written once as a row
//! and not kept in the state's memory. The [`Job`] is what changes: small, in memory while the job is live, and written
//! as a row when it changes. Results, attempts and log lines are rows of their own.
//!
//! A million live jobs should cost 300 bytes each, indexes included. So a job that nothing has happened to is two
//! allocations: fields that come with running ([`Runs`], [`Lease`]) or are rarely set ([`JobExtras`]) are boxed.

pub mod dependency;
mod lifecycle;

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

pub use super::spec::*;
pub use crate::fail_reason::{DEPENDENCY, PRECEDING_OP, RESOURCES_IMPOSSIBLE};
use crate::{
    ids::{ClusterMs, Index, JobId, LeaseId, Priority, Stamp, WallMs},
    order::order_by,
};

/// The status of an op. A status that needs a lease contains it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpStatus {
    Queued,
    Reserved(Box<Lease>),
    Running(Box<Lease>),
    /// Running, and its holder was told to stop.
    Canceling(Box<Lease>, CancelSignal),
    Success,
    Error,
    Canceled,
}

/// How hard the holder of a running op is told to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CancelSignal {
    Term,
    Kill,
}

/// A grant of one op to one holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub id: LeaseId,
    pub holder: Arc<Holder>,
    /// A touch sets the deadline to this long from now.
    pub length_ms: u64,
    /// `None` for a lease of the pool, until another process leads (docs/jobs.md, Lost workers).
    pub deadline: Option<ClusterMs>,
    /// The lowest `log_seq` that is new. Lines with a lower one are a repeat and are dropped.
    pub log_next: u64,
    /// Set by a cancel with `after_op`: this op may end, the later ones are canceled.
    pub cancel_after: bool,
}

/// The process that holds a lease.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Holder {
    /// The worker's name.
    pub worker: Box<str>,
    pub host: Box<str>,
    pub pid: u32,
    /// Set for the built-in pool: the leader term in which it got the lease.
    pub leader_term: Option<LeaderTerm>,
}

/// One node's time as leader. A pool's lease has no deadline until another process leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeaderTerm {
    pub term: u64,
    pub node: u64,
    /// Random at each start of the process.
    pub incarnation: u64,
}

/// The changing part of one op of a live job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Op {
    pub kind: Arc<str>,
    pub priority: Priority,
    pub status: OpStatus,
    /// `None` until its first lease.
    pub runs: Option<Box<Runs>>,
}

/// Counters and times of an op's leases and attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runs {
    pub attempts: u32,
    /// How many of the policy's retries are used.
    pub retries_used: u32,
    pub lost: u32,
    /// How many starts in a row have failed (reason `start_failed`).
    pub start_failures: u32,
    /// How many attempts were recorded. The next one goes into the slot of this number modulo
    /// [`crate::limits::ATTEMPTS_KEPT`].
    pub recorded: u32,
    /// When the current or last attempt was reserved, started and ended.
    pub reserved_at: Stamp,
    pub exec_at: Stamp,
    pub ended_at: Stamp,
    /// The last lease that ended, and how. A repeat of the call that ended it gets the same answer.
    pub last: Option<LastLease>,
}

/// How an op's last lease ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastLease {
    pub lease: LeaseId,
    pub ended_by: LeaseEnd,
    pub worker: Box<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LeaseEnd {
    FinishedSuccess,
    FinishedFailure,
    Released,
    Buried,
    Expired,
    Canceled,
}

/// Why a job whose next op is queued does not run yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hold {
    #[default]
    None,
    /// Until the cluster clock reaches this.
    Delayed(ClusterMs),
    /// Until the wall clock reaches this.
    RunAt(WallMs),
    /// Waits for other jobs. The dependency index knows which.
    Blocked,
    /// It failed for good.
    Buried,
    /// Somebody has put it aside. Its status is `buried` too, but only a kick of this very job lets it run. From feature
    /// level 7 on.
    Aside,
    /// None: the job is queued, but for other workers than these. From feature level 7 on.
    Elsewhere(Box<Elsewhere>),
    /// None: the job is queued, and room is kept for it. From feature level 7 on.
    Next(Box<Next>),
    /// No known worker has what it needs. Its status is `buried` until one has (`raftq_core::commands::placement::impossible`).
    /// From feature level 7 on.
    Unserved,
}

/// Which workers could not start a job, because their machines may lack something (`raftq_core::commands::placement::start_failure`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Elsewhere {
    pub unable: Unable,
    /// From then on they may try again.
    pub until: ClusterMs,
}

/// Where room is kept for a job (`raftq_core::commands::placement::reservation`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Next {
    /// This worker takes nothing else until the job fits. `None`: only places in its limit groups are kept.
    pub worker: Option<Box<str>>,
    pub until: ClusterMs,
}

/// Names of workers.
pub type Unable = BTreeSet<Box<str>>;

/// The changing part of a live job. Its row has the same structure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub id: JobId,
    pub shape: Arc<Shape>,
    pub policy: Arc<RunPolicy>,
    pub hold: Hold,
    pub ops: Box<[Op]>,
    pub received_at: WallMs,
    /// When its first op first ran.
    pub started_at: Stamp,
    /// Set if and only if the job has ended.
    pub ended_at: Stamp,
    pub changed_at: WallMs,
    /// Index of the entry that last changed the job. Touches and progress do not count.
    pub version: Index,
    pub extras: Option<Box<JobExtras>>,
    /// Size of the spec, which counts against [`crate::limits::JOB_TOTAL_BYTES_MAX`].
    pub spec_bytes: u32,
    pub archived: bool,
}

/// Fields that most jobs never set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobExtras {
    pub unique: Option<Arc<str>>,
    /// Serial of the newest log line, from 1; 0 if none.
    pub log_serial: u64,
    /// How many log lines were dropped, the oldest first, because the job had become too large.
    pub log_dropped: u64,
    /// Sizes of its log lines, and of its results and outputs.
    pub log_bytes: u32,
    pub output_bytes: u32,
    /// How many reasons were appended after submission.
    pub reasons: u32,
    /// The job has dependencies. They are a row of their own.
    pub waits: bool,
}

/// How often a job was released by its holder, buried for whatever reason, and kicked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCounts {
    pub releases: u32,
    pub buries: u32,
    pub kicks: u32,
}

/// A dependency of one op, with its outcome once that is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dep {
    pub op: u32,
    pub on: JobId,
    pub accept: FinalStatuses,
    /// Set when the other job ends. Nothing that happens to that job later changes it.
    pub outcome: Option<Status>,
}

/// The fields that a claim compares. Jobs of one shape are in one ordered set, so a claim costs the number of shapes.
///
/// The kind is not one of them, because it belongs to the current op: see `raftq_core::state::indexes::ShapeKey`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    pub queue: Arc<str>,
    pub limits: BTreeSet<Arc<str>>,
    /// As submitted. [`crate::needs::effective`] computes the needs that count.
    pub needs: Needs,
    /// 0: the learned needs, if there are any; 1: the larger of learned and own; 2: own only.
    pub needs_override: u8,
    pub resource_group: Option<Arc<str>>,
    /// Minimum of memory and time, raised when an attempt failed for lack of them.
    pub ram_floor_mb: u64,
    pub time_floor_s: u64,
}

order_by!(Shape: queue, limits, needs, needs_override, resource_group, ram_floor_mb, time_floor_s);

/// A job's status as users see it, computed from its ops (docs/jobs.md, Life and statuses).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Status {
    Queued,
    Delayed,
    Blocked,
    Buried,
    Reserved,
    Running,
    Canceling,
    Success,
    Error,
    Canceled,
}

impl Status {
    pub const ALL: [Status; 10] = [
        Status::Queued,
        Status::Delayed,
        Status::Blocked,
        Status::Buried,
        Status::Reserved,
        Status::Running,
        Status::Canceling,
        Status::Success,
        Status::Error,
        Status::Canceled,
    ];

    pub fn is_final(self) -> bool {
        matches!(self, Status::Success | Status::Error | Status::Canceled)
    }

    pub fn name(self) -> &'static str {
        match self {
            Status::Queued => "queued",
            Status::Delayed => "delayed",
            Status::Blocked => "blocked",
            Status::Buried => "buried",
            Status::Reserved => "reserved",
            Status::Running => "running",
            Status::Canceling => "canceling",
            Status::Success => "success",
            Status::Error => "error",
            Status::Canceled => "canceled",
        }
    }
}

/// The record of one attempt. The last [`crate::limits::ATTEMPTS_KEPT`] of each op are kept as rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Counts from 1; 0 for a lease that ended before the op started.
    pub number: u32,
    pub lease: LeaseId,
    pub worker: Box<str>,
    pub host: Box<str>,
    pub pid: u32,
    pub started_at: Option<WallMs>,
    pub ended_at: Option<WallMs>,
    pub exit_code: Option<i32>,
    pub fail_reason: Option<Box<str>>,
    pub error: Option<Box<str>>,
    pub wall_ms: Option<u64>,
    pub cpu_ms: Option<u64>,
    pub peak_ram_mb: Option<u64>,
    pub stdout: Option<Box<str>>,
    pub stderr: Option<Box<str>>,
    /// The shell that ran the command, if one did.
    pub shell: Option<Box<str>>,
}

/// One line of a job's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    pub op: u32,
    pub at: WallMs,
    pub kind: Box<str>,
    pub text: Box<str>,
}

/// What an op's success left: its result, and an answer for each job that it submitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpResult {
    pub result: Option<Json>,
    pub jobs: Vec<Generated>,
}

/// The id of a job that another job submitted, or the code and message of its refusal.
pub type Generated = Result<JobId, (Box<str>, Box<str>)>;
