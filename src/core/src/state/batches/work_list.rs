//! A set of batches or jobs that have pending work.

use std::collections::BTreeSet;

use crate::rows::{Row, RowChanges, RowKey, RowReader, batches::BatchId};

/// A request usually finishes the work that it causes, so only what is left at its end is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkList {
    pub pending: BTreeSet<BatchId>,
    stored: BTreeSet<BatchId>,
}

impl WorkList {
    pub fn load(rows: &dyn RowReader, key: RowKey) -> Self {
        let stored = if let Some(Row::BatchIds(ids)) = rows.get(&key) { ids } else { BTreeSet::new() };
        Self { pending: stored.clone(), stored }
    }

    pub fn store(&mut self, changes: &mut RowChanges, key: RowKey) {
        if self.pending != self.stored {
            self.stored.clone_from(&self.pending);
            changes.set(key, (!self.stored.is_empty()).then(|| Row::BatchIds(self.stored.clone())));
        }
    }
}
