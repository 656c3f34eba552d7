//! Removes a queue's totals of finished jobs, which frees the queue's name. The cluster-wide totals, the queue's jobs
//! and its pause are not affected.

use std::sync::Arc;

use raftq_types::{applied::Answer, refusal::Refusal};

use crate::step::Step;

pub fn forget(step: &mut Step, queue: &Arc<str>) -> Answer {
    if step.state.totals.forget(queue) {
        return Answer::Done;
    }
    Answer::Refused(Refusal::NoQueue { name: (&**queue).into() })
}
