//! What a token lets its owner see.

use std::sync::Arc;

use raftq_api::{ErrorBody, Field, JobParts};
use raftq_core::rows::RowReader;
use raftq_types::{
    access::{Role, Token, grant::LEADER_USER},
    error_code::ErrorCode,
    ids::JobId,
    job::Spec,
};

use super::jobs::read;

/// A limited view of the jobs.
#[derive(Clone, Debug)]
pub struct ReadScope {
    token: Arc<Token>,
    user: Arc<str>,
    /// Only jobs that the token's user has submitted.
    only_own: bool,
    /// Whether tokens are required. While they are not, everything is shown.
    is_required: bool,
}

impl ReadScope {
    /// Returns the visibility of this token for a user, or `None` if it is unrestricted.
    pub fn for_token(token: &Arc<Token>, user: &Arc<str>, is_required: bool) -> Option<Self> {
        let only_own = !token.roles.allows(Role::Read);
        (only_own || !token.queues.is_empty()).then(|| Self {
            token: Arc::clone(token),
            user: Arc::clone(user),
            only_own,
            is_required,
        })
    }

    pub fn is_enforced(&self) -> bool {
        self.is_required
    }

    /// Returns the user, if the token can read no other user's jobs.
    pub fn only_user(&self) -> Option<&str> {
        self.only_own.then_some(&self.user)
    }

    pub fn is_user(&self, user: &str) -> bool {
        *self.user == *user
    }

    pub fn includes_queue(&self, queue: &str) -> bool {
        self.token.reaches(queue)
    }

    pub fn includes_jobs_of_others(&self, queue: &str) -> bool {
        !self.only_own && self.includes_queue(queue)
    }

    pub fn is_visible(&self, rows: &dyn RowReader, parts: &mut JobParts) -> bool {
        self.hidden_reason(rows, parts).is_none()
    }

    /// Returns why the job is hidden, using the values of [`raftq_types::access::denial::Denial::reason`].
    pub fn hidden_reason(&self, rows: &dyn RowReader, parts: &mut JobParts) -> Option<&'static str> {
        if !self.includes_queue(&parts.job.shape.queue) {
            return Some("queue");
        }
        // The tenant spares all other jobs a read.
        let may_be_notification = parts.job.shape.tenant.as_deref() == Some(LEADER_USER);
        if !self.only_own && (!may_be_notification || self.includes_all_queues()) {
            return None;
        }
        read::load_fields(rows, parts, &[Field::SubmittedBy]);
        (!self.includes_spec(parts.spec.as_deref())).then_some("submitter")
    }

    /// Returns whether the job with this ID and queue is visible.
    pub fn includes_job(&self, rows: &dyn RowReader, id: JobId, queue: &str) -> bool {
        let includes_all = !self.only_own && self.includes_all_queues();
        self.includes_queue(queue) && (includes_all || self.includes_spec(read::stored_spec(rows, id).as_deref()))
    }

    pub fn includes_all_queues(&self) -> bool {
        self.token.has_all_queues()
    }

    fn includes_spec(&self, spec: Option<&Spec>) -> bool {
        let Some(spec) = spec else { return !self.only_own };
        let is_own = spec.submitted_by.as_deref() == Some(&*self.user);
        (is_own || !self.only_own) && (self.includes_all_queues() || !spec.is_cluster_notification())
    }

    /// Returns the error for a missing or hidden job. The two cases are indistinguishable.
    pub fn not_found_error(&self, id: JobId) -> ErrorBody {
        let hidden = if self.only_own { "it belongs to another user" } else { "this token has no access to its queue" };
        ErrorBody::new(ErrorCode::NotFound.as_str(), format!("there is no job {id}, or {hidden}")).with("id", id.0)
    }
}
