//! Authorizes reads by a lease. The role `work` cannot read jobs, but a worker must read the inputs of its own job.

use raftq_api::JobDetails;
use raftq_core::rows::{TypedRows, keys};
use raftq_raft::StateView;
use raftq_types::{
    access::denial::Denial,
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
) -> Result<WithRows<JobDetails>, ApiError> {
    let WithRows { index, rows, value } = read::read_job(view, id, &[]);
    let in_reach = |queue: &str| call.read_scope().is_none_or(|scope| scope.includes_queue(queue));
    let Some(value) = value.filter(|parts| in_reach(&parts.job.shape.queue)) else {
        return Err(call.job_not_found(id));
    };
    // Lease IDs are guessable, so another user's lease gets the same response as a wrong lease.
    let stale = || ApiError::new("stale_lease", "the job is not held under this lease");
    let held = value.job.lease().filter(|held| held.id == lease).ok_or_else(stale)?;
    if let Some(known) = call.principal.verified_token() {
        let is_of_other = match rows.read(keys::HeldBy(id)) {
            Some(holder) => *holder != *known.token.user,
            None => held.holder.leader_term.is_some(),
        };
        match (is_of_other, known.is_required) {
            (true, true) => return Err(stale()),
            (true, false) => call.http.observe(&call.context, &call.principal, Denial::OtherHolder.reason()),
            (false, _) => {}
        }
    }
    Ok(WithRows { index, rows, value })
}
