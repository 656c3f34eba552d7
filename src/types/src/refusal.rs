//! Rejections. A rejection is a value, not an error: the command changes nothing and reports the reason.
//!
//! The codes are public (docs/reference/errors.md, Errors). If several rejections apply, the command's first failing
//! check wins.

use serde::{Deserialize, Serialize};

use crate::{access::denial::Denial, ids::JobId, job::Status, text};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// A field is invalid. `field` is the name that the client used.
    Invalid {
        field: Box<str>,
        message: Box<str>,
    },
    /// This job is valid, but another job in its atomic batch was rejected.
    Aborted,
    NotFound {
        id: JobId,
    },
    /// The key was used for another request, the unique key belongs to another job, or the job has changed.
    Conflict {
        message: Box<str>,
    },
    /// The lease is outdated, and the job is now held under a different lease.
    StaleLease {
        status: Status,
        owner: Option<Box<str>>,
    },
    /// No worker holds the job.
    NotClaimed {
        status: Status,
    },
    /// A claim by ID targets a job that another worker holds.
    Claimed {
        owner: Box<str>,
    },
    /// A claim by ID targets a job that is not currently claimable.
    NotClaimable {
        status: Status,
        why: Box<str>,
    },
    NotCancelable {
        status: Status,
    },
    Canceling,
    Finished {
        status: Status,
    },
    NotFinal {
        status: Status,
    },
    KeyExpired {
        oldest: u64,
    },
    TooLarge {
        message: Box<str>,
    },
    QueueFull {
        limit: u64,
    },
    Busy {
        message: Box<str>,
    },
    Drained {
        by: Box<str>,
        reason: Option<Box<str>>,
        since_ms: u64,
    },
    /// An unfinished job depends on this job. `by` is 0 if the request's token cannot see the dependent.
    InUse {
        by: JobId,
    },
    NoSchedule {
        name: Box<str>,
    },
    NoResourceGroup {
        name: Box<str>,
    },
    NoWorker {
        name: Box<str>,
    },
    /// No jobs have finished in this queue, or the queue is not counted individually.
    NoQueue {
        name: Box<str>,
    },
    /// The job has changed since it was selected or read.
    Changed {
        id: JobId,
    },
    /// A job in this request references an evicted environment. The request had no effect.
    EnvironmentGone,
    /// The token does not permit the request. Requires feature level 4, as does `NoToken`.
    Denied(Denial),
    NoToken {
        id: Box<str>,
    },
    /// The worker to evict holds jobs and is presumed alive for another `wait_ms`. Requires feature level 11.
    WorkerAlive {
        worker: Box<str>,
        held: u64,
        wait_ms: u64,
    },
}

impl Refusal {
    pub fn invalid(field: impl Into<Box<str>>, message: impl Into<Box<str>>) -> Self {
        Self::Invalid { field: field.into(), message: message.into() }
    }

    /// Returns a unique key conflict that does not reveal which job has the key.
    pub fn unique_key_taken() -> Self {
        Self::Conflict { message: "another job has this unique key".into() }
    }

    /// Prefixes the field name with the path of its parent, as in `ops[2].kind`.
    pub fn within(self, whole: &str) -> Self {
        match self {
            Self::Invalid { field, message } => Self::invalid(format!("{whole}.{field}"), message),
            other => other,
        }
    }

    /// Truncates strings that derive from client input. The entry and the response can contain one rejection for each
    /// job of a request.
    pub fn short(self) -> Self {
        const TEXT_BYTES_MAX: usize = 1_000;
        let cut = |text: Box<str>| match text.len() > TEXT_BYTES_MAX {
            true => text::truncate_text(&text, TEXT_BYTES_MAX).into(),
            false => text,
        };
        match self {
            Self::Invalid { field, message } => Self::Invalid { field: cut(field), message: cut(message) },
            other => other,
        }
    }

    /// The public code (docs/reference/errors.md, Errors).
    pub fn code(&self) -> &'static str {
        match self {
            Refusal::Invalid { .. } => "invalid",
            Refusal::Aborted => "aborted",
            Refusal::NotFound { .. }
            | Refusal::NoSchedule { .. }
            | Refusal::NoResourceGroup { .. }
            | Refusal::NoWorker { .. }
            | Refusal::NoQueue { .. }
            | Refusal::NoToken { .. } => "not_found",
            Refusal::Conflict { .. }
            | Refusal::Changed { .. }
            | Refusal::InUse { .. }
            | Refusal::WorkerAlive { .. }
            | Refusal::NotClaimable { .. } => "conflict",
            Refusal::StaleLease { .. } => "stale_lease",
            Refusal::NotClaimed { .. } => "not_claimed",
            Refusal::Claimed { .. } => "claimed",
            Refusal::NotCancelable { .. } => "not_cancelable",
            Refusal::Canceling => "canceling",
            Refusal::Finished { .. } => "finished",
            Refusal::NotFinal { .. } => "not_final",
            Refusal::KeyExpired { .. } => "key_expired",
            Refusal::TooLarge { .. } => "too_large",
            Refusal::QueueFull { .. } => "queue_full",
            Refusal::Busy { .. } | Refusal::EnvironmentGone => "busy",
            Refusal::Drained { .. } => "drained",
            Refusal::Denied(denial) => denial.code(),
        }
    }
}

/// These texts are written into replicated rows and must never change. `raftq_api` words rejections for people.
impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Refusal::Invalid { field, message } => write!(f, "{field}: {message}"),
            Refusal::Aborted => write!(f, "another member of this atomic batch was refused, so none was taken"),
            Refusal::NotFound { id } => write!(f, "there is no job {id}"),
            Refusal::Conflict { message } | Refusal::TooLarge { message } | Refusal::Busy { message } => {
                f.write_str(message)
            }
            Refusal::StaleLease { status, owner: Some(owner) } => {
                write!(f, "the lease is no longer valid: the job is {} and held by {owner}", status.name())
            }
            Refusal::StaleLease { status, owner: None } => {
                write!(f, "the lease is no longer valid: the job is {}", status.name())
            }
            Refusal::NotClaimed { status } => {
                write!(f, "nobody holds this job: it is {}; claim it first", status.name())
            }
            Refusal::Claimed { owner } => write!(f, "the job is held by {owner}"),
            Refusal::NotClaimable { status, why } => {
                write!(f, "the job is {} and cannot be claimed: {why}", status.name())
            }
            Refusal::NotCancelable { status } => {
                write!(f, "the job is {}; cancel it with kill, or after_op to let this op end", status.name())
            }
            Refusal::Canceling => write!(f, "the job is being canceled"),
            Refusal::Finished { status } => write!(f, "the job has ended: {}", status.name()),
            Refusal::NotFinal { status } => write!(f, "the job has not ended: it is {}", status.name()),
            Refusal::KeyExpired { oldest } => {
                write!(f, "this idempotency number is too old (the oldest kept is {oldest}); use rising numbers")
            }
            Refusal::QueueFull { limit } => {
                write!(f, "no more than {limit} live jobs may be here; wait until some have ended")
            }
            Refusal::Drained { by, reason: Some(reason), .. } => {
                write!(f, "submissions are closed (drained by {by}: {reason}); wait for undrain")
            }
            Refusal::Drained { by, reason: None, .. } => {
                write!(f, "submissions are closed (drained by {by}); wait for undrain")
            }
            Refusal::Denied(denial) => denial.fmt(f),
            Refusal::WorkerAlive { worker, wait_ms, .. } => {
                let wait_s = wait_ms.div_ceil(1000);
                write!(
                    f,
                    "cannot evict worker {worker}: it holds jobs and may be alive; retry in {wait_s} s, or use force"
                )
            }
            Refusal::NoToken { id } => write!(f, "there is no token {id}"),
            Refusal::NoSchedule { name } => write!(f, "there is no schedule {name}"),
            Refusal::NoResourceGroup { name } => write!(f, "there is no resource group {name}"),
            Refusal::NoWorker { name } => write!(f, "there is no worker {name}"),
            Refusal::NoQueue { name } => write!(f, "nothing is counted of a queue {name}"),
            Refusal::EnvironmentGone => f.write_str("too many environments came at once; repeat this"),
            Refusal::Changed { id } => write!(f, "job {id} has changed meanwhile; repeat this if it is still meant"),
            Refusal::InUse { by: JobId(0) } => f.write_str("a job out of this token's reach still waits for it"),
            Refusal::InUse { by } => write!(f, "job {by} still waits for it; delete that one too, or first"),
        }
    }
}
