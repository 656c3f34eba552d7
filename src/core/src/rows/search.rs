//! The search index, which lets job lists find a name, a queue or a final status without scanning all jobs.
//!
//! Each row is a bitmap of the jobs in one span of 64 IDs that match one term. Jobs that finish together usually share
//! their queue, status and span, so a batch writes two rows for up to 64 jobs. Empty rows are deleted.

use std::sync::Arc;

use raftq_types::job::{Job, Spec, Status};

use crate::rows::{JobSpan, RowChanges, RowReader, keys};

/// A property by which jobs are indexed. Live jobs are indexed by queue and status in memory instead.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SearchTerm {
    /// Live, finished and archived jobs with this name. Names are indexed at submission, because a finish would have to
    /// read the spec.
    Name(Arc<str>),
    /// Finished and archived jobs in this queue.
    Queue(Arc<str>),
    /// Finished jobs with this status that are not archived.
    Finished(Status),
    /// Archived jobs with this status.
    Archived(Status),
    /// The members of groups with an [index](Self::index) or a [key](Self::key). Requires feature level 16.
    Label(Arc<str>),
}

/// The lowest term.
impl Default for SearchTerm {
    fn default() -> Self {
        Self::Name(Arc::default())
    }
}

impl SearchTerm {
    /// Neighboring indexes share a term, so that an array writes few rows.
    pub const INDEXES_PER_TERM: i64 = 16;

    /// Returns the term of the group members that have this index, or a neighboring one.
    pub fn index(index: i64) -> Self {
        Self::Label(format!("i{}", index.div_euclid(Self::INDEXES_PER_TERM)).into())
    }

    /// Returns the term of the group members that have this key.
    pub fn key(key: &str) -> Self {
        Self::Label(format!("k{key}").into())
    }

    /// Returns the term of the jobs that got labels at their submission. Jobs before the first of them can lack theirs.
    pub fn labeled() -> Self {
        Self::Label(Arc::default())
    }

    /// Returns the terms by which a job can be found among the members of its groups.
    pub fn labels(spec: &Spec) -> Vec<Self> {
        if spec.groups.is_empty() {
            return Vec::new();
        }
        spec.index.map(Self::index).into_iter().chain(spec.key.as_ref().map(|key| Self::key(&key.name))).collect()
    }

    /// Returns the terms that a job matches only while it is finished or archived.
    pub fn for_finished_job(job: &Job) -> [Self; 2] {
        let status = if job.archived { Self::Archived(job.status()) } else { Self::Finished(job.status()) };
        [Self::Queue(job.shape.queue.clone()), status]
    }
}

/// Adds jobs to a term. Returns how many of them were not included yet.
pub(crate) fn insert(changes: &mut RowChanges, rows: &dyn RowReader, term: SearchTerm, jobs: JobSpan) -> u64 {
    update(changes, rows, keys::Search(term, jobs.span), |bits| bits | jobs.bits)
}

/// Removes those of the jobs that the term includes, and returns their number.
pub(crate) fn remove(changes: &mut RowChanges, rows: &dyn RowReader, term: SearchTerm, jobs: JobSpan) -> u64 {
    update(changes, rows, keys::Search(term, jobs.span), |bits| bits & !jobs.bits)
}

fn update(changes: &mut RowChanges, rows: &dyn RowReader, key: keys::Search, change: impl FnOnce(u64) -> u64) -> u64 {
    changes.update_bits(rows, key, change).count_ones().into()
}
