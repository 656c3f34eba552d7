//! What a token lets its owner see.

use std::sync::Arc;

use raftq_api::{Blocker, ErrorBody, Field, JobParts};
use raftq_core::rows::{Row, RowKey, Rows};
use raftq_types::{
    access::{Role, Token},
    ids::JobId,
};

use super::jobs::read;

/// A limited view of the jobs.
#[derive(Clone, Debug)]
pub struct Sight {
    token: Arc<Token>,
    user: Arc<str>,
    /// Only jobs that the token's user has submitted.
    only_own: bool,
    /// Whether tokens are required. While they are not, everything is shown.
    is_required: bool,
}

impl Sight {
    /// Returns the visibility of this token for a user, or `None` if it is unrestricted.
    pub fn of(token: &Arc<Token>, user: &Arc<str>, is_required: bool) -> Option<Self> {
        let only_own = !token.roles.allow(Role::Read);
        (only_own || !token.queues.is_empty()).then(|| Self {
            token: Arc::clone(token),
            user: Arc::clone(user),
            only_own,
            is_required,
        })
    }

    pub fn is_required(&self) -> bool {
        self.is_required
    }

    pub fn reaches(&self, queue: &str) -> bool {
        self.token.reaches(queue)
    }

    pub fn shows(&self, rows: &dyn Rows, parts: &mut JobParts) -> bool {
        self.hides(rows, parts).is_none()
    }

    /// Returns why the job is hidden, using the values of [`raftq_types::access::denial::Denial::reason`].
    pub fn hides(&self, rows: &dyn Rows, parts: &mut JobParts) -> Option<&'static str> {
        if !self.reaches(&parts.job.shape.queue) {
            return Some("queue");
        }
        if !self.only_own {
            return None;
        }
        read::complete(rows, parts, &[Field::SubmittedBy]);
        let submitter = parts.spec.as_ref().and_then(|spec| spec.submitted_by.as_deref());
        (submitter != Some(&*self.user)).then_some("submitter")
    }

    /// Returns whether a job that blocks another job is visible.
    pub fn shows_blocker(&self, rows: &dyn Rows, blocker: &Blocker) -> bool {
        let is_own = || match rows.get(&RowKey::Spec(blocker.id)).and_then(Row::into_spec) {
            Some((spec, _)) => spec.submitted_by.as_deref() == Some(&*self.user),
            None => false,
        };
        blocker.queue.as_ref().is_some_and(|queue| self.reaches(queue)) && (!self.only_own || is_own())
    }

    /// Returns the error for a missing or hidden job. The two cases are indistinguishable.
    pub fn missing(&self, id: JobId) -> ErrorBody {
        let hidden = match self.only_own {
            true => "it is not yours",
            false => "this token does not reach its queue",
        };
        ErrorBody::new("not_found", format!("there is no job {id}, or {hidden}")).with("id", id.0)
    }
}
