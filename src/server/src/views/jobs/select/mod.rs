//! Selects the jobs for a listing or a bulk call, one page at a time.
//!
//! Each call reads at one log index and examines a bounded number of jobs. If few of them match, it returns a short
//! page with a cursor, so no call takes long.

mod by_id;
mod by_index;
mod by_priority;
mod by_terms;
mod index_search;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use raftq_api::{Field, Filter, JobDetails, Times, Words, statuses_meant};
use raftq_core::rows::{Row, RowKey, RowReader};
use raftq_raft::PinnedRows;
use raftq_types::{
    ids::{JobId, Priority},
    job::{Job, Spec, Status},
    refusal::Refusal,
};

use super::read;
use crate::views::{read_scope::ReadScope, redaction::Redaction};

/// How many jobs one call examines in each source.
const EXAMINED_MAX: usize = 4_096;
/// After examining jobs for this long, a call returns the matches found so far.
const EXAMINE_TIME_MAX: Duration = Duration::from_millis(250);

/// The conditions as text. A listing's query string and `select` of a bulk call have the same names.
#[derive(Clone, Debug, Default, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SelectorParams {
    pub ids: Option<String>,
    pub status: Option<String>,
    pub queue: Option<String>,
    pub group: Option<String>,
    pub name: Option<String>,
    pub worker: Option<String>,
    pub unique: Option<String>,
    pub words: Option<String>,
    pub filter: Option<String>,
    pub archived: Option<bool>,
    pub unclaimed: Option<bool>,
}

/// The parsed conditions.
#[derive(Clone, Debug, Default)]
pub struct JobSelector {
    /// Empty means any status.
    pub statuses: BTreeSet<Status>,
    pub queue: Option<String>,
    pub group: Option<String>,
    pub name: Option<String>,
    pub worker: Option<String>,
    pub unique: Option<String>,
    pub words: Option<Words>,
    pub filter: Option<Filter>,
    pub archived: bool,
    /// The jobs that the request's token can access.
    pub scope: Option<ReadScope>,
    /// Redacts jobs before filtering, so that a filter cannot reveal hidden data.
    pub redaction: Redaction,
}

/// A page of the selected jobs, at one log index.
pub struct JobPage<C> {
    pub index: u64,
    pub rows: Arc<PinnedRows>,
    pub jobs: Vec<JobDetails>,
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

impl SelectorParams {
    pub fn parse(self, times: Times<'_>) -> Result<JobSelector, Refusal> {
        let mut statuses = self.status.as_deref().map(parse_statuses).transpose()?.unwrap_or_default();
        if self.unclaimed == Some(true) {
            statuses = if statuses.is_empty() || statuses.contains(&Status::Queued) {
                BTreeSet::from([Status::Queued])
            } else {
                return Err(Refusal::invalid(
                    "unclaimed",
                    "cannot be combined with a status other than queued; omit `status`",
                ));
            };
        }
        Ok(JobSelector {
            statuses,
            queue: self.queue,
            group: self.group,
            name: self.name,
            worker: self.worker,
            unique: self.unique,
            words: self.words.as_deref().map(parse_words).transpose()?,
            filter: self.filter.as_deref().map(|text| parse_filter(text, times)).transpose()?,
            archived: self.archived.unwrap_or(false),
            scope: None,
            redaction: Redaction::default(),
        })
    }
}

fn parse_filter(text: &str, times: Times<'_>) -> Result<Filter, Refusal> {
    Filter::parse_at(text, times).map_err(|message| Refusal::invalid("filter", message))
}

/// Returns whether a failed job matches the words when its error is included, since lists show the error next to the
/// command. Attempts are read only for failed jobs.
fn matches_with_error(words: &Words, spec: &Spec, rows: &dyn RowReader, parts: &mut JobDetails) -> bool {
    // A job on hold shows the error of its last attempt too.
    if !parts.job.has_failed() && !parts.job.is_on_hold() {
        return false;
    }
    read::load_fields(rows, parts, &[Field::ErrorLine]);
    parts.error_summary().is_some_and(|error| words.fit_with(spec, &error))
}

fn parse_words(text: &str) -> Result<Words, Refusal> {
    Words::parse(text).map_err(|message| Refusal::invalid("words", message))
}

/// Parses a list of statuses. An empty list is rejected, so that a client that sends one by mistake does not list or
/// cancel all jobs.
fn parse_statuses(names: &str) -> Result<BTreeSet<Status>, Refusal> {
    let parse = |name: &str| {
        let known: Vec<_> = Status::ALL.iter().map(|status| status.name()).collect();
        let message = format!("unknown status '{name}': expected one of {}, failed", known.join(", "));
        Some(statuses_meant(name)).filter(|meant| !meant.is_empty()).ok_or_else(|| Refusal::invalid("status", message))
    };
    let names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
    let statuses: BTreeSet<_> = names.map(parse).collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect();
    if statuses.is_empty() {
        return Err(Refusal::invalid("status", "expected at least one status; omit it to match every status"));
    }
    Ok(statuses)
}

/// Parses `17,18`.
pub fn parse_ids(text: &str) -> Result<Vec<JobId>, Refusal> {
    let parse =
        |id: &str| id.parse().map(JobId).map_err(|_| Refusal::invalid("ids", "expected job IDs separated by commas"));
    text.split(',').map(str::trim).filter(|id| !id.is_empty()).map(parse).collect()
}

impl JobSelector {
    /// Returns whether the selection matches every job that the token can access.
    pub fn matches_all(&self) -> bool {
        !self.has_conditions() && self.queue.is_none() && self.statuses.is_empty()
    }

    /// Removes the jobs that the token cannot access, so that they appear missing when requested by ID.
    pub fn retain_visible(&self, rows: &dyn RowReader, jobs: &mut [Option<JobDetails>]) {
        let Some(scope) = &self.scope else { return };
        for job in jobs {
            *job = job.take().and_then(|mut parts| scope.is_visible(rows, &mut parts).then_some(parts));
        }
    }

    /// Returns whether the selection specifies a queue that the token cannot access. That queue must look empty,
    /// regardless of how many jobs there are to examine.
    fn is_out_of_scope(&self) -> bool {
        let queue = self.queue.as_deref();
        queue.is_some_and(|queue| self.scope.as_ref().is_some_and(|scope| !scope.includes_queue(queue)))
    }

    /// Returns whether each job must be examined because the queue and status indexes do not cover all conditions.
    fn requires_scan(&self) -> bool {
        self.has_conditions() || self.scope.is_some()
    }

    fn has_conditions(&self) -> bool {
        self.name.is_some() || self.has_conditions_besides_name()
    }

    fn has_conditions_besides_name(&self) -> bool {
        self.group.is_some()
            || self.unique.is_some()
            || self.worker.is_some()
            || self.words.is_some()
            || self.filter.is_some()
    }

    fn includes_status(&self, status: Status) -> bool {
        self.statuses.is_empty() || self.statuses.contains(&status)
    }

    /// Returns these fields plus the fields that the filter needs.
    fn with_filter_fields(&self, fields: &[Field]) -> Vec<Field> {
        let filter = self.filter.as_ref().map_or(&[][..], Filter::fields);
        fields.iter().chain(filter).copied().collect()
    }

    pub fn matches(&self, rows: &dyn RowReader, parts: &mut JobDetails) -> bool {
        self.matches_job(&parts.job)
            && self.scope.as_ref().is_none_or(|scope| scope.is_visible(rows, parts))
            && self.matches_spec(rows, parts)
            && self.matches_filter(rows, parts)
    }

    fn matches_job(&self, job: &Job) -> bool {
        let queue = self.queue.as_deref().is_none_or(|queue| &*job.shape.queue == queue);
        let status = self.includes_status(job.status());
        let unique = self.unique.as_deref().is_none_or(|unique| job.extras().unique.as_deref() == Some(unique));
        let worker = self
            .worker
            .as_deref()
            .is_none_or(|worker| job.lease().is_some_and(|lease| &*lease.holder.worker == worker));
        queue && status && unique && worker
    }

    fn matches_spec(&self, rows: &dyn RowReader, parts: &mut JobDetails) -> bool {
        if self.name.is_none() && self.group.is_none() && self.words.is_none() {
            return true;
        }
        read::load_fields(rows, parts, &[Field::Name]);
        let Some(spec) = parts.spec.clone() else { return false };
        let name = self.name.as_deref().is_none_or(|name| spec.name.as_deref() == Some(name));
        let group = self.group.as_deref().is_none_or(|group| spec.groups.contains(group));
        name && group
            && self.words.as_ref().is_none_or(|words| words.fit(&spec) || matches_with_error(words, &spec, rows, parts))
    }

    fn matches_filter(&self, rows: &dyn RowReader, parts: &mut JobDetails) -> bool {
        let Some(filter) = &self.filter else { return true };
        self.redaction.load_and_redact(rows, parts, filter.fields());
        let job = parts.to_doc(filter.fields());
        serde_json::to_value(job).is_ok_and(|job| filter.fits(&job))
    }
}
