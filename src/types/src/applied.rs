//! The result of apply: a response for each request, and effects.
//!
//! Responses are compact and contain only IDs, leases and counts. The node that serves the client reads the rest, such
//! as a claimed job's payload, from the rows, so followers do not build data that only the leader sends. Effects are
//! hints: the leader acts on them, followers drop them, and a new leader rebuilds its work from the state.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    access::TokenId,
    codec::extension::extended_layout,
    command::{EntryClocks, deploy::DeployChange, outbox::RowId},
    feature_level::Rules,
    ids::{ClusterMs, Index, JobId, LeaseId, WallMs},
    job::{CancelSignal, Job, JobState, LeaderTerm, OpResult, Spec, Status},
    refusal::Refusal,
    schedule::Taken,
    settings::{Drain, Pool},
};

/// The result of applying one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplyResult {
    /// One response per request, in request order.
    pub answers: Vec<CommandResponse>,
    pub effects: Vec<Effect>,
    pub activity: Vec<Activity>,
}

/// A fact for the statistics that each node keeps. Nothing replicated depends on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Activity {
    /// A job was submitted with this name, or was renamed.
    Named { job: JobId, name: Arc<str> },
    /// A worker received a job that had been ready for this long.
    Started { job: JobId, queue: Arc<str>, waited_ms: u64 },
    /// A lease ended. `run_ms` is 0 if the op never started.
    Ended { job: JobId, queue: Arc<str>, kind: Arc<str>, outcome: AttemptOutcome, run_ms: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptOutcome {
    Succeeded,
    Failed,
    /// The job was released, suspended, interrupted or canceled.
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandResponse {
    /// The request succeeded and has no result.
    Done,
    /// The entire request was rejected.
    Refused(Refusal),
    Submitted(Vec<Result<Submitted, Refusal>>),
    Claimed(Vec<Result<ClaimGrant, Refusal>>),
    Leases {
        results: Vec<Result<LeaseState, Refusal>>,
        claimed: Vec<Result<ClaimGrant, Refusal>>,
    },
    /// The response to a job command: one result per ID, in request order.
    Jobs(Vec<Result<JobBrief, Refusal>>),
    Archived {
        archived: u64,
        left: u64,
        next: Option<(WallMs, JobId)>,
    },
    Drain(Drain),
    Pool(Pool),
    /// The response to one chunk of a bulk command: one result per entry of `ids`, in order.
    Chunk {
        ids: Vec<JobId>,
        results: Vec<Result<JobBrief, Refusal>>,
        next: Option<JobId>,
    },
    /// Whether the evicted worker was registered, and the jobs whose leases expired.
    Evicted {
        removed: bool,
        jobs: Vec<JobId>,
    },
    /// The job that a unique key led to, whether the signal created that job, and whether the signal was new.
    Signaled {
        id: JobId,
        created: bool,
        changed: bool,
    },
    Deployed(Vec<DeployChange>),
    /// The response to any accepted signal since feature level 14.
    Delivered(Delivery),
}

/// What the sender of a signal learns about its recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    pub job: JobBrief,
    /// Whether the signal's spec created the job.
    pub created: bool,
    pub state: JobState,
    /// A reply follows this event in the job's stream.
    pub stream_position: u64,
}

impl CommandResponse {
    /// Converts all rejections to the form that every member produces under these rules.
    pub fn for_level(mut self, rules: &Rules) -> Self {
        fn downgrade_all<T>(results: &mut [Result<T, Refusal>], rules: &Rules) {
            results.iter_mut().filter_map(|result| result.as_mut().err()).for_each(|refusal| refusal.downgrade(rules));
        }

        match &mut self {
            Self::Refused(refusal) => refusal.downgrade(rules),
            Self::Submitted(results) => downgrade_all(results, rules),
            Self::Claimed(results) => downgrade_all(results, rules),
            Self::Leases { results, claimed } => {
                downgrade_all(results, rules);
                downgrade_all(claimed, rules);
            }
            Self::Jobs(results) | Self::Chunk { results, .. } => downgrade_all(results, rules),
            Self::Done
            | Self::Archived { .. }
            | Self::Drain(_)
            | Self::Pool(_)
            | Self::Evicted { .. }
            | Self::Signaled { .. }
            | Self::Delivered(_)
            | Self::Deployed(_) => {}
        }
        self
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submitted {
    pub id: JobId,
    pub outcome: SubmitOutcome,
}

/// What a submission did. The first two variants have the bytes of the flag that feature levels before 11 store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub enum SubmitOutcome {
    Created,
    /// Another job has the unique key.
    Existing,
    /// The job with the unique key had failed and was retried.
    Retried,
    /// The job with the unique key took the new spec and start time.
    Replaced,
}

impl Submitted {
    /// Returns whether the job existed before the submission.
    pub fn existed(&self) -> bool {
        self.outcome != SubmitOutcome::Created
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimGrant {
    pub job: JobId,
    pub op: u32,
    pub lease: LeaseId,
    pub lease_ms: u64,
    pub attempts: u32,
}

/// The response to a lease operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseState {
    pub cancel: Option<CancelSignal>,
    pub lease_ms: u64,
    /// Whether the op has exceeded its time limit. Never set together with `cancel`.
    pub timed_out: bool,
}

extended_layout!(LeaseState { [cancel], lease_ms } adds { timed_out });

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobBrief {
    pub id: JobId,
    pub status: Status,
    pub version: Index,
    /// False if the command had no effect, such as a second requeue or a second archive.
    pub changed: bool,
}

/// An event for waiting clients, the pool or event streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A job was submitted.
    Posted {
        job: JobId,
        queue: Arc<str>,
    },
    /// A claim on this queue might now find a job that was not claimable before.
    Ready {
        queue: Arc<str>,
    },
    /// The status, version or log of a job changed. `was` is the previous status.
    Changed {
        job: JobId,
        queue: Arc<str>,
        was: Status,
        status: Status,
        state: JobState,
    },
    /// A lease holder must stop its job. The pool reacts immediately.
    Stop {
        job: JobId,
        lease: LeaseId,
        signal: CancelSignal,
    },
    /// The holder of a prefetched job must return the job, unless it has begun.
    Recall {
        job: JobId,
        lease: LeaseId,
    },
    /// A lease was terminated without a call from its holder: the lease expired, or the job was canceled before
    /// starting.
    LeaseEnded {
        job: JobId,
        lease: LeaseId,
        expired: bool,
    },
    Removed {
        job: JobId,
        queue: Arc<str>,
    },
    /// A job is about to be deleted, because its success has asked for that.
    RemovedOnSuccess(Arc<RemovedJob>),
    /// These rows of an outbox have their outcomes.
    Relayed(Vec<RowId>),
    /// The job's last attempt failed, and the job was suspended or finished with an error. The reason is an element of
    /// [`crate::fail_reason::TERMINAL_REASONS`].
    GivenUp {
        job: JobId,
        reason: &'static str,
    },
    /// A schedule changed, or one of its occurrences was processed.
    Schedule {
        name: Arc<str>,
        queue: Arc<str>,
        news: ScheduleEvent,
    },
    /// The pool settings, a drain, a pause, a limit or the set of workers changed.
    SettingsChanged,
    /// A token or the authentication mode changed.
    AccessChanged,
    /// A request would have been denied if tokens were required.
    Observed(Box<ObservedDenial>),
}

/// What a waiting caller needs to know of a job that no longer exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedJob {
    pub job: Job,
    pub spec: Arc<Spec>,
    /// By op.
    pub results: BTreeMap<u32, OpResult>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScheduleEvent {
    /// Created or replaced.
    Defined,
    Paused,
    Resumed,
    Removed,
    Taken(Box<Taken>),
}

/// The times at which the state needs the next tick. See `State::next_deadline`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NextDeadline {
    pub cluster: Option<ClusterMs>,
    pub wall: Option<WallMs>,
}

/// The index, clocks and leader term of the last applied entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryPosition {
    pub index: Index,
    pub clocks: EntryClocks,
    pub leader_term: LeaderTerm,
}

/// A request that would have been denied if tokens were required.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedDenial {
    pub token: TokenId,
    /// The name of the command.
    pub verb: &'static str,
    pub reason: &'static str,
}
