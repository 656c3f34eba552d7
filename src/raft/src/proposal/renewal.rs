//! Renews the leases of a request that the leader rejects, so that no lease expires because of the cluster's own limits.
//!
//! Any call proves that its holder is alive, and a holder that waits to report an outcome sends no other renewal. A lease
//! request that meets a full disk or an overload is therefore replaced with an empty touch for each of its leases. The
//! caller still receives the rejection, and retries.
//!
//! Rejected alternative: accepting some of the calls, and rejecting the others individually. Released workers treat the
//! rejection of a single finish as final, and would discard the result.

use std::collections::BTreeSet;

use raftq_types::{
    applied::{CommandResponse, LeaseState},
    command::{Command, CommandRequest, LeaseAction, LeaseItem},
    limits,
    refusal::{Refusal, StateCause},
};
use tokio::time::Instant;

use crate::proposal::handle::{CommittedResponse, ProposalExtras, ProposalSender, ProposeError};

/// Returns the request that only renews the leases of `request`, or `None` if it has no lease calls.
pub fn renewal_for(request: &CommandRequest) -> Option<CommandRequest> {
    let items = lease_calls(&request.command);
    if items.is_empty() || items.len() > limits::JOBS_PER_REQUEST_MAX {
        return None;
    }
    Some(with_lease_calls(request, items.iter().map(empty_touch).collect()))
}

/// Rejects a request for lack of disk space, after renewing its leases.
///
/// After a stop request, a lease is renewable only for the grace period. The outcome of such a lease is therefore stored
/// immediately, and the holder receives the acknowledgment on a later retry.
pub async fn reject_for_lack_of_space(
    proposals: ProposalSender,
    request: CommandRequest,
    deadline: Instant,
) -> Result<CommittedResponse, ProposeError> {
    let Some(renewal) = renewal_for(&request) else { return Err(ProposeError::NoSpace) };
    // If the renewal fails, the holder's retry repeats it.
    let renewed = proposals.propose(renewal, ProposalExtras::default(), deadline).await;
    if let Ok(CommittedResponse { answer: CommandResponse::Leases { results, .. }, .. }) = renewed {
        let calls = final_calls(lease_calls(&request.command), &results);
        if !calls.is_empty() {
            drop(proposals.propose(with_lease_calls(&request, calls), ProposalExtras::default(), deadline).await);
        }
    }
    Err(ProposeError::NoSpace)
}

/// Returns all calls of each lease that must stop and reports its outcome. Once the outcome is stored, a retry could no
/// longer deliver the values and steps that precede it.
fn final_calls(calls: &[LeaseItem], renewals: &[Result<LeaseState, Refusal>]) -> Vec<LeaseItem> {
    let outcomes =
        calls.iter().zip(renewals).filter(|(call, renewal)| call.action.ends_lease().is_some() && must_stop(renewal));
    let ending: BTreeSet<_> = outcomes.map(|(call, _)| call.lease).collect();
    calls.iter().filter(|call| ending.contains(&call.lease)).cloned().collect()
}

/// Returns the lease calls of a command, which may carry a token.
pub fn lease_calls(command: &Command) -> &[LeaseItem] {
    match command {
        Command::Leases { items, .. } => items,
        Command::As(_, command) | Command::Anonymous(command) => lease_calls(command),
        _ => &[],
    }
}

/// Returns a request with the same sender and token. It has no idempotency key, because a retry of the original request
/// would otherwise receive the response to these calls.
fn with_lease_calls(request: &CommandRequest, items: Vec<LeaseItem>) -> CommandRequest {
    let leases = Command::Leases { items, claim: None };
    let command = match &request.command {
        Command::As(token, _) => Command::As(token.clone(), Box::new(leases)),
        Command::Anonymous(_) => Command::Anonymous(Box::new(leases)),
        _ => leases,
    };
    CommandRequest { principal: request.principal.clone(), key: None, command }
}

fn empty_touch(item: &LeaseItem) -> LeaseItem {
    LeaseItem { job: item.job, lease: item.lease, action: LeaseAction::EMPTY_TOUCH }
}

fn must_stop(renewal: &Result<LeaseState, Refusal>) -> bool {
    match renewal {
        Ok(state) => state.cancel.is_some() || state.timed_out,
        Err(refusal) => matches!(refusal, Refusal::State(StateCause::GraceExpired)),
    }
}
