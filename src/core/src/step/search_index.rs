//! Maintains the search index ([`crate::rows::search`]) as jobs are submitted, finished, archived, revived and deleted.

use raftq_types::{ids::JobId, job::Job};

use crate::{
    rows::{
        JobSpan,
        search::{self, SearchTerm},
    },
    step::ApplyContext,
};

impl ApplyContext<'_> {
    pub fn index_name(&mut self, id: JobId, name: Option<&str>) {
        self.insert_terms(id.into(), name.map(|name| SearchTerm::Name(name.into())));
    }

    pub fn unindex_name(&mut self, id: JobId, name: Option<&str>) {
        self.remove_terms(id.into(), name.map(|name| SearchTerm::Name(name.into())));
    }

    /// Indexes a finished or archived job by queue and status.
    pub fn index_finished(&mut self, job: &Job) {
        self.insert_terms(job.id.into(), SearchTerm::for_finished_job(job));
    }

    /// Removes finished jobs that have the same terms as `job`.
    pub fn unindex_finished(&mut self, job: &Job, jobs: JobSpan) {
        self.remove_terms(jobs, SearchTerm::for_finished_job(job));
    }

    /// Records that finished jobs with the same status as `job` move to the archive. Their other terms are unaffected.
    pub fn index_as_archived(&mut self, job: &Job, jobs: JobSpan) {
        self.remove_terms(jobs, [SearchTerm::Finished(job.status())]);
        self.insert_terms(jobs, [SearchTerm::Archived(job.status())]);
    }

    fn insert_terms(&mut self, jobs: JobSpan, terms: impl IntoIterator<Item = SearchTerm>) {
        if self.state.rules().search_index {
            for term in terms {
                search::insert(&mut self.state.changes, self.rows, term, jobs);
            }
        }
    }

    fn remove_terms(&mut self, jobs: JobSpan, terms: impl IntoIterator<Item = SearchTerm>) {
        if self.state.rules().search_index {
            for term in terms {
                search::remove(&mut self.state.changes, self.rows, term, jobs);
            }
        }
    }
}
