//! Reasons for denying a request.

use serde::{Deserialize, Serialize};

use crate::{
    access::{Role, Roles},
    error_code::ErrorCode,
    feature_level::FeatureLevel,
    ids::{JobId, WallMs},
};

/// The wildcard that matches every queue.
pub const ALL_QUEUES: &str = "*";

/// The reason why a request is not permitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Denial {
    /// The token was deleted.
    Unknown,
    Expired {
        at: WallMs,
    },
    Revoked {
        at: WallMs,
    },
    Role {
        needs: Role,
        has: Roles,
    },
    Queue {
        queue: Box<str>,
        reach: Box<str>,
    },
    /// The token has the submit role, but the job belongs to another user.
    OtherSubmitter {
        id: JobId,
    },
    /// Another user's token holds the lease.
    OtherHolder,
    /// Tokens are required, and the request has none.
    Anonymous,
    /// A job's credential was used outside its lease. Requires feature level 16, as does `SubmitterTokenEnded`.
    LeaseEnded,
    /// A job's credential was used after the token that submitted the job lost its access.
    SubmitterTokenEnded,
    /// The request would change what a job runs, without holding all of that job's grant. Requires feature level 17, as
    /// does `UnrelatedJob`.
    WiderGrant,
    /// A job's credential would change a job that its command has not submitted.
    UnrelatedJob {
        id: JobId,
    },
}

impl Denial {
    /// Shortens a denial that is repeated for each job of a request: lists the token's first queues and counts the
    /// rest.
    pub fn abbreviate(self, level: FeatureLevel) -> Self {
        const NAMED_MAX: usize = 3;
        match self {
            Self::Queue { queue, reach } if level.rules().bounded_job_texts => {
                let names: Vec<&str> = reach.split(", ").collect();
                let reach = match names.split_at_checked(NAMED_MAX) {
                    Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()).into(),
                    _ => reach,
                };
                Self::Queue { queue, reach }
            }
            other => other,
        }
    }

    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Anonymous
            | Self::Unknown
            | Self::Expired { .. }
            | Self::Revoked { .. }
            | Self::LeaseEnded
            | Self::SubmitterTokenEnded => ErrorCode::Unauthorized,
            Self::Role { .. }
            | Self::Queue { .. }
            | Self::OtherSubmitter { .. }
            | Self::WiderGrant
            | Self::UnrelatedJob { .. } => ErrorCode::Forbidden,
            Self::OtherHolder => ErrorCode::StaleLease,
        }
    }

    /// Returns a machine-readable reason for the error details.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Expired { .. } => "expired",
            Self::Revoked { .. } => "revoked",
            Self::Role { .. } => "role",
            Self::Queue { .. } => "queue",
            Self::OtherSubmitter { .. } => "submitter",
            Self::OtherHolder => "holder",
            Self::Anonymous => "no_token",
            Self::LeaseEnded => "lease_ended",
            Self::SubmitterTokenEnded => "submitter_token",
            Self::WiderGrant => "grant",
            Self::UnrelatedJob { .. } => "unrelated_job",
        }
    }
}
