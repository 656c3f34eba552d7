//! Lists jobs in pages ordered by ID or by priority, or lists a few examples from each group of similar jobs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use raftq_api::{Field, JobDoc, JobParts};
use raftq_core::rows::Rows;
use raftq_raft::View;
use raftq_types::{ids::JobId, job::Status};
use serde::{Serialize, Serializer, ser::SerializeMap};
use tokio::time::Instant;

use super::{
    read::{self, AtIndex, WithRows},
    select::{Page, Selection, Start, Urgency},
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
    pub listing: Listing,
    pub selection: Selection,
    pub fields: Arc<[Field]>,
    /// The maximum number of jobs in the response.
    pub limit: usize,
}

#[derive(Clone)]
pub enum Listing {
    Named(Vec<JobId>),
    ById(Start),
    ByUrgency {
        after: Option<Urgency>,
    },
    /// Up to `each` examples of each kind.
    Similar {
        each: usize,
        start: Start,
    },
}

#[derive(Serialize)]
pub struct JobList {
    pub jobs: Vec<Listed>,
    /// The client sends this as `after` to get the next page.
    pub next: Option<String>,
}

pub enum Listed {
    Job(Box<Shown>),
    Missing(JobId),
}

/// A job with the requested fields.
pub struct Shown {
    parts: JobParts,
    fields: Arc<[Field]>,
    /// The number of similar jobs.
    similar: Option<u64>,
}

impl ListRequest {
    /// Builds the list. This reads rows, so call it on a blocking thread.
    pub fn look(&self, view: &View) -> AtIndex<JobList> {
        match &self.listing {
            Listing::Named(ids) => self.named(view, ids),
            Listing::ById(start) => {
                let chunk = |start| self.selection.page(view, start, self.limit, &self.fields);
                let page = first_found(chunk(*start), |next| chunk(start.behind(next)));
                self.page(page, |parts| parts.job.id, JobId::to_string)
            }
            Listing::ByUrgency { after } => {
                let chunk = |after| self.selection.urgent_page(view, after, self.limit, &self.fields);
                let page = first_found(chunk(*after), |next| chunk(Some(next)));
                let cursor = |parts: &JobParts| (parts.job.priority(), parts.job.id);
                self.page(page, cursor, |(priority, id)| format!("{priority}:{id}"))
            }
            Listing::Similar { each, start } => self.similar(view, *each, *start),
        }
    }

    fn named(&self, view: &View, ids: &[JobId]) -> AtIndex<JobList> {
        let WithRows { index, rows, mut value } = read::jobs(view, ids, &self.fields);
        self.selection.hide(&*rows, &mut value);
        let fits: Vec<bool> = value
            .iter_mut()
            .map(|parts| parts.as_mut().is_none_or(|parts| self.selection.fits(&*rows, parts)))
            .collect();
        for parts in value.iter_mut().flatten() {
            self.selection.veil.complete(&*rows, parts, &self.fields);
        }
        let listed = ids.iter().zip(value).map(|(id, parts)| match parts {
            Some(parts) => self.shown(parts),
            None => Listed::Missing(*id),
        });
        let jobs = listed.zip(fits).filter_map(|(listed, fits)| fits.then_some(listed)).collect();
        AtIndex { index, value: JobList { jobs, next: None } }
    }

    fn shown(&self, parts: JobParts) -> Listed {
        Listed::Job(Box::new(Shown { parts, fields: Arc::clone(&self.fields), similar: None }))
    }

    /// Returns as many jobs from the page as fit in a response.
    fn page<C>(
        &self,
        mut page: Page<C>,
        cursor: impl Fn(&JobParts) -> C,
        text: impl Fn(&C) -> String,
    ) -> AtIndex<JobList> {
        let mut bytes = 0;
        let mut fit = page.jobs.len();
        for (at, parts) in page.jobs.iter_mut().enumerate() {
            self.selection.veil.complete(&*page.rows, parts, &self.fields);
            bytes += serde_json::to_vec(&JobDoc::new(parts, &self.fields)).map_or(0, |json| json.len());
            if bytes > BYTES_MAX && at + 1 < fit {
                fit = at + 1;
                break;
            }
        }
        if fit < page.jobs.len() {
            page.jobs.truncate(fit);
            page.next = page.jobs.last().map(cursor);
        }
        let jobs = page.jobs.into_iter().map(|parts| self.shown(parts)).collect();
        AtIndex { index: page.index, value: JobList { jobs, next: page.next.as_ref().map(text) } }
    }

    /// Returns a few jobs for each combination of status, exit code and reason, with the number of matches that this
    /// call examined.
    fn similar(&self, view: &View, each: usize, mut start: Start) -> AtIndex<JobList> {
        let mut kinds: BTreeMap<Kind, (u64, Vec<JobParts>)> = BTreeMap::new();
        let (mut index, mut next) = (0, None);
        for _ in 0..CHUNKS_MAX {
            let page = self.selection.page(view, start, LIMIT_MAX, &self.fields);
            index = page.index;
            for mut parts in page.jobs {
                let (count, examples) = kinds.entry(kind(&*page.rows, &mut parts)).or_default();
                *count += 1;
                if examples.len() < each {
                    self.selection.veil.complete(&*page.rows, &mut parts, &self.fields);
                    examples.push(parts);
                }
            }
            next = page.next;
            match next {
                Some(last) => start = start.behind(last),
                None => break,
            }
        }
        let shown = |count, parts| Box::new(Shown { parts, fields: Arc::clone(&self.fields), similar: Some(count) });
        let with_count =
            kinds.into_values().flat_map(|(count, jobs)| jobs.into_iter().map(move |parts| (count, parts)));
        let jobs = with_count.map(|(count, parts)| Listed::Job(shown(count, parts))).collect();
        AtIndex { index, value: JobList { jobs, next: next.map(|id| id.to_string()) } }
    }
}

/// Skips empty chunks. Non-empty chunks are not merged, because all rows of a page must come from one log index.
fn first_found<C: Copy>(mut page: Page<C>, chunk: impl Fn(C) -> Page<C>) -> Page<C> {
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
type Kind = (Status, Option<i32>, Option<Box<str>>);

fn kind(rows: &dyn Rows, parts: &mut JobParts) -> Kind {
    read::complete(rows, parts, &[Field::ExitCode]);
    let attempt = parts.last_attempt();
    let (exit_code, reason) = attempt.map_or((None, None), |attempt| (attempt.exit_code, attempt.fail_reason.clone()));
    (parts.job.status(), exit_code, reason)
}

impl Serialize for Listed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Job(shown) => {
                let Shown { parts, fields, similar } = &**shown;
                let job = JobDoc::new(parts, fields);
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
