//! Rejections. A rejection is a value, not an error: the command changes nothing and reports the reason.
//!
//! The codes are public (docs/reference/errors.md, Errors). If several rejections apply, the command's first failing
//! check wins.
//!
//! The state machine returns and stores typed causes (`cause`), never text. `Display` words them for people
//! (`wording`), so rewording needs no feature level. The variants with a free-form message remain for requests that the
//! API rejects, and for feature levels before 12 ([`legacy`]).

mod cause;
pub mod legacy;
#[cfg(test)]
mod tests;
mod wording;

use serde::{Deserialize, Serialize};

pub use self::{
    cause::{BatchLabel, Bound, ClaimCause, ClusterLimit, Constraint, Cycle, FieldCause, StateCause, Syntax},
    wording::{ALL_MEMBERS_UPGRADED, needs_upgrade_message},
};
use crate::{access::denial::Denial, error_code::ErrorCode, feature_level::Rules, ids::JobId, job::Status, text};

/// The maximum size of a string that derives from client input.
const TEXT_BYTES_MAX: usize = 1_000;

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
    /// The typed form of `Invalid`. Requires feature level 12, as do `State` and `Claim`.
    Field {
        field: Box<str>,
        cause: FieldCause,
    },
    /// The typed form of `Conflict`, `TooLarge` and `Busy`.
    State(StateCause),
    /// The typed form of `NotClaimable`.
    Claim {
        status: Status,
        cause: ClaimCause,
    },
}

impl Refusal {
    pub fn invalid(field: impl Into<Box<str>>, message: impl Into<Box<str>>) -> Self {
        Self::Invalid { field: field.into(), message: message.into() }
    }

    /// Returns the form that the state machine produces under these rules.
    pub fn for_level(mut self, rules: &Rules) -> Self {
        self.downgrade(rules);
        self
    }

    /// Like [`Self::for_level`], in place.
    pub fn downgrade(&mut self, rules: &Rules) {
        if !rules.typed_rejections
            && let Some(old) = legacy::downgrade(self, rules)
        {
            *self = old;
        }
    }

    /// Returns the name of the invalid field, if the code is `invalid`.
    pub fn field(&self) -> Option<&str> {
        match self {
            Self::Invalid { field, .. } | Self::Field { field, .. } => Some(field),
            _ => None,
        }
    }

    /// Changes the name of the invalid field.
    pub fn rename_field(mut self, rename: impl FnOnce(&str) -> String) -> Self {
        if let Self::Invalid { field, .. } | Self::Field { field, .. } = &mut self {
            *field = rename(field).into();
        }
        self
    }

    /// Prefixes the field name with the path of its parent, as in `ops[2].kind`.
    pub fn within(self, parent: &str) -> Self {
        self.rename_field(|field| format!("{parent}.{field}"))
    }

    /// Truncates strings that derive from client input. The entry and the response can contain one rejection for each
    /// job of a request.
    pub fn short(self) -> Self {
        self.truncate(TEXT_BYTES_MAX)
    }

    pub(crate) fn truncate(self, max_bytes: usize) -> Self {
        let cut = |text: Box<str>| text::truncate_text(&text, max_bytes).into();
        match self {
            Self::Invalid { field, message } => Self::Invalid { field: cut(field), message: cut(message) },
            Self::Field { field, cause } => {
                let cause = match cause {
                    FieldCause::UnknownBatchName { name } => FieldCause::UnknownBatchName { name: cut(name) },
                    FieldCause::DependencyCycle { cycle } => {
                        FieldCause::DependencyCycle { cycle: cycle.truncate(max_bytes) }
                    }
                    cause => cause,
                };
                Self::Field { field: cut(field), cause }
            }
            other => other,
        }
    }

    /// The name of the public code (docs/reference/errors.md, Errors).
    pub fn code(&self) -> &'static str {
        self.error_code().as_str()
    }

    pub fn error_code(&self) -> ErrorCode {
        match self {
            Refusal::Invalid { .. } | Refusal::Field { .. } => ErrorCode::Invalid,
            Refusal::State(cause) => cause.error_code(),
            Refusal::Aborted => ErrorCode::Aborted,
            Refusal::NotFound { .. }
            | Refusal::NoSchedule { .. }
            | Refusal::NoResourceGroup { .. }
            | Refusal::NoWorker { .. }
            | Refusal::NoQueue { .. }
            | Refusal::NoToken { .. } => ErrorCode::NotFound,
            Refusal::Conflict { .. }
            | Refusal::Changed { .. }
            | Refusal::InUse { .. }
            | Refusal::WorkerAlive { .. }
            | Refusal::NotClaimable { .. }
            | Refusal::Claim { .. } => ErrorCode::Conflict,
            Refusal::StaleLease { .. } => ErrorCode::StaleLease,
            Refusal::NotClaimed { .. } => ErrorCode::NotClaimed,
            Refusal::Claimed { .. } => ErrorCode::Claimed,
            Refusal::NotCancelable { .. } => ErrorCode::NotCancelable,
            Refusal::Canceling => ErrorCode::Canceling,
            Refusal::Finished { .. } => ErrorCode::Finished,
            Refusal::NotFinal { .. } => ErrorCode::NotFinal,
            Refusal::KeyExpired { .. } => ErrorCode::KeyExpired,
            Refusal::TooLarge { .. } => ErrorCode::TooLarge,
            Refusal::QueueFull { .. } => ErrorCode::QueueFull,
            Refusal::Busy { .. } | Refusal::EnvironmentGone => ErrorCode::Busy,
            Refusal::Drained { .. } => ErrorCode::Drained,
            Refusal::Denied(denial) => denial.error_code(),
        }
    }
}

impl From<StateCause> for Refusal {
    fn from(cause: StateCause) -> Self {
        Self::State(cause)
    }
}

impl FieldCause {
    /// Rejects `field` with this cause.
    pub fn at(self, field: impl Into<Box<str>>) -> Refusal {
        Refusal::Field { field: field.into(), cause: self }
    }
}

impl Syntax {
    /// Rejects `field` because it does not have this syntax.
    pub fn at(self, field: impl Into<Box<str>>) -> Refusal {
        FieldCause::Malformed { kind: self }.at(field)
    }
}

impl Constraint {
    /// Rejects `field` because it violates this constraint.
    pub fn at(self, field: impl Into<Box<str>>) -> Refusal {
        FieldCause::NotAllowed { kind: self }.at(field)
    }
}
