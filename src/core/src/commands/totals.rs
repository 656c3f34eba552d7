//! Removes a queue's totals of finished jobs, which frees the queue's name. The cluster-wide totals, the queue's jobs
//! and its pause are not affected.

use std::sync::Arc;

use raftq_types::{applied::CommandResponse, refusal::Refusal};

use crate::context::ApplyContext;

pub fn remove_queue_totals(context: &mut ApplyContext, queue: &Arc<str>) -> CommandResponse {
    if context.state.totals.forget(queue) {
        return CommandResponse::Done;
    }
    CommandResponse::Refused(Refusal::NoQueue { name: (&**queue).into() })
}
