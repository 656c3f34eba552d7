//! Lists jobs in pages ordered by ID or by priority, or lists a few examples from each group of similar jobs.

use std::{collections::BTreeMap, fmt, str::FromStr, sync::Arc, time::Duration};

use raftq_api::{Field, JobParts, endpoints::JobListResponse};
use raftq_core::{query::read_budget, rows::RowReader};
use raftq_raft::StateView;
use raftq_types::{ids::JobId, job::Status};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use tokio::time::Instant;

use super::{
    read::{self, AtIndex, WithRows},
    select::{IdCursor, JobPage, JobSelector, PriorityCursor},
};
use crate::removed_jobs::RemovedJobs;

/// The most jobs in a page.
pub const LIMIT_MAX: usize = 1_000;
/// A page is cut off after the job that takes it over this size.
const BYTES_MAX: usize = 4 << 20;
/// How many chunks of the selection one call may count when it groups similar jobs.
const CHUNKS_MAX: usize = 16;
/// How long a call keeps scanning chunks without a match before it responds.
const SEARCH_TIME_MAX: Duration = Duration::from_millis(250);

/// What to list, and what to show of it.
#[derive(Clone)]
pub struct ListRequest {
    pub listing: ListMode,
    pub selection: JobSelector,
    pub fields: Arc<[Field]>,
    /// The maximum number of jobs in the response.
    pub limit: usize,
    /// Set for a request that waits, which also receives the jobs that were just removed on success.
    pub removed_jobs: Option<Arc<RemovedJobs>>,
}

#[derive(Clone)]
pub enum ListMode {
    ExplicitIds {
        ids: Vec<JobId>,
        start: IdsCursor,
    },
    ById(IdCursor),
    ByPriority {
        after: Option<PriorityCursor>,
    },
    /// Up to `each` examples of each kind.
    Similar {
        each: usize,
        start: IdCursor,
    },
}

/// The number of requested IDs that earlier pages have covered. Its text is not a number, so that a job's ID is not
/// mistaken for it.
#[derive(Clone, Copy, Default)]
pub struct IdsCursor(usize);

/// Each job is encoded as soon as it is loaded, because its rows can be far larger than its requested fields.
type JobList = JobListResponse<Box<RawValue>>;

#[derive(Serialize)]
struct MissingJob {
    id: JobId,
    missing: bool,
}

impl FromStr for IdsCursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        text.strip_prefix("ids:").and_then(|count| count.parse().ok()).map(Self).ok_or(())
    }
}

impl fmt::Display for IdsCursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ids:{}", self.0)
    }
}

impl ListRequest {
    /// Builds the list. This reads rows, so call it on a blocking thread.
    pub fn execute(&self, view: &StateView) -> AtIndex<JobList> {
        match &self.listing {
            ListMode::ExplicitIds { ids, start } => self.list_explicit_ids(view, ids, *start),
            ListMode::ById(start) => {
                let chunk = |start| self.selection.page(view, start, self.limit, &self.fields);
                let page = first_nonempty_page(chunk(*start), |next| chunk(start.advanced_past(next)));
                self.page(page, |parts| parts.job.id, JobId::to_string)
            }
            ListMode::ByPriority { after } => {
                let chunk = |after| self.selection.priority_page(view, after, self.limit, &self.fields);
                let page = first_nonempty_page(chunk(*after), |next| chunk(Some(next)));
                let cursor = |parts: &JobParts| (parts.job.priority(), parts.job.id);
                self.page(page, cursor, |(priority, id)| format!("{priority}:{id}"))
            }
            ListMode::Similar { each, start } => self.group_similar(view, *each, *start),
        }
    }

    /// Only the size of the response ends this page, because clients expect all jobs if they request small fields.
    fn list_explicit_ids(&self, view: &StateView, ids: &[JobId], start: IdsCursor) -> AtIndex<JobList> {
        let ids = ids.get(start.0..).unwrap_or_default();
        let WithRows { index, rows, value } =
            read::read_jobs(view, ids, &self.selection.with_filter_fields(&self.fields));

        let mut list = JobList { jobs: Vec::new(), next: None, stuck: Vec::new() };
        let mut bytes = 0;
        for (at, (&id, parts)) in ids.iter().zip(value).enumerate() {
            if bytes > BYTES_MAX {
                list.next = Some(IdsCursor(start.0 + at).to_string());
                break;
            }

            let parts = parts.or_else(|| self.removed_jobs.as_ref()?.find(id, index));
            let job = match self.selection.if_visible(&*rows, parts) {
                Some(mut parts) => self.selection.matches(&*rows, &mut parts).then(|| self.describe(&*rows, parts)),
                None => Some(encode(&MissingJob { id, missing: true })),
            };
            bytes += job.as_ref().map_or(0, |job| job.get().len());
            list.jobs.extend(job);
        }
        AtIndex { index, value: list }
    }

    fn describe(&self, rows: &dyn RowReader, mut parts: JobParts) -> Box<RawValue> {
        self.selection.redaction.load_and_redact(rows, &mut parts, &self.fields);
        encode(&parts.select(&self.fields))
    }

    /// Returns as many jobs from the page as fit in a response and in the budget for loading them.
    fn page<C>(
        &self,
        page: JobPage<C>,
        cursor: impl Fn(&JobParts) -> C,
        text: impl Fn(&C) -> String,
    ) -> AtIndex<JobList> {
        let JobPage { index, rows, jobs: selected, mut next } = page;
        let budget = rows.load_budget();
        let mut jobs = Vec::new();
        let mut bytes = 0;
        let mut last = None;

        for parts in selected {
            if bytes > BYTES_MAX || budget.is_spent() {
                next = last;
                break;
            }
            last = Some(cursor(&parts));
            let job = self.describe(&*rows, parts);
            bytes += job.get().len();
            jobs.push(job);
        }
        AtIndex { index, value: JobList { jobs, next: next.as_ref().map(text), stuck: Vec::new() } }
    }

    /// Returns a few jobs for each combination of status, exit code and reason, with the number of matches that this
    /// call examined.
    fn group_similar(&self, view: &StateView, each: usize, mut start: IdCursor) -> AtIndex<JobList> {
        let mut groups: BTreeMap<SimilarityKey, (u64, Vec<JobParts>)> = BTreeMap::new();
        let mut index = 0;
        let mut next = None;
        let mut bytes = 0;
        // The examples stay in memory until their counts are known.
        let mut kept_bytes = 0;

        'chunks: for _ in 0..CHUNKS_MAX {
            let page = self.selection.page(view, start, LIMIT_MAX, &self.fields);
            index = page.index;
            for mut parts in page.jobs {
                if bytes > BYTES_MAX || kept_bytes > read_budget::PAGE_BYTES {
                    break 'chunks;
                }
                next = Some(parts.job.id);

                let (count, examples) = groups.entry(similarity_key(&*page.rows, &mut parts)).or_default();
                *count += 1;
                if examples.len() < each {
                    self.selection.redaction.load_and_redact(&*page.rows, &mut parts, &self.fields);
                    bytes += encode(&parts.select(&self.fields)).get().len();
                    kept_bytes += u64::from(parts.job.spec_bytes) + u64::from(parts.job.extras().output_bytes);
                    examples.push(parts);
                }
            }

            next = page.next;
            match next {
                Some(last) => start = start.advanced_past(last),
                None => break,
            }
        }

        let with_count =
            groups.into_values().flat_map(|(count, jobs)| jobs.into_iter().map(move |parts| (count, parts)));
        let jobs = with_count.map(|(count, parts)| encode(&parts.select(&self.fields).similar(count))).collect();
        AtIndex { index, value: JobList { jobs, next: next.map(|id| id.to_string()), stuck: Vec::new() } }
    }
}

fn encode(job: &impl Serialize) -> Box<RawValue> {
    to_raw_value(job).expect("a job is JSON")
}

/// Skips empty chunks. Non-empty chunks are not merged, because all rows of a page must come from one log index.
fn first_nonempty_page<C: Copy>(mut page: JobPage<C>, chunk: impl Fn(C) -> JobPage<C>) -> JobPage<C> {
    let until = Instant::now() + SEARCH_TIME_MAX;
    while page.jobs.is_empty()
        && let Some(next) = page.next
        && Instant::now() < until
    {
        page = chunk(next);
    }
    page
}

/// Jobs with the same status, exit code and reason are of one kind.
type SimilarityKey = (Status, Option<i32>, Option<Box<str>>);

fn similarity_key(rows: &dyn RowReader, parts: &mut JobParts) -> SimilarityKey {
    read::load_fields(rows, parts, &[Field::ExitCode]);
    let attempt = parts.last_attempt();
    let (exit_code, reason) = attempt.map_or((None, None), |attempt| (attempt.exit_code, attempt.fail_reason.clone()));
    (parts.job.status(), exit_code, reason)
}
