//! What workers ask: claims, and the calls under a lease (docs/workers.md).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{JobId, LeaseId, Priority},
    job::{Json, Spec},
    refusal::Refusal,
};

/// A job of a batch: its spec, or the API's refusal to make one.
pub type Member = Result<Arc<Spec>, Refusal>;

/// Takes jobs from queues, or jobs that it names (docs/workers.md, Claim).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub worker: Box<str>,
    pub host: Box<str>,
    pub pid: u32,
    /// The claim of the leader's own pool. Its leases have no deadline until another process leads.
    pub pool: bool,
    pub wanted: Wanted,
    /// `None`: any kind.
    pub kinds: Option<Vec<Arc<str>>>,
    pub resource_groups: Option<Vec<Arc<str>>>,
    pub max: u32,
    /// `None`: the lease length of each job's policy.
    pub lease_ms: Option<u64>,
    /// Starts the jobs as well, in the same step.
    pub start: bool,
    pub free: Option<Free>,
}

impl Claim {
    /// A claim that reserves one job, with defaults for everything else.
    pub fn of(worker: &str, wanted: Wanted) -> Self {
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
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wanted {
    Queues(Vec<Arc<str>>),
    /// Exactly these jobs. Each gets an answer.
    Ids(Vec<JobId>),
    /// The same, also delayed and buried jobs and those of paused queues. Proposed from feature level 4 on.
    AnyState(Vec<JobId>),
    /// The leader's pool asks for jobs for its free slots, and for some that wait there until a slot is free
    /// (`raftq_core::commands::placement::claim`). Proposed from feature level 8 on.
    Ahead {
        queues: Vec<Arc<str>>,
        slots: u32,
    },
}

impl Wanted {
    /// The jobs that the claim names.
    pub fn ids(&self) -> &[JobId] {
        match self {
            Self::Ids(ids) | Self::AnyState(ids) => ids,
            Self::Queues(_) | Self::Ahead { .. } => &[],
        }
    }
}

/// What a worker has left for more jobs. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Free {
    pub cores_milli: Option<u64>,
    pub ram_mb: Option<u64>,
    pub disk_mb: Option<u64>,
    pub time_s: Option<u64>,
}

/// One call of a lease's holder (docs/workers.md, The calls).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseItem {
    pub job: JobId,
    pub lease: LeaseId,
    pub action: LeaseAction,
}

impl LeaseItem {
    /// See [`LeaseAction::keeping_jobs`].
    pub fn keep_jobs(&mut self) {
        let action = std::mem::replace(&mut self.action, LeaseAction::Bury { reason: None });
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
        jobs: Vec<Member>,
        atomic_children: bool,
        report: Box<Report>,
    },
    Failure {
        fail_reason: Box<str>,
        retryable: Option<bool>,
        delay_ms: Option<u64>,
        report: Box<Report>,
    },
    Release {
        delay_ms: u64,
        reason: Option<Box<str>>,
    },
    Bury {
        reason: Option<Box<str>>,
    },
    /// [`Self::Success`] for a holder that does not read the answers about its jobs, such as raftq's own runners. Jobs
    /// that the queue cannot take now are kept, and a faulty one refuses the finish. Proposed from feature level 2 on.
    SuccessKeepingJobs {
        result: Option<Json>,
        jobs: Vec<Member>,
        report: Box<Report>,
    },
    /// An action that also changes the job in another way, in the same step. Proposed from feature level 4 on.
    With(Box<LeaseAction>, Extra),
}

impl LeaseAction {
    /// The jobs that this finish submits.
    pub fn jobs_mut(&mut self) -> &mut [Member] {
        match self {
            LeaseAction::Success { jobs, .. } | LeaseAction::SuccessKeepingJobs { jobs, .. } => jobs,
            LeaseAction::With(action, _) => action.jobs_mut(),
            _ => &mut [],
        }
    }

    /// The same action, but jobs that the queue cannot take now are kept for later.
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

/// What a call of a lease's holder does besides ([`LeaseAction::With`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extra {
    /// Deletes the job if it ends by this finish.
    Remove,
    /// Sets the priority of the job that is released or buried.
    Priority(Priority),
}

/// What an attempt measured and wrote. Its holder sends it with the finish.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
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
}

/// [`LeaseAction::Failure`].
pub struct Failure<'a> {
    pub reason: &'a str,
    pub retryable: Option<bool>,
    pub delay_ms: Option<u64>,
    pub report: &'a Report,
}
