//! Removes a queue's totals of finished jobs, which frees the queue's name. The cluster-wide totals, the queue's jobs
//! and its pause are not affected.

use std::sync::Arc;

use raftq_types::{applied::CommandResponse, refusal::Refusal};

use crate::step::ApplyContext;

pub fn remove_queue_totals(step: &mut ApplyContext, queue: &Arc<str>) -> CommandResponse {
    if step.state.totals.forget(queue) {
        return CommandResponse::Done;
    }
    CommandResponse::Refused(Refusal::NoQueue { name: (&**queue).into() })
}
