//! The typed causes of rejections. Responses and rows contain them since feature level 12.
//!
//! The names of the variants are public as `details.cause` and `details.kind`. Append new variants, and return them
//! only under a new rule, because older members cannot decode them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    error_code::ErrorCode,
    ids::JobId,
    job::{FinalStatuses, Status},
};

/// Why a field is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FieldCause {
    OutOfRange {
        min: Bound,
        max: Bound,
    },
    /// The amount of a named resource is out of range.
    AmountOutOfRange {
        min: Bound,
        max: Bound,
    },
    /// A name is empty or has more than `max` bytes.
    InvalidLength {
        max: u64,
    },
    /// A text has more than `max` bytes.
    TooLong {
        max: u64,
    },
    TooMany {
        max: u64,
    },
    Malformed {
        kind: Syntax,
    },
    NotAllowed {
        kind: Constraint,
    },
    InvalidRate {
        max_days: u64,
    },
    /// The submitter of a parent job cannot access the queue of a child job.
    QueueOutOfScope {
        queue: Box<str>,
        allowed: Box<str>,
    },
    UnknownEnvironment,
    UnknownJob {
        id: JobId,
    },
    /// No job of the batch has this name.
    UnknownBatchName {
        name: Box<str>,
    },
    /// A relative dependency points before the start of the batch.
    BeforeBatch {
        distance: u64,
    },
    /// The job depends on a rejected job of its batch. The first job has position 1.
    DependencyRejected {
        position: u64,
    },
    /// A dependency of a deferred job was deleted without reaching the required status.
    DependencyDeleted,
    DependencyCycle {
        cycle: Cycle,
    },
    /// Applying the request caused a panic ([`crate::command::panic_record`]).
    Panicked,
    /// The dependency has been replaced too often for the cluster to find the job that now does its work.
    ReplacedTooOften {
        id: JobId,
    },
    /// A job names a limit group without a limit, and the group has none.
    UnknownLimit {
        name: Box<str>,
    },
}

/// Why the current state rules out a valid request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateCause {
    IdempotencyKeyReused {
        name: Box<str>,
        number: u64,
    },
    VersionMismatch {
        id: JobId,
        expected: u64,
        version: u64,
    },
    /// Another job has the unique key. The request's token cannot see that job.
    UniqueKeyTaken,
    /// Job `id` has the unique key that an edit would set.
    NewKeyTaken {
        id: JobId,
    },
    /// Job `id` has acquired the unique key of the job to retry.
    OwnKeyTaken {
        id: JobId,
    },
    /// Job `id` has the unique key, but its ops or dependencies differ from those of its replacement.
    NotReplaceable {
        id: JobId,
    },
    /// Job `id` has replaced the job to retry.
    Replaced {
        id: JobId,
    },
    /// The job to retry depends on job `id`, which finished with the wrong status.
    DependencyFailed {
        id: JobId,
        status: Status,
        required: FinalStatuses,
    },
    GroupFailed {
        status: Status,
        required: FinalStatuses,
    },
    /// Like `DependencyFailed`, but the request's token cannot see the dependency.
    HiddenDependencyFailed,
    /// The outcome of the job to retry has not reached all of its dependents yet.
    DependentsPending,
    /// A deferred child job depends on the job to delete.
    DeferredDependent,
    TokenExists {
        name: Box<str>,
    },
    TokenRevoked {
        name: Box<str>,
    },
    TokenStillValid {
        name: Box<str>,
    },
    ScheduleExists {
        name: Box<str>,
    },
    /// A schedule that the request's token cannot see has the name.
    ScheduleNameTaken,
    /// A pool has the worker's name.
    PoolNameTaken {
        name: Box<str>,
    },
    /// Another user's worker has the worker's name.
    WorkerNameTaken {
        name: Box<str>,
    },
    LimitReached {
        kind: ClusterLimit,
        max: u64,
    },
    TooManyIdempotencyNames,
    TooManyEnvironments,
    SpecTooLarge {
        max: u64,
    },
    /// The spec, outputs and results of a job together have more than `max` bytes.
    JobTooLarge {
        max: u64,
    },
    /// The feature level is too low.
    NeedsUpgrade {
        feature: Box<str>,
    },
    /// The lease holder was told to stop the job, and the job's grace period is over.
    GraceExpired,
    /// The job already has this step, with another type or other children.
    StepChanged {
        name: Box<str>,
    },
    TooManySteps {
        max: u64,
    },
    TooManySignals {
        max: u64,
    },
    /// The steps, child outcomes and signals of a job together have more than `max` bytes.
    WorkflowTooLarge {
        max: u64,
    },
    /// The group has no batch whose jobs the request may change.
    NoBatch {
        group: Box<str>,
    },
    /// The entry's budget ran out before this work began. The leader proposes the work again, so no client sees this
    /// cause. Requires feature level 13.
    BudgetSpent,
    /// The node that received child jobs had not applied their parent's spec yet. Requires feature level 13.
    NodeIsBehind,
    /// The job's current op has no step with this name. Requires feature level 13.
    NoStep {
        name: Box<str>,
    },
    /// No live job that the request's token can see has this unique key. Requires feature level 13.
    NoUniqueJob {
        name: Box<str>,
    },
    /// A deploy owns or has removed the schedule. Requires feature level 13, as do the next two causes.
    Deployed {
        name: Box<str>,
    },
    /// Another application has declared the schedule or limit group.
    OwnedByApplication {
        name: Box<str>,
        application: Box<str>,
    },
    /// The application has a schedule that the request's token cannot see.
    ApplicationNameTaken,
    /// Job `id` has the unique key, and belongs to another tenant. Requires feature level 16, as do the next four causes.
    KeyOfOtherTenant {
        id: JobId,
    },
    KeyOfOtherKind {
        id: JobId,
    },
    /// Job `id` has the unique key, belongs to another user, and does other work.
    KeyOfOtherUser {
        id: JobId,
    },
    /// Job `id` has the unique key and has failed, and the submission cannot retry it with the new work.
    KeyOfFailedJob {
        id: JobId,
    },
    /// An earlier job of the request has the unique key, with another tenant or kind.
    KeyOfOtherLine,
    /// Job `id` has the key, and was submitted from another directory.
    KeyOfOtherDirectory {
        id: JobId,
    },
    /// Jobs without a key have joined the group since a callback ran. Requires feature level 16, as does the next cause.
    AmbiguousCallback {
        group: Box<str>,
        earlier: Option<JobId>,
    },
    /// Several runs of schedules have a batch in the group, and the callback's submitter has none.
    SeveralRuns {
        group: Box<str>,
    },
    /// The group to create has a limit. Requires feature level 16, as do the next three causes.
    LimitExists {
        name: Box<str>,
    },
    /// The schedule has changed since its spec was read for an edit.
    ScheduleChanged {
        name: Box<str>,
    },
    /// The step that a signal names does not wait for that signal.
    StepNotWaiting {
        name: Box<str>,
    },
    /// The workflow is in no state from which an edit can restart it.
    NotRestartable,
    /// The workflow has steps that it has yet to undo. Requires feature level 16, as do the next three causes.
    PendingUndos,
    /// The workflow has undone this step, so no run can continue after it.
    StepUndone {
        name: Box<str>,
    },
    NotDiverged,
    /// Workflow `id` has the unique key and receives signals, and the conflict policy would start a second one.
    KeyOfEntity {
        id: JobId,
    },
    /// The job is a part of workflow `id`, which has begun to undo its steps. Requires feature level 16.
    ParentUndone {
        id: JobId,
    },
    /// The limit to remove is 0, and live jobs name it. Requires feature level 16.
    LimitBlocksJobs {
        name: Box<str>,
    },
    /// The job would tighten a limit that jobs outside its grant use. Requires feature level 17, as do the following
    /// causes.
    LimitOfOtherQueues {
        name: Box<str>,
    },
    ScheduleOfOtherQueue {
        name: Box<str>,
        queue: Box<str>,
    },
    /// The submission was sent in the name of job `id`, which is not running.
    SenderEnded {
        id: JobId,
    },
    OutboxOfOtherUser {
        name: Box<str>,
    },
    NoOutbox {
        name: Box<str>,
    },
    /// An outbox row with this ID and another spec or user was submitted before.
    RowIdTaken,
}

/// Why a job cannot be claimed by its ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimCause {
    Failed,
    OnHold,
    Unschedulable,
    Delay,
    StartTime,
    Dependency {
        id: JobId,
    },
    /// The job depends on a job that the request's token cannot see.
    HiddenDependency,
    Group {
        name: Box<str>,
    },
    /// The claim accepts delayed and suspended jobs, but this one also has pending dependencies.
    PendingDependencies,
    QueuePaused {
        name: Box<str>,
    },
    WorkerPaused {
        name: Box<str>,
    },
    /// The job's kind, resource group or resource requests do not match the claim.
    Mismatch,
    LimitFull {
        name: Box<str>,
    },
    /// The jobs before this one have filled the response.
    ResponseFull,
    /// The job has suspended itself.
    AwaitsSteps,
}

/// The syntax that a malformed field must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Syntax {
    Printable,
    QueueName,
    ResourceName,
    UserName,
    TokenId,
    GpuAmount,
}

/// The constraint that a well-formed field violates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Constraint {
    NoOps,
    RateWithoutLimit,
    MaxFailsWithoutGroup,
    DuplicateBatchName,
    SelfDependency,
    /// A batch contains both a dependency on a group and a dependency on a later job.
    GroupWithForwardReference,
    /// A dependency requires an outcome of a group before feature level 11.
    GroupOutcome,
    OpCountChanged,
    FinishedOpChanged,
    DependenciesChanged,
    ScheduleWithStartTime,
    ScheduleWithDependencies,
    ScheduleWithBatchName,
    SlotNotDue,
    /// A lease holder delays a limit group that its job does not have.
    ForeignLimitGroup,
    NoRoles,
    AdminWithQueues,
    BackupWithQueues,
    WorkerWithRunAs,
    RepeatedStep,
    /// A step would wait for a job that waits for the step's own job.
    WaitCycle,
    /// The IDs do not match the GPUs of a claim or a registration.
    GpuIds,
    UnknownGpu,
    ContinuationBeforeLastOp,
}

/// The things whose number is limited per cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterLimit {
    Queues,
    Shapes,
    LimitGroups,
    ResourceGroups,
    Schedules,
    Workers,
    BatchesOfJob,
    Outboxes,
}

/// An inclusive bound of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Bound {
    Integer(i64),
    Thousandths(u64),
}

/// The jobs of a batch that depend on each other. Each job depends on the next job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cycle {
    /// If no jobs are omitted, the list ends with its first job again.
    pub jobs: Arc<[BatchLabel]>,
    pub omitted: u64,
}

/// Identifies a job within its batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchLabel {
    Name(Box<str>),
    /// The first job has position 1.
    Position(u64),
}

impl StateCause {
    pub(super) fn error_code(&self) -> ErrorCode {
        match self {
            Self::SpecTooLarge { .. }
            | Self::JobTooLarge { .. }
            | Self::TooManySteps { .. }
            | Self::TooManySignals { .. }
            | Self::WorkflowTooLarge { .. } => ErrorCode::TooLarge,
            Self::NoBatch { .. } | Self::NoStep { .. } | Self::NoUniqueJob { .. } | Self::NoOutbox { .. } => {
                ErrorCode::NotFound
            }
            Self::DependentsPending
            | Self::BudgetSpent
            | Self::NodeIsBehind
            | Self::LimitReached { .. }
            | Self::TooManyIdempotencyNames
            | Self::TooManyEnvironments
            | Self::NeedsUpgrade { .. } => ErrorCode::Busy,
            Self::GraceExpired => ErrorCode::StaleLease,
            _ => ErrorCode::Conflict,
        }
    }
}

impl Cycle {
    /// Omits the jobs whose names do not fit into `max_bytes`.
    pub(super) fn truncate(self, max_bytes: usize) -> Self {
        let mut bytes = 0;
        let fitting = self.jobs.iter().take_while(|label| {
            bytes += if let BatchLabel::Name(name) = label { name.len() } else { 0 };
            bytes <= max_bytes
        });
        let listed = fitting.count();
        if listed == self.jobs.len() {
            return self;
        }
        let distinct = self.jobs.len() - usize::from(self.omitted == 0);
        // At least one job is omitted, because a list without omissions is a closed cycle.
        let listed = listed.min(distinct - 1);
        Self { jobs: self.jobs[..listed].into(), omitted: self.omitted + (distinct - listed) as u64 }
    }
}
