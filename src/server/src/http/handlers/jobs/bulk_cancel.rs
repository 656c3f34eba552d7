//! Orders a cancellation that takes several commands.
//!
//! Canceling a job releases the jobs that wait for it, so the selected waiters must go first. Most of them are newer,
//! which a descending cursor takes care of. The others, such as parent workflows, are added to the chunk.

use std::collections::{BTreeMap, BTreeSet};

use raftq_core::query::waiters::Waiters;
use raftq_raft::Consistency;
use raftq_types::{
    ids::{Index, JobId},
    job::{Job, Status},
    workflow::Compensation,
};

use super::{
    bulk_cursor::BulkCursor,
    bulk_selection::{BulkChunk, BulkSelection, CHUNK_MAX},
};
use crate::{
    http::{error::ApiError, request::ApiRequest},
    views::{jobs::select::latest_job, stepwise::Stepwise},
};

enum Visit {
    Enter(JobId),
    Leave(JobId),
}

/// Returns the jobs of the chunk and their selected waiters from later chunks. Each job follows those that wait for it.
pub async fn waiters_first(
    call: &ApiRequest,
    selection: &BulkSelection,
    cursor: BulkCursor,
    chunk: &BulkChunk,
) -> Result<Vec<(JobId, Index)>, ApiError> {
    let later_chunks = chunk.next.filter(|_| cursor.is_descending()).map(|last| cursor.advanced_to(last));
    // One command needs no order, and the waiters that are not selected would be visited again for each chunk.
    if chunk.chosen.len() <= CHUNK_MAX && !may_have_waiters(call, selection, later_chunks, chunk.index).await? {
        return Ok(chunk.chosen.clone());
    }

    let mut versions: BTreeMap<JobId, Index> = chunk.chosen.iter().copied().collect();
    let ids: Vec<JobId> = versions.keys().copied().collect();

    let view = call.view_at(Consistency::Local, chunk.index, call.context.deadline).await?;
    let reader = call.run_reader(view, move |view| {
        let order = post_order(view, ids);
        let older = order.iter().copied().filter(|id| later_chunks.is_some_and(|range| range.contains(*id)));
        let older = view.select(older, |state, _, id| reacts_to_outcomes(state.job(id)?).then_some(id));
        Ok((order, older))
    });
    let (order, older) = reader.await?;

    for ids in older.chunks(CHUNK_MAX) {
        versions.extend(selection.filter_matching(call, ids.to_vec()).await?.chosen);
    }
    Ok(order.into_iter().filter_map(|id| versions.remove_entry(&id)).collect())
}

/// Returns false if no selected job in the range waits for anything.
async fn may_have_waiters(
    call: &ApiRequest,
    selection: &BulkSelection,
    range: Option<BulkCursor>,
    index: u64,
) -> Result<bool, ApiError> {
    let Some(BulkCursor { after, before: Some(before), .. }) = range else { return Ok(false) };

    let view = call.view_at(Consistency::Local, index, call.context.deadline).await?;
    let ids: Vec<JobId> = view.step(|state, _| state.possible_waiters(after..before).take(CHUNK_MAX).collect());
    if ids.is_empty() || ids.len() == CHUNK_MAX {
        return Ok(!ids.is_empty());
    }
    Ok(!selection.filter_matching(call, ids).await?.chosen.is_empty())
}

/// Replaces each job that has continued since it was selected with its latest job.
pub async fn latest_jobs(call: &ApiRequest, ids: Vec<JobId>) -> Result<Vec<JobId>, ApiError> {
    let view = call.view().await?;
    let latest =
        call.run_reader(view, move |view| Ok(ids.into_iter().map(|id| latest_job(view, id)).collect::<BTreeSet<_>>()));
    Ok(latest.await?.into_iter().collect())
}

/// Returns whether an earlier chunk may have killed the job as a waiter, so that its own chunk would cut its grace
/// period short. The core already protects a workflow that has yet to compensate.
pub fn is_stopping_waiter(cursor: BulkCursor, job: &Job) -> bool {
    cursor.follows_canceled_waiters()
        && job.has_steps()
        && job.status() == Status::Canceling
        && job.compensation() == Compensation::Off
}

/// A running command is left to its own chunk, because a second `kill` would skip its grace period.
fn reacts_to_outcomes(job: &Job) -> bool {
    job.lease().is_none() || (job.has_steps() && job.status() != Status::Canceling)
}

/// Returns these jobs and everything that waits for them, in depth-first post-order.
fn post_order(view: &impl Stepwise, ids: Vec<JobId>) -> Vec<JobId> {
    let mut stack: Vec<Visit> = ids.into_iter().map(Visit::Enter).collect();
    let mut visited = Waiters::default();
    let mut order = Vec::new();

    view.repeat(|state, _| {
        match stack.pop()? {
            Visit::Leave(id) => order.push(id),
            Visit::Enter(id) => {
                if visited.jobs.insert(id) {
                    stack.push(Visit::Leave(id));
                    stack.extend(state.waiting_parents(id).chain(state.dependents(id)).map(Visit::Enter));
                    stack.extend(visited.visit_groups_of(state, id).map(Visit::Enter));
                }
            }
        }
        Some(())
    });
    order
}
