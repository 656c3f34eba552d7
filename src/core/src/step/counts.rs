//! How often a job was released, buried and kicked. Workers decide by this when to give up on a job.
//!
//! Few jobs have such counts. So they are a row of their own, which no live job takes memory for, and which goes with
//! the job.

use raftq_types::{feature_level::FeatureLevel, ids::JobId, job::JobCounts};

use crate::{
    rows::{Row, RowKey},
    step::Step,
};

pub fn count(step: &mut Step, id: JobId, add: impl FnOnce(&mut JobCounts)) {
    if step.state.level < FeatureLevel(4) {
        return;
    }
    let mut counts = match step.read(&RowKey::Counts(id)) {
        Some(Row::Counts(counts)) => counts,
        _ => JobCounts::default(),
    };
    add(&mut counts);
    step.state.changes.put(RowKey::Counts(id), Row::Counts(counts));
}
