//! The rows of a job's steps, children and signals.
//!
//! These tables share one row kind, because deleting any job costs one scan per kind. Names are keyed by a 128-bit
//! hash, because the rows that are deleted with a job must have keys of a fixed size.

use std::sync::Arc;

use raftq_types::{
    ids::{ClusterMs, JobId},
    workflow::{Child, ChildOutcome, Step, StepType},
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::rows::{Row, RowKey, RowReader};

const STEPS: u32 = 0;
const CHILDREN: u32 = 1;
const STEP_NAMES: u32 = 2;
const SIGNALS: u32 = 3;
const SIGNAL_QUEUES: u32 = 4;
const SIGNAL_KEYS: u32 = 5;
const SHARED_RESULTS: u32 = 6;
const PARENT_STOPS: u32 = 7;
const CHANGES: u32 = 8;
const SIGNAL_NAMES: u32 = 9;

/// A step, by its position among the steps of its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StepId {
    pub job: JobId,
    pub position: u32,
}

/// The part of a waiting step that stays in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenWait {
    pub name: Arc<str>,
    pub step_type: StepType,
    pub deadline: Option<ClusterMs>,
    pub signal: Option<Arc<str>>,
    /// The number of children that have not ended, and the number that ended without succeeding.
    pub pending: u32,
    pub failed: u32,
}

/// The outcome of a child, from its end until every waiting step has received it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingOutcome {
    pub outcome: ChildOutcome,
    /// The size of the result, if the result is in [`RowKey::SharedResult`] instead of in `outcome`.
    pub shared_bytes: Option<u64>,
}

impl StepId {
    /// The key of a [`Row::Step`].
    pub fn key(self) -> RowKey {
        RowKey::Workflow(self.job, STEPS, self.position.into())
    }

    /// The key of a [`Row::Child`].
    pub fn child_key(self, index: u32) -> RowKey {
        RowKey::Workflow(self.job, CHILDREN, u128::from(self.position) << 32 | u128::from(index))
    }
}

/// The key of a [`Row::Count`] with the position of the op's step with this name.
pub fn step_name_key(job: JobId, op: u32, name: &str) -> RowKey {
    RowKey::Workflow(job, STEP_NAMES, hash(name, op))
}

/// The key of a [`Row::Signal`] that no wait has consumed.
pub fn signal_key(job: JobId, name: &str, serial: u32) -> RowKey {
    RowKey::Workflow(job, SIGNALS, hash(name, serial))
}

/// The key of a [`Row::SignalQueue`].
pub fn signal_queue_key(job: JobId, name: &str) -> RowKey {
    RowKey::Workflow(job, SIGNAL_QUEUES, hash(name, 0))
}

/// The key of a [`Row::SignalName`], which exists while signals with this name are stored.
pub fn signal_name_key(job: JobId, name: &str) -> RowKey {
    RowKey::Workflow(job, SIGNAL_NAMES, hash(name, 0))
}

/// The key of a [`Row::Count`] with the position of the step whose latest change has this number.
pub fn change_key(job: JobId, change: u32) -> RowKey {
    RowKey::Workflow(job, CHANGES, change.into())
}

/// The key of a [`Row::Mark`] for a deduplication key that the job has received.
pub fn received_key(job: JobId, key: &str) -> RowKey {
    RowKey::Workflow(job, SIGNAL_KEYS, hash(key, 0))
}

/// The key of a [`Row::Mark`] that counts as one use of the child's [`RowKey::SharedResult`].
pub(crate) fn shared_result_use_key(parent: JobId, child: JobId) -> RowKey {
    RowKey::Workflow(parent, SHARED_RESULTS, child.0.into())
}

/// Returns the child, if the key is a [`shared_result_use_key`] of this parent.
pub(crate) fn child_of_use_key(parent: JobId, key: &RowKey) -> Option<JobId> {
    match key {
        RowKey::Workflow(job, SHARED_RESULTS, child) if *job == parent => Some(JobId(*child as u64)),
        _ => None,
    }
}

/// The key of a [`Row::Count`] with the lease that must be the child's last only because its parent has ended.
pub(crate) fn parent_stop_key(child: JobId) -> RowKey {
    RowKey::Workflow(child, PARENT_STOPS, 0)
}

fn hash(name: &str, number: u32) -> u128 {
    xxh3_128_with_seed(name.as_bytes(), number.into())
}

pub fn read_step(rows: &dyn RowReader, id: StepId) -> Option<Box<Step>> {
    rows.get(&id.key()).and_then(Row::into_step)
}

/// Visits a job's steps in order, starting at `from`, until `each` returns false.
pub fn scan_steps(rows: &dyn RowReader, from: StepId, mut each: impl FnMut(u32, Step) -> bool) {
    rows.scan(&from.key(), &mut |key, row| match (key, row) {
        (RowKey::Workflow(job, STEPS, position), Row::Step(step)) if job == from.job => each(position as u32, *step),
        _ => false,
    });
}

/// Visits the steps whose latest change has at least the number `from`, until `each` returns false. `each` receives that
/// number and the step's position.
pub fn scan_changes(rows: &dyn RowReader, job: JobId, from: u32, mut each: impl FnMut(u32, u32) -> bool) {
    rows.scan(&change_key(job, from), &mut |key, row| match (key, row) {
        (RowKey::Workflow(of, CHANGES, change), Row::Count(position)) if of == job => {
            each(change as u32, position as u32)
        }
        _ => false,
    });
}

/// Returns the position of the step whose latest change has this number.
pub fn read_change(rows: &dyn RowReader, job: JobId, change: u32) -> Option<u32> {
    match rows.get(&change_key(job, change))? {
        Row::Count(position) => Some(position as u32),
        _ => None,
    }
}

/// Visits the names of a job's stored signals in no particular order, with the number of those signals, until `each`
/// returns false.
pub fn scan_stored_signals(rows: &dyn RowReader, job: JobId, mut each: impl FnMut(Arc<str>, u32) -> bool) {
    rows.scan(&RowKey::Workflow(job, SIGNAL_NAMES, 0), &mut |key, row| match (key, row) {
        (RowKey::Workflow(of, SIGNAL_NAMES, _), Row::SignalName(name)) if of == job => {
            let Some(Row::SignalQueue(oldest, next)) = rows.get(&signal_queue_key(job, &name)) else { return true };
            each(name, next.wrapping_sub(oldest))
        }
        _ => false,
    });
}

/// Visits the children of a job's steps in order, starting at one child of `from`, until `each` returns false. `each`
/// receives the step's position and the child's index.
pub fn scan_children(
    rows: &dyn RowReader,
    (from, index): (StepId, u32),
    mut each: impl FnMut((u32, u32), Child, Option<Box<ChildOutcome>>) -> bool,
) {
    rows.scan(&from.child_key(index), &mut |key, row| {
        let RowKey::Workflow(job, CHILDREN, id) = key else { return false };
        if job != from.job {
            return false;
        }
        let place = ((id >> 32) as u32, id as u32);
        match row {
            Row::Child(child, outcome) => each(place, child, outcome),
            Row::ChildWithSharedResult(child, mut outcome) => {
                if let Some(Row::Json(result)) = rows.get(&RowKey::SharedResult(child.id)) {
                    outcome.result = Some(result);
                }
                each(place, child, Some(outcome))
            }
            _ => false,
        }
    });
}

impl Row {
    pub fn into_step(self) -> Option<Box<Step>> {
        if let Self::Step(step) = self { Some(step) } else { None }
    }
}
