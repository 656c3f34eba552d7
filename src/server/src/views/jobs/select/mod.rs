//! Turns an ID, a key, a group or a selector into jobs, for every route (docs/reference/selecting-jobs.md).
//!
//! A [`JobSelector`] finds the jobs that match some conditions. A [`Selection`] adds the rules of one command: which of
//! those jobs it covers, and which it skips and why. `chains` says which job an ID means.
//!
//! Each call reads at one log index and examines a bounded number of jobs and bytes. If few of the jobs match or they
//! are large, it returns a short page with a cursor, so no call takes much time or memory.

mod by_id;
mod by_index;
mod by_priority;
mod by_terms;
mod chains;
mod index_search;
mod members;
mod params;
mod selection;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use raftq_api::{Field, Filter, JobParts, Words};
use raftq_core::{
    query::batches::ResultMembers,
    rows::{Row, RowKey, RowReader},
};
use raftq_raft::PinnedRows;
use raftq_types::{
    ids::{JobId, Priority},
    job::{Job, JobState, Spec, Status},
};

pub use self::chains::{first_job, latest_job, live_continuation};
pub use self::members::{GroupMeaning, MemberFilter, MemberScope, Requester};
use self::params::IndexSet;
pub use self::params::{SelectorParams, parse_ids};
pub use self::selection::{Purpose, Selection, SelectionForm, Treatment};
use super::read;
use crate::views::{read_scope::ReadScope, redaction::Redaction};

/// How many jobs one call examines in each source.
const EXAMINED_MAX: usize = 4_096;
/// After examining jobs for this long, a call returns the matches found so far.
const EXAMINE_TIME_MAX: Duration = Duration::from_millis(250);

/// The parsed conditions.
#[derive(Clone, Debug, Default)]
pub struct JobSelector {
    /// Empty means any state.
    pub states: Vec<JobState>,
    /// Empty means any status.
    pub statuses: BTreeSet<Status>,
    pub queue: Option<String>,
    pub group: Option<String>,
    /// Set by [`Self::resolve_group`].
    pub meaning: Option<GroupMeaning>,
    /// The members that the request has asked for. [`Self::resolve_group`] derives `members` from it.
    pub member_scope: Option<MemberScope>,
    /// Decides which jobs belong to `group`, instead of the jobs' own groups.
    pub members: Option<MemberFilter>,
    /// Omits the jobs that were rerun, replaced or pruned, or that have continued.
    pub only_current: bool,
    pub name: Option<String>,
    pub tenant: Option<String>,
    pub indexes: Option<IndexSet>,
    pub worker: Option<String>,
    /// Whether `worker` also matches the jobs that it held last. This is not the default, because a cancel or a delete
    /// for one worker must not reach the jobs that have left it.
    pub includes_past_leases: bool,
    pub unique: Option<String>,
    pub key: Option<String>,
    pub words: Option<Words>,
    pub filter: Option<Filter>,
    /// Includes all archived jobs.
    pub archived: bool,
    /// Includes the archived members of this batch of `group`.
    pub archived_batch: Option<ResultMembers>,
    /// Omits the jobs that are not archived. Requires `archived`.
    pub only_archived: bool,
    /// The jobs that the request's token can access.
    pub scope: Option<ReadScope>,
    /// Redacts jobs before filtering, so that a filter cannot reveal hidden data.
    pub redaction: Redaction,
}

/// A page of the selected jobs, at one log index.
pub struct JobPage<C> {
    pub index: u64,
    pub rows: Arc<PinnedRows>,
    pub jobs: Vec<JobParts>,
    /// The next page begins after this one. `None` if this was the last.
    pub next: Option<C>,
}

/// The start and direction of a page in ID order.
#[derive(Clone, Copy, Debug)]
pub enum IdCursor {
    /// Ascending IDs above this ID.
    After(JobId),
    /// Descending IDs below this ID, so the newest jobs come first.
    Before(JobId),
}

impl IdCursor {
    /// Continues in the same direction after `id`.
    pub fn advanced_past(self, id: JobId) -> Self {
        match self {
            IdCursor::After(_) => IdCursor::After(id),
            IdCursor::Before(_) => IdCursor::Before(id),
        }
    }

    fn scan(self, rows: &PinnedRows, from: &RowKey, to: &RowKey, each: &mut dyn FnMut(RowKey, Row) -> bool) {
        match self {
            IdCursor::After(_) => rows.scan_to(from, to, each),
            IdCursor::Before(_) => rows.scan_reverse(from, to, each),
        }
    }

    /// Smaller for jobs that come earlier.
    fn rank(self, id: JobId) -> u64 {
        match self {
            IdCursor::After(_) => id.0,
            IdCursor::Before(_) => u64::MAX - id.0,
        }
    }

    /// The inverse of [`Self::rank`].
    fn id_at(self, rank: u64) -> JobId {
        JobId(self.rank(JobId(rank)))
    }

    /// Returns the half-open range of IDs through `last`, or of all remaining IDs.
    fn range(self, last: Option<JobId>) -> (JobId, JobId) {
        match self {
            IdCursor::After(id) => {
                (JobId(id.0.saturating_add(1)), last.map_or(JobId(u64::MAX), |last| JobId(last.0.saturating_add(1))))
            }
            IdCursor::Before(id) => (last.unwrap_or(JobId(0)), id),
        }
    }
}

/// A position in a listing in the order of claims.
pub type PriorityCursor = (Priority, JobId);

/// Returns whether a failed job matches the words when its error is included, since lists show the error next to the
/// command. Attempts are read only for failed jobs.
fn matches_with_error(words: &Words, spec: &Spec, rows: &dyn RowReader, parts: &mut JobParts) -> bool {
    // A job on hold shows the error of its last attempt too.
    if !matches!(parts.job.state(), JobState::Failed | JobState::Retrying | JobState::OnHold) {
        return false;
    }
    read::load_fields(rows, parts, &[Field::ErrorLine]);
    parts.error_summary().is_some_and(|error| words.fit_with(spec, &error))
}

impl JobSelector {
    /// Returns whether the selection matches every job that the token can access.
    pub fn matches_all(&self) -> bool {
        let by_job = self.queue.is_some() || self.tenant.is_some() || self.has_states_or_statuses();
        !self.has_conditions() && !by_job
    }

    pub fn has_states_or_statuses(&self) -> bool {
        !self.states.is_empty() || !self.statuses.is_empty()
    }

    /// Returns the job unless the token cannot access it, so that it appears missing when requested by ID.
    pub fn if_visible(&self, rows: &dyn RowReader, job: Option<JobParts>) -> Option<JobParts> {
        let mut parts = job?;
        self.scope.as_ref().is_none_or(|scope| scope.is_visible(rows, &mut parts)).then_some(parts)
    }

    /// Returns whether the selection specifies a queue that the token cannot access. That queue must look empty,
    /// regardless of how many jobs there are to examine.
    fn is_out_of_scope(&self) -> bool {
        let queue = self.queue.as_deref();
        queue.is_some_and(|queue| self.scope.as_ref().is_some_and(|scope| !scope.includes_queue(queue)))
    }

    /// Returns whether a job that passes [`Self::matches_job`] can still fail another condition.
    fn requires_scan(&self) -> bool {
        self.has_conditions() || self.scope.is_some()
    }

    fn has_conditions(&self) -> bool {
        self.name.is_some() || self.has_conditions_besides_name()
    }

    fn has_conditions_besides_name(&self) -> bool {
        self.group.is_some()
            || self.only_current
            || self.indexes.is_some()
            || self.unique.is_some()
            || self.key.is_some()
            || self.worker.is_some()
            || self.words.is_some()
            || self.filter.is_some()
    }

    /// Returns whether a job with this status can match. The indexes are by status, and a state implies its statuses.
    pub fn includes_status(&self, status: Status) -> bool {
        (self.statuses.is_empty() || self.statuses.contains(&status))
            && (self.states.is_empty() || self.states.iter().any(|state| state.statuses().contains(&status)))
    }

    /// Returns the worker if only the jobs that it holds can match, which have an index.
    fn lease_holder(&self) -> Option<&str> {
        let is_leased = |status: Status| matches!(status, Status::Reserved | Status::Running | Status::Canceling);
        let includes_unleased =
            Status::ALL.into_iter().any(|status| !is_leased(status) && self.includes_status(status));
        self.worker.as_deref().filter(|_| !(self.includes_past_leases && includes_unleased))
    }

    /// Returns how many IDs to take from the indexes of live jobs for a page of `limit` jobs.
    fn live_ids_max(&self, limit: usize) -> usize {
        let is_exact = !self.requires_scan() && self.states.is_empty() && self.tenant.is_none();
        if is_exact { limit + 1 } else { EXAMINED_MAX }
    }

    /// Returns these fields plus the fields that the filter needs.
    pub fn with_filter_fields(&self, fields: &[Field]) -> Vec<Field> {
        let filter = self.filter.as_ref().map_or(&[][..], Filter::fields);
        fields.iter().chain(filter).copied().collect()
    }

    pub fn matches(&self, rows: &dyn RowReader, parts: &mut JobParts) -> bool {
        self.matches_job(&parts.job)
            && self.scope.as_ref().is_none_or(|scope| scope.is_visible(rows, parts))
            && !(self.only_current && read::is_superseded(rows, &parts.job))
            && self.matches_spec(rows, parts)
            && self.matches_filter(rows, parts)
    }

    /// Checks the conditions that need no rows.
    pub fn matches_job(&self, job: &Job) -> bool {
        let queue = self.queue.as_deref().is_none_or(|queue| &*job.shape.queue == queue);
        let status = self.statuses.is_empty() || self.statuses.contains(&job.status());
        let state = self.states.is_empty() || self.states.contains(&job.state());
        let tenant = self.tenant.as_deref().is_none_or(|tenant| job.shape.tenant.as_deref() == Some(tenant));
        let unique = self.unique.as_deref().is_none_or(|unique| job.extras().unique.as_deref() == Some(unique));
        let latest_worker = || job.latest_worker().filter(|_| self.includes_past_leases || job.lease().is_some());
        let worker = self.worker.as_deref().is_none_or(|worker| latest_worker() == Some(worker));
        let is_wanted = (job.is_current() || !self.only_current) && (job.archived || !self.only_archived);
        is_wanted && queue && status && state && tenant && unique && worker
    }

    fn matches_spec(&self, rows: &dyn RowReader, parts: &mut JobParts) -> bool {
        let has_label = self.name.is_some() || self.key.is_some() || self.group.is_some();
        if !has_label && self.indexes.is_none() && self.words.is_none() {
            return true;
        }
        read::load_fields(rows, parts, &[Field::Name]);
        let Some(spec) = parts.spec.clone() else { return false };
        let name = self.name.as_deref().is_none_or(|name| spec.name.as_deref() == Some(name));
        let group = self.group.as_deref().is_none_or(|group| match (&self.members, spec.groups.contains(group)) {
            (None, is_named) => is_named,
            (Some(members), true) => members.includes_own(rows, &parts.job),
            (Some(members), false) => members.includes_guest(rows, &parts.job),
        });
        let has_submitter =
            |(group, meaning): (&str, &GroupMeaning)| meaning.submitters.have_job(rows, group, parts.job.id);
        let group = group && self.group.as_deref().zip(self.meaning.as_ref()).is_none_or(has_submitter);
        let index = self.indexes.as_ref().is_none_or(|indexes| spec.index.is_some_and(|index| indexes.contains(index)));
        let key = self.key.as_deref().is_none_or(|key| spec.key.as_ref().is_some_and(|own| *own.name == *key));
        name && key
            && group
            && index
            && self.words.as_ref().is_none_or(|words| words.fit(&spec) || matches_with_error(words, &spec, rows, parts))
    }

    fn matches_filter(&self, rows: &dyn RowReader, parts: &mut JobParts) -> bool {
        let Some(filter) = &self.filter else { return true };
        self.redaction.load_and_redact(rows, parts, filter.fields());
        let job = parts.select(filter.fields());
        serde_json::to_value(job).is_ok_and(|job| filter.fits(&job))
    }
}
