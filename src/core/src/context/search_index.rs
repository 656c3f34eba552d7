//! Maintains the search index ([`crate::rows::search`]) as jobs are submitted, finished, archived, revived and deleted.

use raftq_types::{ids::JobId, job::Job};

use crate::{
    context::ApplyContext,
    rows::{
        JobSpan, keys,
        search::{self, SearchTerm},
    },
};

impl ApplyContext<'_> {
    pub fn index_name(&mut self, id: JobId, name: Option<&str>) {
        if let Some(name) = name {
            self.insert_term(id.into(), SearchTerm::Name(name.into()));
        }
    }

    pub fn unindex_name(&mut self, id: JobId, name: Option<&str>) {
        if let Some(name) = name {
            self.remove_term(id.into(), SearchTerm::Name(name.into()));
        }
    }

    /// Indexes a job that is being submitted by its index and its key.
    pub fn index_new_labels(&mut self, id: JobId, labels: Vec<SearchTerm>) {
        let marker = (!labels.is_empty()).then(SearchTerm::labeled);
        self.index_labels(id, labels.into_iter().chain(marker));
    }

    pub fn index_labels(&mut self, id: JobId, labels: impl IntoIterator<Item = SearchTerm>) {
        if self.state.rules().members_have_labels {
            for term in labels {
                self.insert_term(id.into(), term);
            }
        }
    }

    pub fn unindex_labels(&mut self, id: JobId, labels: Vec<SearchTerm>) {
        if self.state.rules().members_have_labels && !labels.is_empty() {
            for term in labels.into_iter().chain([SearchTerm::labeled()]) {
                self.remove_term(id.into(), term);
            }
        }
    }

    /// Indexes a finished or archived job by queue and status.
    pub fn index_finished(&mut self, job: &Job) {
        let [_, added] = SearchTerm::for_finished_job(job).map(|term| self.insert_term(job.id.into(), term));
        if !job.archived {
            let state = &mut *self.state;
            state.finished_counts.add(&job.shape.queue, job.state(), added, &state.totals);
        }
    }

    /// Returns those of the finished jobs that have the same terms as `job`.
    pub fn jobs_indexed_like(&self, job: &Job, jobs: JobSpan) -> JobSpan {
        let [queue, status] =
            SearchTerm::for_finished_job(job).map(|term| self.read_bits(keys::Search(term, jobs.span)));
        JobSpan { bits: jobs.bits & queue & status, ..jobs }
    }

    /// Removes finished jobs that have the same terms as `job`.
    pub fn unindex_finished(&mut self, job: &Job, jobs: JobSpan) {
        let [_, removed] = SearchTerm::for_finished_job(job).map(|term| self.remove_term(jobs, term));
        if !job.archived {
            self.state.finished_counts.remove(&job.shape.queue, job.state(), removed);
        }
    }

    /// Records that finished jobs with the same queue and status as `job` move to the archive.
    pub fn index_as_archived(&mut self, job: &Job, jobs: JobSpan) {
        let removed = self.remove_term(jobs, SearchTerm::Finished(job.status()));
        self.state.finished_counts.remove(&job.shape.queue, job.state(), removed);
        self.insert_term(jobs, SearchTerm::Archived(job.status()));
    }

    fn insert_term(&mut self, jobs: JobSpan, term: SearchTerm) -> u64 {
        if self.state.rules().search_index { search::insert(&mut self.state.changes, self.rows, term, jobs) } else { 0 }
    }

    fn remove_term(&mut self, jobs: JobSpan, term: SearchTerm) -> u64 {
        if self.state.rules().search_index { search::remove(&mut self.state.changes, self.rows, term, jobs) } else { 0 }
    }
}
