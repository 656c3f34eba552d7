//! Writes the additional rows that accompany a change to one job.
//!
//! The latest attempt is buffered until the change is complete, because its location depends on the outcome:
//!
//! ```text
//!   the job finished with this one attempt       in the job's row (`Ended`)
//!   anything else                                in a separate row (`Attempt`)
//! ```

use raftq_types::{
    command::EntryClocks,
    fail_reason,
    feature_level::Rules,
    ids::LeaseId,
    job::{Attempt, Job},
    workflow::Step,
};

use crate::rows::{
    RowChanges, RowReader, TypedKey, keys,
    workflow::{StepId, change_key},
};

/// An attempt and the key under which it is stored as a separate row.
pub struct PendingAttempt {
    key: keys::Attempt,
    pub attempt: Box<Attempt>,
}

/// Gives a job change access to rows other than the job's row.
pub struct JobRowWriter<'a> {
    pub changes: &'a mut RowChanges,
    pub rows: &'a dyn RowReader,
    pub clocks: EntryClocks,
    pub rules: &'static Rules,
    /// The latest attempt. If the job finishes with this as its only attempt, both are stored in one row.
    pub(super) attempt: Option<PendingAttempt>,
    /// The lease that this change terminates, if an attempt was recorded for that lease.
    pub(super) recorded_lease: Option<LeaseId>,
    /// The reason why the job will not be retried.
    pub(super) give_up_reason: Option<&'static str>,
}

impl<'a> JobRowWriter<'a> {
    pub(super) fn new(
        changes: &'a mut RowChanges,
        rows: &'a dyn RowReader,
        clocks: EntryClocks,
        rules: &'static Rules,
    ) -> Self {
        Self { changes, rows, clocks, rules, attempt: None, recorded_lease: None, give_up_reason: None }
    }

    /// Records an attempt. If the change has already recorded one, that one is not the job's only attempt.
    pub fn buffer_attempt(&mut self, key: keys::Attempt, attempt: Box<Attempt>) {
        self.flush_attempt();
        self.attempt = Some(PendingAttempt { key, attempt });
    }

    /// Writes the buffered attempt to a separate row.
    pub(super) fn flush_attempt(&mut self) {
        self.changes.put_attempt(self.attempt.take());
    }

    pub(super) fn latest_attempt(&self) -> Option<&Attempt> {
        self.attempt.as_ref().map(|pending| &*pending.attempt)
    }

    /// Records that the job will not be retried because of its latest attempt.
    pub fn give_up(&mut self) {
        let reason = self.latest_attempt().and_then(|attempt| attempt.fail_reason.as_deref());
        self.give_up_reason = reason.map(fail_reason::terminal_category);
    }

    /// Stores a step, and numbers the change so that a worker can read only the steps that have changed.
    pub fn put_step(&mut self, job: &mut Job, id: StepId, mut step: Box<Step>) {
        if self.rules.step_outcomes {
            // The index lists only the latest change of each step.
            if step.change > 0 {
                self.changes.delete(change_key(id.job, step.change));
            }

            let state = job.step_state_mut();
            state.changes += 1;
            step.change = state.changes;
            self.changes.put(change_key(id.job, step.change), id.position.into());
        }
        self.changes.put(id.key(), step);
    }

    pub fn read<K: TypedKey>(&self, key: K) -> Option<K::Value> {
        self.changes.read(self.rows, key)
    }
}

impl RowChanges {
    pub fn put_attempt(&mut self, pending: Option<PendingAttempt>) {
        if let Some(PendingAttempt { key, attempt }) = pending {
            self.put(key, attempt);
        }
    }
}
