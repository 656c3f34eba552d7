//! Maintains the search index ([`crate::rows::search`]) as jobs are submitted, finished, archived, revived and deleted.

use raftq_types::{ids::JobId, job::Job};

use crate::{
    rows::search::{self, SearchTerm},
    step::ApplyContext,
};

impl ApplyContext<'_> {
    pub fn index_name(&mut self, id: JobId, name: Option<&str>) {
        self.insert_terms(id, name.map(|name| SearchTerm::Name(name.into())));
    }

    pub fn unindex_name(&mut self, id: JobId, name: Option<&str>) {
        self.remove_terms(id, name.map(|name| SearchTerm::Name(name.into())));
    }

    /// Indexes a finished or archived job by queue and status.
    pub fn index_finished(&mut self, job: &Job) {
        self.insert_terms(job.id, SearchTerm::for_finished_job(job));
    }

    pub fn unindex_finished(&mut self, job: &Job) {
        self.remove_terms(job.id, SearchTerm::for_finished_job(job));
    }

    /// Records that a finished job moves to the archive. The job's other terms are unaffected.
    pub fn index_as_archived(&mut self, job: &Job) {
        self.remove_terms(job.id, [SearchTerm::Finished(job.status())]);
        self.insert_terms(job.id, [SearchTerm::Archived(job.status())]);
    }

    fn insert_terms(&mut self, id: JobId, terms: impl IntoIterator<Item = SearchTerm>) {
        if self.state.rules().search_index {
            for term in terms {
                search::insert(&mut self.state.changes, self.rows, term, id);
            }
        }
    }

    fn remove_terms(&mut self, id: JobId, terms: impl IntoIterator<Item = SearchTerm>) {
        if self.state.rules().search_index {
            for term in terms {
                search::remove(&mut self.state.changes, self.rows, term, id);
            }
        }
    }
}
