//! The mutable state of a job ([`Job`], [`Op`]) and the records of its attempts.
//!
//! A job is stored in two parts. The [`Spec`] is the submitted definition: strings and JSON that are written once as a
//! row and not held in memory. The [`Job`] is the small mutable part, which stays in memory while the job is live and
//! is written as a row when it changes. Results, attempts and log lines are separate rows.
//!
//! The memory budget is 300 bytes per live job, including indexes, for a million jobs. An untouched job therefore takes
//! two allocations, and fields that are needed only for running ([`RunStats`], [`Lease`]) or are rarely set
//! ([`JobExtras`]) are boxed.

mod child_result;
pub mod dependency;
mod lease;
mod lifecycle;
pub(crate) mod lineage;
pub(crate) mod mailbox;
pub(crate) mod replay_rules;
mod start_deadline;
mod state;
pub(crate) mod step_state;
mod stored_wait;
mod successors;
pub(crate) mod undo;
mod wait;
pub(crate) mod workflow;

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

pub use self::{lease::*, state::*, wait::*};
use self::{lineage::Lineage, mailbox::Mailbox, step_state::StepState, workflow::Workflow};
pub use super::spec::*;
pub use crate::fail_reason::{DEPENDENCY, PRECEDING_OP, RESOURCES_IMPOSSIBLE};
use crate::{
    codec::extension::extended_layout,
    ids::{Index, JobId, LeaseId, OptionalWallMs, Priority, WallMs},
    order::order_by,
    resources::{DeviceIds, ResourceRequests, WorkerDevices},
    text::last_lines,
};
pub use child_result::{ChildResult, DEFERRED_CODE};

/// The status of an op. Statuses that require a lease contain the lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpStatus {
    Queued,
    Reserved(Box<Lease>),
    Running(Box<Lease>),
    /// The op is running, and its holder has been signaled to stop.
    Canceling(Box<Lease>, CancelSignal),
    Success,
    Error,
    Canceled,
}

/// The mutable state of one op of a live job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Op {
    pub kind: Arc<str>,
    pub priority: Priority,
    pub status: OpStatus,
    /// `None` until the op's first lease.
    pub runs: Option<Box<RunStats>>,
}

/// Counters and times of an op's leases and attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunStats {
    pub attempts: u32,
    /// The number of retries consumed.
    pub retries_used: u32,
    pub lost: u32,
    /// The number of consecutive start failures (reason `start_failed`).
    pub start_failures: u32,
    /// The number of recorded attempts. The next attempt uses the slot at this number modulo
    /// [`crate::limits::ATTEMPTS_KEPT`].
    pub recorded: u32,
    /// When the current or last attempt was reserved, started and finished.
    pub reserved_at: OptionalWallMs,
    pub exec_at: OptionalWallMs,
    pub ended_at: OptionalWallMs,
    /// The outcome of the last lease, so that a retry of the final call gets the same response.
    pub last: Option<LastLease>,
}

/// The outcome of an op's last lease.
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
    GivenUp,
    Expired,
    Canceled,
    Suspended,
}

/// The mutable state of a live job. The job's row has the same structure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub id: JobId,
    pub shape: Arc<JobShape>,
    pub policy: Arc<RunPolicy>,
    pub wait: WaitState,
    pub ops: Box<[Op]>,
    pub received_at: WallMs,
    /// When the first op first started.
    pub started_at: OptionalWallMs,
    /// Set if and only if the job has finished.
    pub ended_at: OptionalWallMs,
    pub changed_at: WallMs,
    /// The index of the entry that last changed the job. Touches and progress updates do not change the version.
    pub version: Index,
    pub extras: Option<Box<JobExtras>>,
    /// Size of the spec, which counts against [`crate::limits::JOB_TOTAL_BYTES_MAX`].
    pub spec_bytes: u32,
    pub archived: bool,
}

/// Fields that most jobs never set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobExtras {
    pub unique: Option<Arc<str>>,
    /// The serial number of the newest log line, starting at 1, or 0 if the log is empty.
    pub log_serial: u64,
    /// The number of log lines that were dropped, oldest first, because the job exceeded its size limit.
    pub log_dropped: u64,
    /// The size of the log lines. `output_bytes` is the size of the results and outputs.
    pub log_bytes: u32,
    pub output_bytes: u32,
    /// The number of reasons appended after submission.
    pub reasons: u32,
    /// Whether the job has dependencies, which are stored in a separate row.
    pub waits: bool,
    /// The job that took over this job's work.
    pub replaced_by: Option<JobId>,
    pub workflow: Option<Box<Workflow>>,
    /// The newer job that took this job's key after this job had started. See [`Job::end_if_superseded`].
    pub superseded_by: Option<JobId>,
    /// The newer job that has taken this job's place in its batches, such as a rerun. Requires feature level 13.
    pub place_taken_by: Option<JobId>,
    pub step_state: Option<Box<StepState>>,
    /// Present once the job has emitted a value.
    pub stream: Option<Box<StreamState>>,
    pub mailbox: Option<Box<Mailbox>>,
    pub lineage: Option<Box<Lineage>>,
    /// The time from which the start deadlines count, if that is no longer the submission.
    pub deadlines_restarted_at: Option<WallMs>,
    /// Present once the job has emitted a value with a place.
    pub places: Option<Box<StreamPlaces>>,
    /// Whether the job had begun its work when the step that created it stopped waiting. Requires feature level 15.
    pub outlived_step: bool,
}

/// The places at which the current op has emitted values. Requires feature level 15.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamPlaces {
    pub op: u32,
    /// The number of values before the first outcome. Each later place has a row, which a job without steps never needs.
    pub count_at_start: u32,
    pub rows: u32,
    /// The highest place that has values.
    pub last: u64,
    /// The latest run that may have repeated a value.
    pub repeated_under: Option<LeaseId>,
}

/// The state of a job's stream ([`crate::stream`]).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamState {
    /// The serial number of the newest event that the log has dropped, or 0.
    pub last_dropped: u64,
    /// Whether the next run repeats steps, even if the last run ended with a suspension.
    pub repeats_steps: bool,
}

extended_layout!(JobExtras {
    [unique], log_serial, log_dropped, log_bytes, output_bytes, reasons, waits
} adds {
    replaced_by, workflow, superseded_by, place_taken_by, step_state, stream, mailbox, lineage,
    deadlines_restarted_at, places, outlived_step
});

/// How often a job was released by its holder, suspended for any reason, and requeued.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobCounts {
    pub releases: u32,
    pub suspensions: u32,
    pub requeues: u32,
}

/// A dependency of one op, with its outcome once known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    pub op: u32,
    pub on: JobId,
    pub accept: FinalStatuses,
    /// Set when the other job finishes. Later changes to that job do not affect the outcome.
    pub outcome: Option<Status>,
}

/// The fields of a job that determine where and when it can run. Jobs with equal shapes share one copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobShape {
    pub queue: Arc<str>,
    pub limits: BTreeSet<Arc<str>>,
    /// The resource requests as submitted. [`crate::needs::effective`] computes the effective values.
    pub needs: Needs,
    /// 0 prefers learned usage, 1 uses the larger of learned and requested, and 2 uses only the requested values.
    pub needs_override: u8,
    pub resource_group: Option<Arc<str>>,
    /// Lower bounds for memory and time, which are raised when an attempt runs out of either.
    pub ram_floor_mb: u64,
    pub time_floor_s: u64,
    pub resources: ResourceRequests,
    pub tenant: Option<Arc<str>>,
    /// [`Job::update_shape`] maintains this field, `has_steps`, `needs_outcome_worker` and `needs_undo_worker`.
    pub loss_history: LossHistory,
    /// Whether the current op has steps, so that only a worker that can replay them may claim the job.
    pub has_steps: bool,
    /// The GPUs on which the current op last failed.
    pub failed_on: Option<Arc<WorkerDevices>>,
    /// See [`Job::needs_outcome_worker`].
    pub needs_outcome_worker: bool,
    /// See [`Job::needs_undo_worker`].
    pub needs_undo_worker: bool,
}

extended_layout!(JobShape {
    queue, limits, needs, needs_override, [resource_group], ram_floor_mb, time_floor_s
} adds { (resources, tenant), loss_history, has_steps, failed_on, needs_outcome_worker, needs_undo_worker });

order_by!(
    JobShape: queue, limits, needs, needs_override, resource_group, ram_floor_mb, time_floor_s, resources, tenant,
    loss_history, has_steps, failed_on, needs_outcome_worker, needs_undo_worker
);

/// Whether workers were lost while they ran the current op. The op may be what crashed them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LossHistory {
    #[default]
    Clean,
    Lost,
    /// One more loss fails the job.
    LastChance,
}

impl LossHistory {
    /// Returns whether two jobs must run on different workers, because one could crash the other's last chance.
    pub fn conflicts_with(self, other: Self) -> bool {
        self.min(other) != Self::Clean && self.max(other) == Self::LastChance
    }
}

/// A job's status as users see it, computed from its ops (docs/concepts.md, States).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Status {
    Queued,
    Delayed,
    Blocked,
    Suspended,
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
        Status::Suspended,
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
            Status::Suspended => "buried",
            Status::Reserved => "reserved",
            Status::Running => "running",
            Status::Canceling => "canceling",
            Status::Success => "success",
            Status::Error => "error",
            Status::Canceled => "canceled",
        }
    }
}

/// The record of one attempt. Each op retains its last [`crate::limits::ATTEMPTS_KEPT`] attempts as rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attempt {
    /// The attempt number, starting at 1, or 0 if the op never started under this lease.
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
    /// The shell that ran the command, if any.
    pub shell: Option<Box<str>>,
    /// The signal that terminated the process.
    pub signal: Option<i32>,
    /// Whether a process was started, if the attempt failed and the worker reported this fact.
    pub process_started: Option<bool>,
    pub gpus: DeviceIds,
    /// The worker's own error line. Requires feature level 13.
    pub summary: Option<Box<str>>,
}

extended_layout!(Attempt {
    number, lease, worker, host, pid, started_at, ended_at, exit_code, fail_reason, error, wall_ms, cpu_ms,
    peak_ram_mb, stdout, stderr, [shell]
} adds { (signal, process_started), gpus, summary });

impl Attempt {
    /// Returns the texts that can explain a failure, best first. Many test runners report only on standard output.
    pub fn error_texts(&self) -> impl Iterator<Item = &str> {
        let outputs = [&self.stderr, &self.error, &self.stdout].into_iter().flatten();
        outputs.map(|text| &**text).filter(|text| *text != crate::limits::OUTPUT_OMITTED)
    }

    /// Returns the lines that can summarize a failure, best first. Jobs, steps and groups all show the first one.
    pub fn error_lines(&self) -> impl Iterator<Item = &str> {
        self.summary.as_deref().into_iter().chain(self.error_texts().flat_map(last_lines))
    }
}

/// One line of a job's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    pub op: u32,
    pub at: WallMs,
    pub kind: Box<str>,
    pub text: Box<str>,
}

/// The result of a successful op, and the submission result of each child job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpResult {
    pub result: Option<Json>,
    pub jobs: Vec<ChildResult>,
}
