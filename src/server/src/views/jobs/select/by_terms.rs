//! Reads the candidates for a page from the search index, if the selection has a name, a queue or a final status.

use raftq_api::{Field, JobParts};
use raftq_core::{State, query::read_budget, rows::search::SearchTerm};
use raftq_raft::PinnedRows;
use raftq_types::{ids::JobId, job::Status};

use super::{
    EXAMINED_MAX, IdCursor, JobSelector,
    index_search::{self, Condition},
};
use crate::views::jobs::read;

impl JobSelector {
    /// Returns whether the index can rule out any finished jobs. Otherwise, a scan is faster than a lookup of each job.
    ///
    /// A restricted token cannot search the index by name, because the cursor could reveal that a hidden job has the
    /// name.
    pub(super) fn can_use_search_index(&self) -> bool {
        if self.name.is_some() {
            return self.scope.is_none();
        }
        let omits_status = Status::ALL.into_iter().any(|status| status.is_final() && !self.includes_status(status));
        self.queue.is_some() || omits_status
    }

    /// Returns the live jobs with this name, and the ID at which the search stopped if more may follow.
    pub(super) fn search_live_jobs(
        &self,
        state: &State,
        rows: &PinnedRows,
        name: &str,
        start: IdCursor,
        limit: usize,
        fields: &[Field],
    ) -> (Vec<JobParts>, Option<JobId>) {
        let next_live = |start: IdCursor| self.live_ids(state, start, 1).first().copied();
        let Some(first) = next_live(start) else { return (Vec::new(), None) };
        // The name index also contains finished jobs, so start at the first live job.
        let start = start.advanced_past(start.id_at(start.rank(first) - 1));

        let candidates_max = self.candidates_max(limit);
        let mut jobs = Vec::new();
        let mut examined = 0;
        let reached =
            index_search::for_each_match(rows, start, vec![vec![SearchTerm::Name(name.into()).into()]], |id| {
                examined += 1;
                if state.job(id).is_some_and(|job| self.matches_job(job)) {
                    jobs.extend(read::read_live_job(state, id, fields));
                }
                jobs.len() < candidates_max && examined < EXAMINED_MAX && !read_budget::is_spent()
            });

        (jobs, reached.filter(|id| next_live(start.advanced_past(*id)).is_some()))
    }

    /// Returns the finished jobs from `start` through `last` that match the name, queue and statuses. Also returns the
    /// ID at which the search stopped if more may follow.
    pub(super) fn search_finished_jobs(
        &self,
        rows: &PinnedRows,
        start: IdCursor,
        last: Option<JobId>,
        limit: usize,
    ) -> (Vec<JobParts>, Option<JobId>) {
        let candidates_max = self.candidates_max(limit);
        let mut jobs = Vec::new();
        let budget = rows.load_budget();
        let reached = index_search::for_each_match(rows, start, self.finished_conditions(), |id| {
            if last.is_some_and(|last| start.rank(id) > start.rank(last)) {
                return false;
            }
            jobs.extend(read::read_finished_job(rows, id));
            jobs.len() < candidates_max && !budget.is_spent()
        });
        (jobs, reached)
    }

    /// Returns the conditions for finished jobs, ordered by their typical selectivity.
    fn finished_conditions(&self) -> Vec<Condition> {
        let name = self.name.as_deref().map(|name| vec![SearchTerm::Name(name.into()).into()]);
        let queue = self.queue.as_deref().map(|queue| vec![SearchTerm::Queue(queue.into()).into()]);
        name.into_iter().chain(queue).chain([self.status_condition()]).collect()
    }

    /// Returns the condition that a job has finished with a selected status, and is not hidden in the archive.
    pub(super) fn status_condition(&self) -> Condition {
        let unarchived = self.final_statuses().filter(|_| !self.only_archived).map(SearchTerm::Finished);
        let archived = self.final_statuses().filter(|_| self.archived).map(SearchTerm::Archived);
        unarchived.chain(archived).map(Into::into).collect()
    }

    pub(super) fn final_statuses(&self) -> impl Iterator<Item = Status> {
        Status::ALL.into_iter().filter(|status| status.is_final() && self.includes_status(*status))
    }

    /// Returns how many candidates to read for a page. If the index covers all conditions, every candidate matches.
    fn candidates_max(&self, limit: usize) -> usize {
        let is_exact = !self.has_conditions_besides_name() && self.tenant.is_none() && self.scope.is_none();
        if is_exact { limit + 1 } else { EXAMINED_MAX }
    }
}
