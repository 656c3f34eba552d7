//! Finds the jobs that a retention policy would reach.

use raftq_types::ids::{JobId, WallMs};

use crate::{
    rows::{FinishedPlace, RowReader},
    state::State,
};

impl State {
    /// Returns the first `limit` jobs that finished before `cutoff` and sort after `after`, in order of finish time.
    pub fn oldest_finished_jobs(
        &self,
        rows: &dyn RowReader,
        place: FinishedPlace,
        after: Option<(WallMs, JobId)>,
        cutoff: WallMs,
        limit: usize,
    ) -> Vec<(WallMs, JobId)> {
        self.ended_index.oldest_jobs(&self.changes, rows, place, after, cutoff, limit)
    }
}
