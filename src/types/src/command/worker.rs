//! Worker requests: claims and lease operations (docs/reference/worker-protocol.md).

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use super::receipt::Receipt;
use super::workflow::{HistoryReport, NewSteps, RunReport};
use crate::{
    access::job_credential::CredentialKey,
    codec::extension::extended_layout,
    ids::{JobId, LeaseId, Priority},
    job::{Json, LeaseEnd, Spec},
    limits,
    refusal::Refusal,
    resources::{DeviceIds, Supplies},
};

/// One job of a batch: its spec, or the API's reason for rejecting the job.
pub type BatchItem = Result<Arc<Spec>, Refusal>;

/// A request for jobs from queues or by ID (docs/reference/worker-protocol.md, Claim).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub worker: Box<str>,
    pub host: Box<str>,
    pub pid: u32,
    /// Whether the claim comes from the leader's pool. Pool leases have no deadline until another process becomes the
    /// leader.
    pub pool: bool,
    pub wanted: ClaimTarget,
    /// `None` accepts any kind.
    pub kinds: Option<Vec<Arc<str>>>,
    pub resource_groups: Option<Vec<Arc<str>>>,
    pub max: u32,
    /// `None` uses the lease duration from each job's policy.
    pub lease_ms: Option<u64>,
    /// Whether to also start the jobs in the same step.
    pub start: bool,
    pub free: Option<Free>,
    /// The named resources that are available now.
    pub named_resources: Supplies,
    /// Whether to prefer jobs that use a large part of `free` over jobs that are earlier in the queue.
    pub largest_first: bool,
    /// Whether to start the jobs that would survive a loss, and only reserve the others.
    pub start_rerunnable: bool,
    /// See [`crate::job::LeaseOwner::instance`].
    pub instance: u64,
    /// Whether the worker can replay a job that has steps.
    pub steps: bool,
    /// Identifies the GPUs in `named_resources`, so that the state machine can choose among them.
    pub gpu_ids: DeviceIds,
    /// Whether to leave all jobs that request no GPU to other workers.
    pub gpu_jobs_only: bool,
    /// The offers of other workers that may compete with this claim for limit groups. Only the leader knows them, and
    /// adds them so that every member leaves the same slots to those workers.
    pub rivals: Vec<Claim>,
    /// Whether the worker supports step outcomes, which include abandoned steps and final runs.
    pub step_outcomes: bool,
    /// See [`crate::job::LeaseOwner::credential_key`].
    pub credential_key: Option<CredentialKey>,
    /// Whether the worker supports undos and strict replays. Requires feature level 16.
    pub undo: bool,
}

extended_layout!(Claim {
    worker, host, pid, pool, wanted, kinds, resource_groups, max, lease_ms, start, [free]
} adds {
    (named_resources, largest_first), start_rerunnable, instance, steps, gpu_ids, gpu_jobs_only, rivals, step_outcomes,
    credential_key, undo
});

impl Claim {
    /// Creates a claim that reserves one job, with defaults for all other fields.
    pub fn of(worker: &str, wanted: ClaimTarget) -> Self {
        Self {
            worker: worker.into(),
            host: worker.into(),
            pid: 0,
            pool: false,
            wanted,
            kinds: None,
            resource_groups: None,
            max: 1,
            lease_ms: None,
            start: false,
            free: None,
            named_resources: Supplies::default(),
            largest_first: false,
            start_rerunnable: false,
            instance: 0,
            steps: false,
            gpu_ids: DeviceIds::new(),
            gpu_jobs_only: false,
            rivals: Vec::new(),
            step_outcomes: false,
            credential_key: None,
            undo: false,
        }
    }

    /// Returns the number of jobs that the worker can start now, which excludes the jobs that it prefetches.
    pub fn free_slots(&self) -> u32 {
        match self.wanted {
            ClaimTarget::Ahead { slots, .. } => self.max.min(slots),
            ClaimTarget::Queues(_) | ClaimTarget::Ids(_) | ClaimTarget::AnyState(_) => self.max,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimTarget {
    Queues(Vec<Arc<str>>),
    /// Exactly these jobs. The response has one result per job.
    Ids(Vec<JobId>),
    /// Like `Ids`, but includes delayed and suspended jobs and jobs in paused queues. Requires feature level 4.
    AnyState(Vec<JobId>),
    /// Jobs for the free slots, plus prefetched jobs that wait for a slot. Requires feature level 8 for the pool, and
    /// level 11 for other workers.
    Ahead {
        queues: Vec<Arc<str>>,
        slots: u32,
    },
}

impl ClaimTarget {
    /// Returns the queues of a claim that does not list job IDs.
    pub fn queues(&self) -> &[Arc<str>] {
        match self {
            Self::Queues(queues) | Self::Ahead { queues, .. } => queues,
            Self::Ids(_) | Self::AnyState(_) => &[],
        }
    }

    /// Returns the job IDs that the claim lists explicitly.
    pub fn ids(&self) -> &[JobId] {
        match self {
            Self::Ids(ids) | Self::AnyState(ids) => ids,
            Self::Queues(_) | Self::Ahead { .. } => &[],
        }
    }
}

/// The resources that a worker has available. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Free {
    pub cores_milli: Option<u64>,
    pub ram_mb: Option<u64>,
    pub disk_mb: Option<u64>,
    pub time_s: Option<u64>,
}

/// One operation by a lease holder (docs/clients/writing-a-worker.md, The calls).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseItem {
    pub job: JobId,
    pub lease: LeaseId,
    pub action: LeaseAction,
}

impl LeaseItem {
    /// See [`LeaseAction::keeping_jobs`].
    pub fn keep_jobs(&mut self) {
        let action = std::mem::replace(&mut self.action, LeaseAction::GiveUp { reason: None });
        self.action = action.keeping_jobs();
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseAction {
    Start {
        host: Option<Box<str>>,
        pid: Option<u32>,
    },
    Touch {
        log: Vec<(Box<str>, Box<str>)>,
        log_seq: Option<u64>,
        progress: Option<Json>,
        checkpoint: Option<Json>,
    },
    Success {
        result: Option<Json>,
        jobs: Vec<BatchItem>,
        atomic_children: bool,
        report: Box<FinishReport>,
    },
    Failure {
        fail_reason: Box<str>,
        retryable: Option<bool>,
        delay_ms: Option<u64>,
        report: Box<FinishReport>,
    },
    Release {
        delay_ms: u64,
        reason: Option<Box<str>>,
    },
    GiveUp {
        reason: Option<Box<str>>,
    },
    /// Like [`Self::Success`], for holders that ignore the results of child submissions, such as the built-in runners.
    /// Child jobs that the queue cannot accept now are deferred, and an invalid child rejects the finish. Requires
    /// feature level 2.
    SuccessKeepingJobs {
        result: Option<Json>,
        jobs: Vec<BatchItem>,
        report: Box<FinishReport>,
    },
    /// An action combined with another change to the job in the same step. Requires feature level 4.
    With(Box<LeaseAction>, LeaseActionModifier),
    /// Like [`Self::Release`], with a cause. Requires feature level 12.
    ReleaseWithCause {
        cause: ReleaseCause,
        delay_ms: u64,
        reason: Option<Box<str>>,
    },
    /// Records steps. Requires feature level 12, as does `Suspend`.
    Record(NewSteps),
    /// Records steps, and blocks the job until one of its waits ends.
    Suspend(NewSteps),
}

/// What happened to a job that its worker releases. `unstarted`: none of its code ran, so no attempt is counted.
/// `snoozed`: it asked to run again later. `interrupted`: it was stopped partway, which fails a job that must not run
/// twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub enum ReleaseCause {
    Unstarted,
    Snoozed,
    Interrupted,
}

impl LeaseAction {
    /// Returns how the call terminates its lease, or `None` if the lease continues.
    pub fn ends_lease(&self) -> Option<LeaseEnd> {
        match self {
            Self::Start { .. } | Self::Touch { .. } | Self::Record(_) => None,
            Self::Suspend(_) => Some(LeaseEnd::Suspended),
            Self::Success { .. } | Self::SuccessKeepingJobs { .. } => Some(LeaseEnd::FinishedSuccess),
            Self::Failure { .. } => Some(LeaseEnd::FinishedFailure),
            Self::Release { .. } | Self::ReleaseWithCause { .. } => Some(LeaseEnd::Released),
            Self::GiveUp { .. } => Some(LeaseEnd::GivenUp),
            Self::With(action, _) => action.ends_lease(),
        }
    }

    pub fn renews_lease(&self) -> bool {
        matches!(self.unmodified(), Self::Start { .. } | Self::Touch { .. })
    }

    /// Returns the action without its modifiers.
    pub fn unmodified(&self) -> &Self {
        if let Self::With(action, _) = self { action.unmodified() } else { self }
    }

    /// Returns the modifiers, starting with the outermost.
    pub fn modifiers(&self) -> impl Iterator<Item = &LeaseActionModifier> {
        let mut next = self;
        std::iter::from_fn(move || {
            let Self::With(action, modifier) = next else { return None };
            next = action;
            Some(modifier)
        })
    }

    /// Returns the child jobs that this call submits.
    pub fn jobs(&self) -> &[BatchItem] {
        match self.unmodified() {
            LeaseAction::Success { jobs, .. } | LeaseAction::SuccessKeepingJobs { jobs, .. } => jobs,
            LeaseAction::Record(new) | LeaseAction::Suspend(new) => &new.jobs,
            _ => &[],
        }
    }

    pub fn jobs_mut(&mut self) -> &mut [BatchItem] {
        match self {
            LeaseAction::Success { jobs, .. } | LeaseAction::SuccessKeepingJobs { jobs, .. } => jobs,
            LeaseAction::Record(new) | LeaseAction::Suspend(new) => &mut new.jobs,
            LeaseAction::With(action, _) => action.jobs_mut(),
            _ => &mut [],
        }
    }

    /// Returns the report of a finish.
    pub fn report_mut(&mut self) -> Option<&mut FinishReport> {
        match self {
            Self::Success { report, .. } | Self::SuccessKeepingJobs { report, .. } | Self::Failure { report, .. } => {
                Some(report)
            }
            Self::With(action, _) => action.report_mut(),
            Self::Start { .. }
            | Self::Touch { .. }
            | Self::Release { .. }
            | Self::ReleaseWithCause { .. }
            | Self::Record(_)
            | Self::Suspend(_)
            | Self::GiveUp { .. } => None,
        }
    }

    /// Converts the action so that child jobs are deferred if the queue cannot accept them now.
    pub fn keeping_jobs(self) -> Self {
        match self {
            Self::Success { result, jobs, atomic_children: false, report } if !jobs.is_empty() => {
                Self::SuccessKeepingJobs { result, jobs, report }
            }
            Self::With(action, extra) => Self::With(Box::new(action.keeping_jobs()), extra),
            other => other,
        }
    }
}

/// An additional change that accompanies a lease operation ([`LeaseAction::With`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseActionModifier {
    /// Deletes the job if this operation finishes the job.
    Remove,
    /// Sets the priority of the job that is released or suspended.
    Priority(Priority),
    /// Blocks one of the job's limit groups, or all of them, for example after an HTTP 429. Requires feature level 11.
    DelayLimit { name: Option<Arc<str>>, delay_ms: u64 },
    /// Names the steps whose errors caused this failure. Requires feature level 12.
    FailedSteps(Vec<Arc<str>>),
    /// Accompanies `Record` or `Suspend` directly. Requires feature level 13, as do the following variants.
    Run(Box<RunReport>),
    /// Accompanies `Failure` directly. The handler itself ended with the error, so it needs no final run.
    RaisedByHandler,
    /// Takes the place of the lines of a touch or a finish, if they include emitted values.
    Log { entries: Vec<NewLogEntry>, log_seq: Option<u64> },
    /// Requires feature level 14, as does the following variant.
    Receipt(Box<Receipt>),
    /// Accompanies a success whose only job is not a child, but continues the job's work.
    Continue,
    /// Accompanies `Continue`. The new job has the old job's options, except those that its spec states. Requires
    /// feature level 15.
    Inherit(BTreeSet<StatedOption>),
    /// Requires feature level 16.
    History(Box<HistoryReport>),
}

/// The options for which a [`Spec`] does not show whether it has a default or its author's choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StatedOption {
    Queue,
    Limits,
    Resources,
    KeepOutput,
    OnFailure,
    RerunOnLoss,
    Retries,
    LostLimit,
    Backoff,
    Lease,
    NeedsOverride,
}

/// An entry for a job's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewLogEntry {
    Line {
        kind: Box<str>,
        text: Box<str>,
    },
    Value {
        value: Json,
        step: Option<Arc<str>>,
    },
    /// A value from outside steps, which an earlier run may have emitted too. Requires feature level 15.
    PlacedValue {
        value: Json,
        place: ValuePlace,
    },
}

/// Where in its history a handler has emitted a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValuePlace {
    /// One more than the order of the outcome that the handler had last received, or 0 before the first.
    pub after: u64,
    /// How many values this run had already emitted at that place.
    pub number: u32,
    /// How many values a replay has emitted there in all. Without a count, the place starts over.
    pub count: Option<u32>,
    /// Whether earlier runs may have emitted the value at another place.
    pub is_uncertain: bool,
}

impl NewLogEntry {
    pub fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::Line { kind, text } => {
                limits::check_text("log.type", Some(kind), limits::NAME_BYTES_MAX)?;
                limits::check_text("log.text", Some(text), limits::LOG_LINE_BYTES_MAX)
            }
            Self::Value { value, step } => {
                step.as_deref().map_or(Ok(()), |step| limits::check_name("log.step", step))?;
                limits::check_text("log.value", Some(&value.0), limits::STREAM_VALUE_BYTES_MAX)
            }
            Self::PlacedValue { value, .. } => {
                limits::check_text("log.value", Some(&value.0), limits::STREAM_VALUE_BYTES_MAX)
            }
        }
    }

    pub fn bytes(&self) -> u64 {
        match self {
            Self::Line { kind, text } => (kind.len() + text.len()) as u64,
            Self::Value { value, .. } | Self::PlacedValue { value, .. } => value.0.len() as u64,
        }
    }
}

/// The measurements and output of an attempt, which the holder sends with the finish.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinishReport {
    pub exit_code: Option<i32>,
    pub error: Option<Box<str>>,
    pub stdout: Option<Box<str>>,
    pub stderr: Option<Box<str>>,
    pub wall_ms: Option<u64>,
    pub cpu_ms: Option<u64>,
    pub peak_ram_mb: Option<u64>,
    pub shell: Option<Box<str>>,
    /// Lines written since the last touch.
    pub log: Vec<(Box<str>, Box<str>)>,
    pub log_seq: Option<u64>,
    pub facts: AttemptFacts,
    /// The line that names the cause of a failure. Requires feature level 13.
    pub summary: Option<Box<str>>,
}

extended_layout!(FinishReport {
    exit_code, error, stdout, stderr, wall_ms, cpu_ms, peak_ram_mb, shell, log, [log_seq]
} adds { facts, summary });

/// What the holder knows about the cause of a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptFacts {
    /// `None` if the holder does not say, in which case part of the work may have been done.
    pub process_started: Option<bool>,
    /// The signal that terminated the process.
    pub signal: Option<i32>,
    /// Whether the disk that holds the command's scratch directory was full.
    pub disk_full: bool,
    /// Whether another member has the files that the pool lacks. This fact is ignored for other workers.
    pub available_on_peer: bool,
    /// Whether the attempt was interrupted because the worker reached the end of its lifetime.
    pub worker_expired: bool,
}

/// A borrowed view of [`LeaseAction::Failure`].
pub struct FailureDetails<'a> {
    pub reason: &'a str,
    pub retryable: Option<bool>,
    pub delay_ms: Option<u64>,
    pub report: &'a FinishReport,
    /// See [`LeaseActionModifier::RaisedByHandler`].
    pub raised_by_handler: bool,
    /// See [`HistoryReport::step_failed`].
    pub step_failed: bool,
    pub receipt: Option<&'a Receipt>,
}
