//! The result of apply: an answer for each request, and effects.
//!
//! Answers are compact: ids, leases, counts. The node that answers the client reads the rest from the rows (a claimed
//! job's payload, say), so that followers do not build what only the leader sends. Effects are hints: a leader acts on
//! them, a follower drops them, and a new leader derives its duties from the state.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    access::TokenId,
    command::Clocks,
    feature_level::FeatureLevel,
    ids::{ClusterMs, Index, JobId, LeaseId, WallMs},
    job::{CancelSignal, Generated, LeaderTerm, Status},
    limits,
    refusal::Refusal,
    schedule::Taken,
    settings::{Drain, Pool},
};

/// The code of a kept job in the parent's result.
pub const KEPT: &str = "kept";

/// The result of applying one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// One for each request, in order.
    pub answers: Vec<Answer>,
    pub effects: Vec<Effect>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Done, and there is nothing to report.
    Done,
    /// The whole request was refused.
    Refused(Refusal),
    Submitted(Vec<Result<Submitted, Refusal>>),
    Claimed(Vec<Result<Claimed, Refusal>>),
    Leases {
        results: Vec<Result<LeaseState, Refusal>>,
        claimed: Vec<Result<Claimed, Refusal>>,
    },
    /// For a verb on jobs: one for each id, in order.
    Jobs(Vec<Result<JobBrief, Refusal>>),
    Archived {
        archived: u64,
        left: u64,
        next: Option<(WallMs, JobId)>,
    },
    Drain(Drain),
    Pool(Pool),
    /// For one chunk of a verb on jobs: one result for each of these ids, in order.
    Chunk {
        ids: Vec<JobId>,
        results: Vec<Result<JobBrief, Refusal>>,
        next: Option<JobId>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submitted {
    pub id: JobId,
    pub existed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claimed {
    pub job: JobId,
    pub op: u32,
    pub lease: LeaseId,
    pub lease_ms: u64,
    pub attempts: u32,
}

/// The answer to one call under a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseState {
    pub cancel: Option<CancelSignal>,
    pub lease_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobBrief {
    pub id: JobId,
    pub status: Status,
    pub version: Index,
    /// False if the verb had nothing to do (a second kick, a second archive).
    pub changed: bool,
}

/// Something happened that a waiting client, the pool or an event stream may want to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A new job.
    Posted {
        job: JobId,
        queue: Arc<str>,
    },
    /// A claim of this queue may now find a job that it did not find before.
    Ready {
        queue: Arc<str>,
    },
    /// The status, version or log of a job has changed. `was` is the status before.
    Changed {
        job: JobId,
        queue: Arc<str>,
        was: Status,
        status: Status,
    },
    /// The holder of a lease was told to stop. The pool acts at once.
    Stop {
        job: JobId,
        lease: LeaseId,
        signal: CancelSignal,
    },
    /// A lease ended, but not by a call of its holder: it has expired, or its job was canceled before it began.
    LeaseEnded {
        job: JobId,
        lease: LeaseId,
        expired: bool,
    },
    Removed {
        job: JobId,
        queue: Arc<str>,
    },
    /// The job's last attempt has failed, and the job was buried or has ended in error. The reason is one of
    /// [`crate::fail_reason::OF_GIVEN_UP`].
    GivenUp {
        job: JobId,
        reason: &'static str,
    },
    /// A schedule was changed, or one of its slots was taken.
    Schedule {
        name: Arc<str>,
        queue: Arc<str>,
        news: ScheduleNews,
    },
    /// The settings of the pool, a drain, a pause, a limit or the set of workers has changed.
    SettingsChanged,
    /// A token, or whether tokens are required, has changed.
    AccessChanged,
    /// A request would be refused if tokens were required.
    Observed(Box<Observed>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScheduleNews {
    /// Created or replaced.
    Defined,
    Paused,
    Resumed,
    Removed,
    Taken(Box<Taken>),
}

/// When the state wants the next tick; see `raftq_core::State::next_deadline`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NextDeadline {
    pub cluster: Option<ClusterMs>,
    pub wall: Option<WallMs>,
}

/// The last entry that the state has applied: its index, clocks and leader term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub index: Index,
    pub clocks: Clocks,
    pub leader_term: LeaderTerm,
}

/// A request that would be refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    pub token: TokenId,
    /// The name of the verb.
    pub verb: &'static str,
    pub reason: &'static str,
}

/// How much is kept of the refusal of each child. The parent's result has all of them.
const REFUSAL_BYTES_MAX: usize = 500;

/// What a parent's result says of the jobs that it has submitted.
pub fn told(results: Vec<Result<Submitted, Refusal>>, level: FeatureLevel) -> Vec<Generated> {
    let most = if level >= FeatureLevel(6) { REFUSAL_BYTES_MAX } else { usize::MAX };
    let told = |refusal: Refusal| (refusal.code().into(), limits::fit(&refusal.to_string(), most).into());
    results.into_iter().map(|result| result.map(|submitted| submitted.id).map_err(told)).collect()
}
