//! What became of each child job that a finish call submitted.

use serde::{Deserialize, Serialize};

use crate::{ids::JobId, refusal::Refusal, text::truncate_text};

/// The code of a deferred child job.
pub const DEFERRED_CODE: &str = "kept";

/// The maximum size of the text in one rejection. The parent's result contains the rejections of all children.
const REJECTION_BYTES_MAX: usize = 500;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChildResult {
    Submitted(JobId),
    /// A rejection or deferral before feature level 12.
    Legacy {
        code: Box<str>,
        message: Box<str>,
    },
    Rejected(Box<Refusal>),
    /// The job is deferred until the queue has capacity.
    AwaitsCapacity,
    /// The job is deferred until the cluster accepts submissions again.
    AwaitsUndrain,
}

impl ChildResult {
    pub fn rejected(refusal: Refusal) -> Self {
        Self::Rejected(Box::new(match refusal {
            Refusal::Drained { by, reason, since_ms } => {
                let reason = reason.map(|reason| truncate_text(&reason, REJECTION_BYTES_MAX).into());
                Refusal::Drained { by, reason, since_ms }
            }
            refusal => refusal.truncate(REJECTION_BYTES_MAX),
        }))
    }

    /// Returns the result of a job that is deferred because the queue is full or drained.
    pub fn deferred(refusal: &Refusal) -> Self {
        let is_full = matches!(refusal, Refusal::QueueFull { .. });
        if is_full { Self::AwaitsCapacity } else { Self::AwaitsUndrain }
    }

    pub fn id(&self) -> Option<JobId> {
        if let Self::Submitted(id) = self { Some(*id) } else { None }
    }

    /// Returns the public code of a job that was not submitted.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Submitted(_) => None,
            Self::Legacy { code, .. } => Some(code),
            Self::Rejected(refusal) => Some(refusal.code()),
            Self::AwaitsCapacity | Self::AwaitsUndrain => Some(DEFERRED_CODE),
        }
    }

    pub fn is_deferred(&self) -> bool {
        self.code() == Some(DEFERRED_CODE)
    }
}
