//! Lists jobs in pages ordered by ID or by priority, or lists a few examples from each group of similar jobs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use raftq_api::{Field, JobParts, endpoints::JobListResponse};
use raftq_core::rows::RowReader;
use raftq_raft::StateView;
use raftq_types::{ids::JobId, job::Status};
use serde::{Serialize, Serializer, ser::SerializeMap};
use tokio::time::Instant;

use super::{
    read::{self, AtIndex, WithRows},
    select::{IdCursor, JobPage, JobSelector, PriorityCursor},
};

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
}

#[derive(Clone)]
pub enum ListMode {
    ExplicitIds(Vec<JobId>),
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

type JobList = JobListResponse<ListItem>;

pub enum ListItem {
    Job(Box<ProjectedJob>),
    Missing(JobId),
}

/// A job with the requested fields.
pub struct ProjectedJob {
    parts: JobParts,
    fields: Arc<[Field]>,
    /// The number of similar jobs.
    similar: Option<u64>,
}

impl ListRequest {
    /// Builds the list. This reads rows, so call it on a blocking thread.
    pub fn execute(&self, view: &StateView) -> AtIndex<JobList> {
        match &self.listing {
            ListMode::ExplicitIds(ids) => self.list_explicit_ids(view, ids),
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

    fn list_explicit_ids(&self, view: &StateView, ids: &[JobId]) -> AtIndex<JobList> {
        let WithRows { index, rows, mut value } =
            read::read_jobs(view, ids, &self.selection.with_filter_fields(&self.fields));
        self.selection.retain_visible(&*rows, &mut value);
        let describe = |(id, parts): (&JobId, Option<JobParts>)| {
            let Some(mut parts) = parts else { return Some(ListItem::Missing(*id)) };
            self.selection.matches(&*rows, &mut parts).then(|| {
                self.selection.redaction.load_and_redact(&*rows, &mut parts, &self.fields);
                self.project(parts)
            })
        };
        let jobs = ids.iter().zip(value).filter_map(describe).collect();
        AtIndex { index, value: JobList { jobs, next: None } }
    }

    fn project(&self, parts: JobParts) -> ListItem {
        ListItem::Job(Box::new(ProjectedJob { parts, fields: Arc::clone(&self.fields), similar: None }))
    }

    /// Returns as many jobs from the page as fit in a response.
    fn page<C>(
        &self,
        mut page: JobPage<C>,
        cursor: impl Fn(&JobParts) -> C,
        text: impl Fn(&C) -> String,
    ) -> AtIndex<JobList> {
        let mut bytes = 0;
        let mut fitting_count = page.jobs.len();
        for (at, parts) in page.jobs.iter_mut().enumerate() {
            self.selection.redaction.load_and_redact(&*page.rows, parts, &self.fields);
            bytes += serde_json::to_vec(&parts.select(&self.fields)).map_or(0, |json| json.len());
            if bytes > BYTES_MAX && at + 1 < fitting_count {
                fitting_count = at + 1;
                break;
            }
        }

        if fitting_count < page.jobs.len() {
            page.jobs.truncate(fitting_count);
            page.next = page.jobs.last().map(cursor);
        }
        let jobs = page.jobs.into_iter().map(|parts| self.project(parts)).collect();
        AtIndex { index: page.index, value: JobList { jobs, next: page.next.as_ref().map(text) } }
    }

    /// Returns a few jobs for each combination of status, exit code and reason, with the number of matches that this
    /// call examined.
    fn group_similar(&self, view: &StateView, each: usize, mut start: IdCursor) -> AtIndex<JobList> {
        let mut groups: BTreeMap<SimilarityKey, (u64, Vec<JobParts>)> = BTreeMap::new();
        let mut index = 0;
        let mut next = None;
        for _ in 0..CHUNKS_MAX {
            let page = self.selection.page(view, start, LIMIT_MAX, &self.fields);
            index = page.index;
            for mut parts in page.jobs {
                let (count, examples) = groups.entry(similarity_key(&*page.rows, &mut parts)).or_default();
                *count += 1;
                if examples.len() < each {
                    self.selection.redaction.load_and_redact(&*page.rows, &mut parts, &self.fields);
                    examples.push(parts);
                }
            }

            next = page.next;
            match next {
                Some(last) => start = start.advanced_past(last),
                None => break,
            }
        }

        let project =
            |count, parts| Box::new(ProjectedJob { parts, fields: Arc::clone(&self.fields), similar: Some(count) });
        let with_count =
            groups.into_values().flat_map(|(count, jobs)| jobs.into_iter().map(move |parts| (count, parts)));
        let jobs = with_count.map(|(count, parts)| ListItem::Job(project(count, parts))).collect();
        AtIndex { index, value: JobList { jobs, next: next.map(|id| id.to_string()) } }
    }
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

impl Serialize for ListItem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Job(shown) => {
                let ProjectedJob { parts, fields, similar } = &**shown;
                let job = parts.select(fields);
                let job = if let Some(count) = similar { job.similar(*count) } else { job };
                job.serialize(serializer)
            }
            Self::Missing(id) => {
                let mut map = serializer.serialize_map(Some(2))?;
                map.serialize_entry("id", id)?;
                map.serialize_entry("missing", &true)?;
                map.end()
            }
        }
    }
}
