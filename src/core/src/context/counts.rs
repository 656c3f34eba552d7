//! Counts how often a job was released, suspended and requeued. Workers use the counts to decide when to give up on a
//! job.
//!
//! Few jobs have nonzero counts. The counts are therefore stored in a separate row, which costs live jobs no memory and
//! is deleted with the job.

use raftq_types::{ids::JobId, job::JobCounts};

use crate::{context::ApplyContext, rows::keys};

pub fn update(context: &mut ApplyContext, id: JobId, add: impl FnOnce(&mut JobCounts)) {
    if !context.state.rules().job_counts {
        return;
    }
    let mut counts = context.read(keys::Counts(id)).unwrap_or_default();
    add(&mut counts);
    context.state.changes.put(keys::Counts(id), counts);
}
