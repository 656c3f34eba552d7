//! Forgets the counts of a queue's ended jobs, which frees its name. The sum over all queues, the queue's jobs and its
//! pause stay.

use std::sync::Arc;

use raftq_types::{applied::Answer, refusal::Refusal};

use crate::step::Step;

pub fn forget(step: &mut Step, queue: &Arc<str>) -> Answer {
    if step.state.totals.forget(queue) {
        return Answer::Done;
    }
    Answer::Refused(Refusal::NoQueue { name: (&**queue).into() })
}
