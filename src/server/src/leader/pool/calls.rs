//! Converts the pool's lease calls into log requests, and the queue's responses into the lease holder's types.

use std::sync::Arc;

use raftq_types::{
    applied::LeaseState,
    command::{LeaseAction, LeaseItem},
    cycles,
    job::{OpResult, Spec},
    refusal::Refusal,
};
use raftq_worker::leases::{LeaseCall, LeaseHolder, LeaseRejection};
use serde_json::value::RawValue;

use crate::{leader::queue_handle::QueueHandle, unknown_groups};

/// Parses a job spec that a command wrote. This is the HTTP API's parser, so that both accept the same specs.
pub type SpecParser = fn(&[u8]) -> Result<Arc<Spec>, Refusal>;

/// Serializes the result of an op. This is the HTTP API's serializer, so that commands see the same JSON wherever they
/// run.
pub type ResultSerializer = fn(&OpResult) -> Option<Box<RawValue>>;

/// Takes the holder's next request as log items. A success report requests that the queue retain the command's child
/// jobs while submissions are being rejected.
pub fn take_lease_items(queue: &impl QueueHandle, holder: &mut LeaseHolder, read_spec: SpecParser) -> Vec<LeaseItem> {
    let mut items: Vec<_> = holder.take_request().into_iter().map(|call| to_lease_item(call, read_spec)).collect();
    let is_unknown = |group: &_| queue.with_state(|state, rows| state.is_unknown_group(rows, group));
    unknown_groups::reject(&mut unknown_groups::children_to_check(&mut items), is_unknown);
    items
}

fn to_lease_item(call: LeaseCall, read_spec: SpecParser) -> LeaseItem {
    let LeaseCall { job, lease, mut action, children } = call;
    if let LeaseAction::Success { jobs, .. } = &mut action {
        *jobs = children.iter().map(|text| read_spec(text.as_bytes())).collect();
        cycles::reject_in_request(jobs);
    }

    LeaseItem { job, lease, action: action.keeping_jobs() }
}

pub fn to_lease_results(results: &[Result<LeaseState, Refusal>]) -> Vec<Result<LeaseState, LeaseRejection>> {
    results.iter().map(|result| result.as_ref().copied().map_err(LeaseRejection::from)).collect()
}
