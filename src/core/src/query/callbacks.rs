//! Decides when a callback receives the outcome of its batches, and what that outcome is.
//!
//! A callback waits for earlier jobs, which cannot wait for it, and for their descendants, which can. Such a descendant
//! is ignored. Finding it means following the jobs that wait for the callback, which is necessary only once every
//! awaited job is a descendant that cannot run.

use std::cell::LazyCell;

use raftq_types::{ids::JobId, job::Status};

use crate::{
    query::waiters::Waiters,
    rows::{
        RowReader,
        batches::{Batch, BatchId, failure_key},
        keys,
    },
    state::{State, batches::Activity},
};

const LAST_JOB: JobId = JobId(u64::MAX);
const UNFINISHED: [Activity; 5] =
    [Activity::Active, Activity::Deferred, Activity::Failed, Activity::Delayed, Activity::Stalled];
const ABLE_TO_RUN: [Activity; 3] = [Activity::Active, Activity::Deferred, Activity::Delayed];

/// A dependency whose outcome is known.
pub struct DueCallback {
    pub id: JobId,
    pub position: u32,
    pub outcome: Status,
}

impl State {
    /// Returns the outcome of the batches for a callback, once all jobs that it waits for have finished.
    pub(crate) fn batch_outcome(&self, rows: &dyn RowReader, batches: &[BatchId], callback: JobId) -> Option<Status> {
        if batches.iter().any(|batch| self.first_awaited(*batch, callback, &UNFINISHED).is_some()) {
            return None;
        }
        let has_member_with =
            |status: &Status| batches.iter().any(|batch| self.has_finished_as(rows, *batch, *status, callback));
        Some([Status::Error, Status::Canceled].into_iter().find(has_member_with).unwrap_or(Status::Success))
    }

    /// Returns the first failed jobs by which a callback is judged, or `None` if one of its jobs is running or ready.
    pub(super) fn settled_failures(
        &self,
        rows: &dyn RowReader,
        batch: BatchId,
        callback: JobId,
        limit: usize,
    ) -> Option<Vec<JobId>> {
        let index = &self.dependencies.batches;
        if index.ranked_before(batch, Activity::Active, callback).any(|id| id != callback) {
            return None;
        }

        let first = failure_key(batch, Status::Error, JobId(0), JobId(0));
        let end = failure_key(batch, Status::Error, callback, JobId(0));
        let mut ids = self.changes.scan_from(rows, first).before(end).map_first(limit, |key, _| key.3);
        ids.extend(index.ranked_before(batch, Activity::Failed, callback).take(limit));
        ids.retain(|id| *id != callback);
        Some(ids)
    }

    /// Returns the next callback of the batch that can receive its outcome.
    pub(crate) fn next_due_callback(&self, rows: &dyn RowReader, batch: BatchId) -> Option<DueCallback> {
        let index = &self.dependencies.batches;
        for (id, position) in index.callbacks(batch, JobId(0)..=LAST_JOB) {
            match self.first_awaited(batch, id, &UNFINISHED) {
                // All later callbacks also wait for that job.
                Some(job) if job < id || !self.dependencies.has_pending(job) => break,
                Some(_) => {}
                None => {
                    if let Some(outcome) = self.batch_outcome(rows, &index.wait(id, position)?.batches, id) {
                        return Some(DueCallback { id, position, outcome });
                    }
                }
            }
        }
        self.next_failure_callback(rows, batch)
    }

    /// Returns a failure callback for which a job has failed and no other job can run.
    fn next_failure_callback(&self, rows: &dyn RowReader, batch: BatchId) -> Option<DueCallback> {
        let index = &self.dependencies.batches;
        let last = index.first_rank(batch, Activity::Active).unwrap_or(LAST_JOB);
        let any_own = index.failure_callbacks(batch, false, JobId(0)..=last).next();
        let first = any_own.and_then(|_| self.first_failure_rank(rows, batch));
        let own = first.into_iter().flat_map(|first| index.failure_callbacks(batch, false, first..=last));

        let is_due = |(id, position): &(JobId, u32)| {
            let mut batches = index.wait(*id, *position).into_iter().flat_map(|wait| &wait.batches);
            batches.clone().all(|batch| self.first_awaited(*batch, *id, &ABLE_TO_RUN).is_none())
                && batches.any(|batch| {
                    self.first_awaited(*batch, *id, &[Activity::Failed]).is_some()
                        || self.has_finished_as(rows, *batch, Status::Error, *id)
                })
        };
        let (id, position) = own.chain(index.failure_callbacks(batch, true, JobId(0)..=last)).find(is_due)?;
        Some(DueCallback { id, position, outcome: Status::Error })
    }

    /// Returns a live job with one of these activities that the callback waits for.
    fn first_awaited(&self, batch: BatchId, callback: JobId, activities: &[Activity]) -> Option<JobId> {
        let waiters = LazyCell::new(|| Waiters::of(self, callback).jobs);
        let is_ignored = |activity: Activity, id: JobId| match activity {
            Activity::Active | Activity::Deferred => false,
            _ if id <= callback => id == callback,
            Activity::Delayed | Activity::Stalled => self.dependencies.has_pending(id) && waiters.contains(&id),
            Activity::Failed => false,
        };
        activities.iter().find_map(|activity| {
            self.dependencies.batches.ranked_before(batch, *activity, callback).find(|id| !is_ignored(*activity, *id))
        })
    }

    fn first_failure_rank(&self, rows: &dyn RowReader, batch: BatchId) -> Option<JobId> {
        let finished = self.first_finished_as(rows, &self.batch(rows, batch), Status::Error, LAST_JOB);
        finished.into_iter().chain(self.dependencies.batches.first_rank(batch, Activity::Failed)).min()
    }

    fn has_finished_as(&self, rows: &dyn RowReader, batch: BatchId, status: Status, callback: JobId) -> bool {
        self.first_finished_as(rows, &self.batch(rows, batch), status, callback).is_some()
    }

    /// Returns the lowest rank among the errors or the cancellations by which the callback is judged.
    fn first_finished_as(&self, rows: &dyn RowReader, batch: &Batch, status: Status, callback: JobId) -> Option<JobId> {
        let legacy = batch.legacy_ends();
        let legacy_count = if status == Status::Error { legacy.error } else { legacy.canceled };
        if legacy_count > 0 || batch.failures == 0 {
            return (legacy_count > 0).then_some(JobId(0));
        }

        let first = failure_key(batch.id, status, JobId(0), JobId(0));
        let end = failure_key(batch.id, status, callback, JobId(0));
        self.changes.scan_from(rows, first).before(end).find_map(|keys::BatchFailure(.., rank, id), failure| {
            (id != callback && !failure.awaited_callbacks.contains(&callback)).then_some(rank)
        })
    }
}
