//! Finds the job that does another job's work by now: a replacement, a rerun or a continuation.

use std::borrow::Cow;

use raftq_types::{ids::JobId, job::Job};

use crate::{
    rows::{RowReader, TypedRows, keys},
    state::State,
};

/// The maximum length of a chain of replacements. A job with a longer chain is treated as having no successor.
const SUCCESSORS_MAX: usize = 64;

/// Returns the latest job of the chain that job `first` has started, even if `first` was deleted.
pub fn latest_of_chain(rows: &dyn RowReader, first: JobId) -> Option<JobId> {
    rows.read(keys::LatestContinuation(first)).map(JobId)
}

/// Returns the job that does the work of a continued job by now, or `None` if that job was deleted.
pub fn latest_continuation(rows: &dyn RowReader, job: &Job) -> Option<JobId> {
    job.continued_as()?;
    latest_of_chain(rows, job.first_of_chain())
}

impl State {
    /// Returns the job that has taken the place of job `id` or of its continuation.
    pub fn holder_of_place(&self, rows: &dyn RowReader, id: JobId) -> Option<JobId> {
        let job = self.live_or_finished(rows, id)?;
        self.current_job(rows, &job).or_else(|| {
            let continuation = self.live_or_finished(rows, self.latest_continuation(rows, &job)?)?;
            self.current_job(rows, &continuation)
        })
    }

    /// Returns the job that holds this job's place by now, or `None` if there is no successor or one was deleted.
    pub(crate) fn current_job(&self, rows: &dyn RowReader, job: &Job) -> Option<JobId> {
        self.last_successor(rows, job, next_holder)
    }

    /// Returns whether the job has so many successors that [`Self::current_job`] cannot find the last.
    pub(crate) fn has_too_many_successors(&self, rows: &dyn RowReader, job: &Job) -> bool {
        let next_of = |id: &JobId| next_holder(&*self.live_or_finished(rows, *id)?);
        std::iter::successors(next_holder(job), next_of).nth(SUCCESSORS_MAX).is_some()
    }

    /// Like [`Self::current_job`], but follows only replacements.
    pub(crate) fn last_replacement(&self, rows: &dyn RowReader, job: &Job) -> Option<JobId> {
        self.last_successor(rows, job, direct_successor)
    }

    /// Returns `None` if the job has not continued, or its last continuation was deleted.
    pub(crate) fn latest_continuation(&self, rows: &dyn RowReader, job: &Job) -> Option<JobId> {
        job.continued_as()?;
        self.changes.read(rows, keys::LatestContinuation(job.chain()?)).map(JobId)
    }

    /// Returns the last continuation of job `id`, or else that job itself.
    pub fn follow_continuations(&self, rows: &dyn RowReader, id: JobId) -> JobId {
        if !self.rules().receipts || self.job(id).is_some() {
            return id;
        }

        let latest = match self.changes.read_finished(rows, id) {
            Some(finished) => self.latest_continuation(rows, &finished.job),
            // The first job of a chain is the first that retention deletes, but the chain is still stored under its ID.
            None => self.changes.read(rows, keys::LatestContinuation(id)).map(JobId),
        };
        latest.unwrap_or(id)
    }

    fn last_successor(
        &self,
        rows: &dyn RowReader,
        job: &Job,
        next_of: impl Fn(&Job) -> Option<JobId>,
    ) -> Option<JobId> {
        let mut id = next_of(job).filter(|_| self.rules().successors_take_places)?;
        for _ in 0..SUCCESSORS_MAX {
            match next_of(&*self.live_or_finished(rows, id)?) {
                Some(next) => id = next,
                None => return Some(id),
            }
        }
        None
    }

    pub(super) fn live_or_finished(&self, rows: &dyn RowReader, id: JobId) -> Option<Cow<'_, Job>> {
        self.job(id).map(Cow::Borrowed).or_else(|| Some(Cow::Owned(*self.changes.read_finished(rows, id)?.job)))
    }
}

fn next_holder(job: &Job) -> Option<JobId> {
    job.extras().place_taken_by.or_else(|| direct_successor(job))
}

/// A superseded job that has failed is not retried, unless it has steps, so its work also passes to the newer job.
fn direct_successor(job: &Job) -> Option<JobId> {
    let extras = job.extras();
    extras.replaced_by.or(extras.superseded_by.filter(|_| job.has_failed() && !job.has_steps()))
}
