//! Counts jobs by queue and state.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::job::StateCounts;

use crate::state::State;

impl State {
    /// Counts the jobs that are not archived. Finished jobs are included once they are in the search index.
    pub fn state_counts(&self) -> BTreeMap<Arc<str>, StateCounts> {
        let mut counts = self.finished_counts.by_queue().clone();
        for (queue, live) in self.indexes.queues() {
            counts.entry(queue.clone()).or_default().add(&live.states);
        }
        counts
    }

    /// Counts the finished jobs that [`Self::state_counts`] omits, because too many queues have finished jobs.
    pub fn other_state_counts(&self) -> StateCounts {
        self.finished_counts.others()
    }
}
