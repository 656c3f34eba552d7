//! Feature level 13 finds the readers of results in the store, and the scans count toward the entry's budget.

use raftq_types::ids::JobId;

use crate::{
    context::ApplyContext,
    rows::{batches::BatchId, keys},
};

impl ApplyContext<'_> {
    pub fn scan_first_reader(&self, batch: BatchId, first: JobId) -> Option<JobId> {
        let readers = self.state.changes.scan_prefix(self.rows, keys::BatchReader(batch, first));
        readers.first_key().map(|keys::BatchReader(_, reader)| reader)
    }

    pub fn scan_for_any_reader(&self) -> bool {
        self.state.changes.scan_from(self.rows, keys::BatchReader::default()).first_key().is_some()
    }

    pub fn scan_retained_inputs(&self, reader: JobId, limit: usize) -> Vec<JobId> {
        let inputs = self.state.changes.scan_prefix(self.rows, keys::RetainedInput(reader, JobId(0)));
        inputs.map_first(limit, |keys::RetainedInput(_, id), ()| id)
    }
}
