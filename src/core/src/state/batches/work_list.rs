//! A set of batches or jobs that have pending work.

use std::collections::BTreeSet;

use crate::rows::{RowChanges, RowReader, TypedKey, TypedRows, batches::BatchId};

/// A request usually finishes the work that it causes, so only what is left at its end is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkList {
    pub pending: BTreeSet<BatchId>,
    stored: BTreeSet<BatchId>,
}

impl WorkList {
    pub fn load(rows: &dyn RowReader, key: impl TypedKey<Value = BTreeSet<BatchId>>) -> Self {
        let stored = rows.read(key).unwrap_or_default();
        Self { pending: stored.clone(), stored }
    }

    pub fn store(&mut self, changes: &mut RowChanges, key: impl TypedKey<Value = BTreeSet<BatchId>>) {
        if self.pending != self.stored {
            self.stored.clone_from(&self.pending);
            changes.set(key, (!self.stored.is_empty()).then(|| self.stored.clone()));
        }
    }
}
