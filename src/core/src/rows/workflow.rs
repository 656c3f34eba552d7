//! The rows of a job's steps, children and signals.
//!
//! These tables share one row kind, because deleting any job costs one scan per kind. Names are keyed by a 128-bit
//! hash, because the rows that are deleted with a job must have keys of a fixed size.

use std::sync::Arc;

pub use raftq_types::workflow::OpenWait;
use raftq_types::{
    ids::JobId,
    workflow::{Child, ChildOutcome, Step},
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::rows::{PrefixedKey, Row, RowKey, RowReader, ScanKey, TypedKey, TypedRows, keys};

/// A key in one of a job's tables. The numbers of the tables are stored, and must never change.
#[derive(Clone, Copy, Debug)]
pub struct WorkflowKey<const TABLE: u32> {
    job: JobId,
    id: u128,
}

pub type StepKey = WorkflowKey<0>;
pub type ChildKey = WorkflowKey<1>;
pub type StepNameKey = WorkflowKey<2>;
pub type SignalKey = WorkflowKey<3>;
pub type SignalQueueKey = WorkflowKey<4>;
pub type ReceivedKey = WorkflowKey<5>;
pub type SharedResultUseKey = WorkflowKey<6>;
pub type ParentStopKey = WorkflowKey<7>;
pub type ChangeKey = WorkflowKey<8>;
pub type SignalNameKey = WorkflowKey<9>;
pub type PlaceKey = WorkflowKey<10>;
pub type DescendantKey = WorkflowKey<20>;
pub type SharedDescendantKey = WorkflowKey<21>;
pub type NextDescendantKey = WorkflowKey<22>;
pub type LineageKey = WorkflowKey<23>;
pub type OwnedKey = WorkflowKey<24>;
pub type ShareKey = WorkflowKey<25>;
pub type FailureJobKey = WorkflowKey<26>;

/// A step, by its position among the steps of its job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StepId {
    pub job: JobId,
    pub position: u32,
}

/// The outcome of a child, from its end until every waiting step has received it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingOutcome {
    pub outcome: ChildOutcome,
    /// The size of the result, if the result is in [`RowKey::SharedResult`] instead of in `outcome`.
    pub shared_bytes: Option<u64>,
}

/// A child of a step, as its parent stores it.
#[derive(Clone, Debug)]
pub enum StoredChild {
    Awaited(Child),
    Ended(Child, Box<ChildOutcome>),
    /// The child's result is in [`keys::SharedResult`] instead of in the outcome.
    EndedWithSharedResult(Child, Box<ChildOutcome>),
}

/// The serial numbers of the stored signals with one name. They can wrap around.
#[derive(Clone, Copy, Debug, Default)]
pub struct SignalQueue {
    pub oldest: u32,
    pub next: u32,
}

impl StepId {
    pub fn key(self) -> StepKey {
        StepKey { job: self.job, id: self.position.into() }
    }

    pub fn child_key(self, index: u32) -> ChildKey {
        ChildKey { job: self.job, id: u128::from(self.position) << 32 | u128::from(index) }
    }
}

impl ChildKey {
    /// Returns the step and the child's index in it.
    pub fn slot(self) -> (StepId, u32) {
        (StepId { job: self.job, position: (self.id >> 32) as u32 }, self.id as u32)
    }
}

/// The key of the position of the op's step with this name.
pub fn step_name_key(job: JobId, op: u32, name: &str) -> StepNameKey {
    StepNameKey { job, id: hash(name, op) }
}

/// The key of a signal that no wait has consumed.
pub fn signal_key(job: JobId, name: &str, serial: u32) -> SignalKey {
    SignalKey { job, id: hash(name, serial) }
}

pub fn signal_queue_key(job: JobId, name: &str) -> SignalQueueKey {
    SignalQueueKey { job, id: hash(name, 0) }
}

/// The key of the name itself. The row exists while signals with this name are stored.
pub fn signal_name_key(job: JobId, name: &str) -> SignalNameKey {
    SignalNameKey { job, id: hash(name, 0) }
}

impl SignalNameKey {
    pub fn first_of(job: JobId) -> Self {
        Self { job, id: 0 }
    }
}

/// The key of the position of the step whose latest change has this number.
pub fn change_key(job: JobId, change: u32) -> ChangeKey {
    ChangeKey { job, id: change.into() }
}

/// The key of the number of values that the job has emitted at this place. No two ops share an order, or a place.
pub(crate) fn place_key(job: JobId, after: u64) -> PlaceKey {
    PlaceKey { job, id: after.into() }
}

/// The key of a mark for a deduplication key that the job has received.
pub fn received_key(job: JobId, key: &str) -> ReceivedKey {
    ReceivedKey { job, id: hash(key, 0) }
}

/// The key of a mark that counts as one use of the child's [`keys::SharedResult`].
pub(crate) fn shared_result_use_key(parent: JobId, child: JobId) -> SharedResultUseKey {
    SharedResultUseKey { job: parent, id: child.0.into() }
}

impl SharedResultUseKey {
    pub(crate) fn child(self) -> JobId {
        JobId(self.id as u64)
    }
}

/// The key of the lease that must be the child's last only because its parent has ended.
pub(crate) fn parent_stop_key(child: JobId) -> ParentStopKey {
    ParentStopKey { job: child, id: 0 }
}

/// The key of a mark for a descendant in the parent's batches that is not a child of the parent's finish.
pub(crate) fn descendant_key(parent: JobId, descendant: JobId) -> DescendantKey {
    DescendantKey { job: parent, id: descendant.0.into() }
}

impl DescendantKey {
    pub(crate) fn descendant(self) -> JobId {
        JobId(self.id as u64)
    }
}

/// The key of a mark for a descendant that a second member has found by its unique key.
pub(crate) fn shared_descendant_key(job: JobId) -> SharedDescendantKey {
    SharedDescendantKey { job, id: 0 }
}

/// The key of the lowest ID among the descendants that have yet to follow their parent.
pub(crate) fn next_descendant_key(parent: JobId) -> NextDescendantKey {
    NextDescendantKey { job: parent, id: 0 }
}

/// The key of a job's lineage. Only the first job of a chain of continuations has one.
pub fn lineage_key(job: JobId) -> LineageKey {
    LineageKey { job, id: 0 }
}

/// The key of a mark for a job that this owner has submitted.
pub(crate) fn owned_key(owner: JobId, job: JobId) -> OwnedKey {
    OwnedKey { job: owner, id: job.0.into() }
}

impl OwnedKey {
    pub(crate) fn owned_job(self) -> JobId {
        JobId(self.id as u64)
    }
}

/// The key of a mark for an owner that counts among the submitters of a shared key.
pub(crate) fn share_key(owner: JobId, unique: &str) -> ShareKey {
    ShareKey { job: owner, id: hash(unique, 0) }
}

/// The key of the ID of the handler that was submitted for the job's latest failure.
pub(crate) fn failure_job_key(failed: JobId) -> FailureJobKey {
    FailureJobKey { job: failed, id: 0 }
}

pub fn read_step(rows: &dyn RowReader, id: StepId) -> Option<Box<Step>> {
    rows.read(id.key())
}

/// Visits a job's steps in order, starting at `first`, until `visit` returns false.
pub fn scan_steps(rows: &dyn RowReader, first: StepId, mut visit: impl FnMut(u32, Step) -> bool) {
    rows.scan_prefix(first.key()).visit_while(|key, step| visit(key.id as u32, *step));
}

/// Visits the steps whose latest change has at least the number `first`, until `visit` returns false. `visit` receives
/// that number and the step's position.
pub fn scan_changes(rows: &dyn RowReader, job: JobId, first: u32, mut visit: impl FnMut(u32, u32) -> bool) {
    rows.scan_prefix(change_key(job, first)).visit_while(|key, position| visit(key.id as u32, position as u32));
}

/// Returns the position of the step whose latest change has this number.
pub fn read_change(rows: &dyn RowReader, job: JobId, change: u32) -> Option<u32> {
    rows.read(change_key(job, change)).map(|position| position as u32)
}

/// Visits the names of a job's stored signals in no particular order, with the number of those signals, until `visit`
/// returns false.
pub fn scan_stored_signals(rows: &dyn RowReader, job: JobId, mut visit: impl FnMut(Arc<str>, u32) -> bool) {
    rows.scan_prefix(SignalNameKey::first_of(job)).visit_while(|_, name| {
        let Some(queue) = rows.read(signal_queue_key(job, &name)) else { return true };
        visit(name, queue.next.wrapping_sub(queue.oldest))
    });
}

/// Visits the children of a job's steps in order, starting at one child of `first`, until `visit` returns false.
/// `visit` receives the step's position and the child's index.
pub fn scan_children(
    rows: &dyn RowReader,
    (first, index): (StepId, u32),
    mut visit: impl FnMut((u32, u32), Child, Option<Box<ChildOutcome>>) -> bool,
) {
    rows.scan_prefix(first.child_key(index)).visit_while(|key, stored| {
        let (step, index) = key.slot();
        let place = (step.position, index);
        match stored {
            StoredChild::Awaited(child) => visit(place, child, None),
            StoredChild::Ended(child, outcome) => visit(place, child, Some(outcome)),
            StoredChild::EndedWithSharedResult(child, mut outcome) => {
                if let Some(result) = rows.read(keys::SharedResult(child.id)) {
                    outcome.result = Some(result);
                }
                visit(place, child, Some(outcome))
            }
        }
    });
}

fn hash(name: &str, number: u32) -> u128 {
    xxh3_128_with_seed(name.as_bytes(), number.into())
}

impl<const TABLE: u32> From<WorkflowKey<TABLE>> for RowKey {
    fn from(key: WorkflowKey<TABLE>) -> Self {
        Self::Workflow(key.job, TABLE, key.id)
    }
}

impl<const TABLE: u32> ScanKey for WorkflowKey<TABLE> {
    fn from_row_key(key: RowKey) -> Option<Self> {
        match key {
            RowKey::Workflow(job, table, id) if table == TABLE => Some(Self { job, id }),
            _ => None,
        }
    }
}

impl<const TABLE: u32> PrefixedKey for WorkflowKey<TABLE> {
    fn prefix_end(&self) -> Option<RowKey> {
        Some(RowKey::Workflow(self.job, TABLE + 1, 0))
    }
}

impl TypedKey for ChildKey {
    type Value = StoredChild;

    fn encode(stored: StoredChild) -> Row {
        match stored {
            StoredChild::Awaited(child) => Row::Child(child, None),
            StoredChild::Ended(child, outcome) => Row::Child(child, Some(outcome)),
            StoredChild::EndedWithSharedResult(child, outcome) => Row::ChildWithSharedResult(child, outcome),
        }
    }

    fn decode(row: Row) -> Option<StoredChild> {
        match row {
            Row::Child(child, None) => Some(StoredChild::Awaited(child)),
            Row::Child(child, Some(outcome)) => Some(StoredChild::Ended(child, outcome)),
            Row::ChildWithSharedResult(child, outcome) => Some(StoredChild::EndedWithSharedResult(child, outcome)),
            _ => None,
        }
    }
}

impl TypedKey for keys::AwaitedChild {
    type Value = Child;

    fn encode(child: Child) -> Row {
        Row::Child(child, None)
    }

    fn decode(row: Row) -> Option<Child> {
        if let Row::Child(child, _) = row { Some(child) } else { None }
    }
}

impl TypedKey for SignalQueueKey {
    type Value = SignalQueue;

    fn encode(queue: SignalQueue) -> Row {
        Row::SignalQueue(queue.oldest, queue.next)
    }

    fn decode(row: Row) -> Option<SignalQueue> {
        if let Row::SignalQueue(oldest, next) = row { Some(SignalQueue { oldest, next }) } else { None }
    }
}
