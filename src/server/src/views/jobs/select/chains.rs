//! Which job of a chain of continuations an ID means.
//!
//! These functions ignore permissions. Callers read the job that they return like any other requested job.

use raftq_core::{State, query::successors::latest_of_chain, rows::RowReader};
use raftq_raft::StateView;
use raftq_types::ids::JobId;

use crate::views::jobs::read;

/// Returns the job that does the work of job `id` by now, which is that job itself unless it has continued.
pub fn latest_job(view: &StateView, id: JobId) -> JobId {
    view.with_state(|reading| reading.state().follow_continuations(reading, id))
}

/// Returns the job from which the work of job `id` starts over. The spec of a continuation has only the rest of it.
pub fn first_job(view: &StateView, id: JobId) -> JobId {
    read::read_job(view, id, &[]).value.map_or(id, |parts| parts.job.first_of_chain())
}

/// Returns the live job of the chain that job `first` has started, even if `first` was deleted.
pub fn live_continuation(state: &State, rows: &dyn RowReader, first: JobId) -> Option<JobId> {
    latest_of_chain(rows, first).filter(|latest| state.job(*latest).is_some())
}
