//! Queries on the open waits of workflows.

use raftq_types::{ids::JobId, workflow::Child};

use crate::state::State;

impl State {
    /// Returns the unfinished jobs that this job's steps wait for.
    pub fn awaited_children(&self, id: JobId) -> impl Iterator<Item = Child> {
        self.waits.children_of(id)
    }
}
