//! What a change of one job may write besides the job itself.
//!
//! The newest attempt is held back until the change is complete, because only then it is known where it belongs:
//!
//! ```text
//!   the job has ended, with this one attempt     in the row of the job (`Ended`)
//!   anything else                                in a row of its own (`Attempt`)
//! ```

use raftq_types::{command::Clocks, fail_reason, feature_level::FeatureLevel, ids::LeaseId, job::Attempt};

use crate::rows::{Changes, Row, RowKey, Rows};

/// An attempt, and the key of its own row.
pub type Recorded = (RowKey, Box<Attempt>);

/// For changes of one job: the rows that may be written besides the job's own.
pub struct Writer<'a> {
    pub changes: &'a mut Changes,
    pub rows: &'a dyn Rows,
    pub clocks: Clocks,
    pub level: FeatureLevel,
    /// The newest attempt. If the job ends with it and has no other, both are stored in one row.
    pub(super) attempt: Option<Recorded>,
    /// The lease that ends with this change, if it leaves an attempt.
    pub(super) ran: Option<LeaseId>,
    /// Why the job will not be tried again.
    pub(super) given_up: Option<&'static str>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(changes: &'a mut Changes, rows: &'a dyn Rows, clocks: Clocks, level: FeatureLevel) -> Self {
        Self { changes, rows, clocks, level, attempt: None, ran: None, given_up: None }
    }

    pub fn keep_attempt(&mut self, key: RowKey, attempt: Box<Attempt>) {
        self.changes.put_attempt(self.attempt.replace((key, attempt)));
    }

    /// Notes that the job will not be tried again because of its newest attempt.
    pub fn give_up(&mut self) {
        let newest = self.attempt.as_ref().and_then(|(_, attempt)| attempt.fail_reason.as_deref());
        self.given_up = newest.map(fail_reason::of_given_up);
    }

    pub fn read(&self, key: &RowKey) -> Option<Row> {
        self.changes.read(self.rows, key)
    }
}

impl Changes {
    pub fn put_attempt(&mut self, recorded: Option<Recorded>) {
        if let Some((key, attempt)) = recorded {
            self.put(key, Row::Attempt(attempt));
        }
    }
}
