//! Authorizes reads by a lease. The role `work` cannot read jobs, but a worker must read the inputs of its own job.

use raftq_api::JobParts;
use raftq_core::rows::{TypedRows, keys};
use raftq_raft::StateView;
use raftq_types::{
    access::denial::Denial,
    error_code::ErrorCode,
    ids::{JobId, LeaseId},
};

use crate::{
    http::{error::ApiError, request::ApiRequest},
    views::jobs::read::{self, WithRows},
};

/// Reads a job that the request's user currently holds under this lease.
pub fn find_leased(
    call: &ApiRequest,
    view: &StateView,
    id: JobId,
    lease: LeaseId,
) -> Result<WithRows<JobParts>, ApiError> {
    let WithRows { index, rows, value } = read::read_job(view, id, &[]);
    let is_in_scope = |queue: &str| call.read_scope().is_none_or(|scope| scope.includes_queue(queue));
    let Some(value) = value.filter(|parts| is_in_scope(&parts.job.shape.queue)) else {
        return Err(call.job_not_found(id));
    };

    // Lease IDs are guessable, so another user's lease gets the same response as a wrong lease.
    let stale = || ApiError::new(ErrorCode::StaleLease, "the job is not held under this lease");
    let current_lease = value.job.lease().filter(|current_lease| current_lease.id == lease).ok_or_else(stale)?;

    if let Some(verified) = call.principal.verified_token() {
        let is_held_by_other_user = match rows.read(keys::HeldBy(id)) {
            Some(holder) => *holder != *verified.token.user,
            // Without a recorded user, only a lease of the pool is known to belong to someone else.
            None => current_lease.holder.leader_term.is_some(),
        };
        if is_held_by_other_user {
            if verified.is_required {
                return Err(stale());
            }
            call.http.observe(&call.context, &call.principal, Denial::OtherHolder.reason());
        }
    }

    Ok(WithRows { index, rows, value })
}
