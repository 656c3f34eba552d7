//! Divides the jobs of a bulk call into chunks. [`Selection`] decides which jobs the call covers.

use std::iter::successors;

use raftq_api::{BulkRequest, ErrorBody, endpoints::SkippedJobs};
use raftq_raft::{Consistency, StateView};
use raftq_types::{
    applied::JobBrief,
    command::Command,
    error_code::ErrorCode,
    ids::{Index, JobId},
    job::Job,
    limits::JOBS_PER_REQUEST_MAX,
};

use super::{bulk_cancel, bulk_cursor::BulkCursor, select::parse_selection};
use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, run_blocking},
    },
    views::jobs::{
        read,
        select::{IdCursor, JobPage, JobSelector, Purpose, Selection, Treatment, latest_job},
    },
};

/// The number of jobs per chunk. A chunk is one log entry, and a larger entry would delay subsequent entries.
pub const CHUNK_MAX: usize = 1_000;
/// The number of IDs that one cancel orders and completes.
const CANCELED_IDS_MAX: usize = 100_000;
/// The size of the specs at which a chunk of edits ends. An edit replicates the whole spec, so a full chunk of large
/// jobs would outlast the request.
const EDITED_BYTES_MAX: u64 = 8 << 20;

/// The jobs that a bulk call selects.
pub struct BulkSelection {
    pub named: Option<Vec<JobId>>,
    pub selection: Selection,
    /// Whether the call is the first of a `kick` by selection, which lifts holds if it finds nothing else to do.
    pub can_fall_back_to_holds: bool,
    /// Whether the call is a retry, which rejects the jobs on hold among its IDs.
    pub rejects_holds: bool,
    /// Whether the request names its jobs with `ids`. With `among`, the rules of a selection still apply.
    has_ids: bool,
}

/// The selected jobs of one call. The next chunk begins after `next`.
#[derive(Default)]
pub struct BulkChunk {
    pub index: u64,
    /// Jobs with their versions, or 0 for a job that doesn't exist.
    pub chosen: Vec<(JobId, Index)>,
    /// The chosen jobs that have started a chain of continuations.
    pub chain_starts: Vec<JobId>,
    /// Additional jobs that match but are left unchanged.
    pub unchanged: Vec<JobBrief>,
    /// The named jobs that need another action.
    pub rejected: Vec<(JobId, ErrorBody)>,
    pub skipped: SkippedJobs,
    pub next: Option<JobId>,
    /// The size of the chosen jobs' specs.
    spec_bytes: u64,
    /// The job with which the specs reach [`EDITED_BYTES_MAX`].
    last_edited: Option<JobId>,
}

impl BulkChunk {
    /// Returns whether the entire selection has no job that the action applies to.
    pub fn is_exhausted(&self) -> bool {
        self.chosen.is_empty() && self.next.is_none()
    }

    pub fn ids(&self) -> Vec<JobId> {
        self.chosen.iter().map(|(id, _)| *id).collect()
    }

    fn add(&mut self, job: &Job, treatment: Treatment) {
        let Job { id, version, .. } = *job;
        match treatment {
            Treatment::Apply => {
                self.chosen.push((id, version));
                self.spec_bytes += u64::from(job.spec_bytes);
                if self.spec_bytes >= EDITED_BYTES_MAX {
                    self.last_edited = self.last_edited.or(Some(id));
                }
                if job.starts_chain() {
                    self.chain_starts.push(id);
                }
            }
            Treatment::ReportUnchanged => {
                self.unchanged.push(JobBrief { id, status: job.status(), version, changed: false });
            }
            Treatment::Skip(reason) => reason.count_in(&mut self.skipped),
            Treatment::Ignore => {}
        }
    }

    /// Leaves the jobs that exceed the size of a chunk of edits to the next chunk. Edits go in ascending order.
    fn end_at_edited_bytes(&mut self) {
        let Some(last) = self.last_edited else { return };
        if self.chosen.iter().any(|(id, _)| *id > last) {
            self.chosen.retain(|(id, _)| *id <= last);
            self.next = Some(last);
        }
    }

    /// Leaves job `id` and all older jobs to the next chunk, unless this chunk would then be empty.
    fn end_above(&mut self, id: JobId) {
        let Some(last) = self.chosen.iter().map(|(chosen, _)| *chosen).filter(|chosen| *chosen > id).min() else {
            return;
        };
        self.chosen.retain(|(chosen, _)| *chosen >= last);
        self.next = Some(last);
    }
}

impl BulkSelection {
    pub async fn parse(
        call: &ApiRequest,
        request: &BulkRequest,
        verb: &Command,
        cursor: BulkCursor,
    ) -> Result<Self, ApiError> {
        let purpose = match (request.act.verb(), verb) {
            (Some("edit"), _) => Purpose::Edit,
            (Some("unhold"), _) => Purpose::Unhold,
            (Some("kick"), _) if cursor.lifts_holds && !request.select.contains_key("ids") => Purpose::Unhold,
            (_, Command::Requeue { .. } | Command::AcceptCode { .. }) => Purpose::Retry,
            (_, Command::Cancel { .. }) => Purpose::Cancel,
            (_, Command::Hold { .. }) => Purpose::Hold,
            (_, Command::Priority { .. }) => Purpose::Prioritize,
            (_, Command::Archive { .. }) => Purpose::Archive,
            (_, Command::Delete { .. } | Command::ForceDelete { .. }) => Purpose::Delete,
            (_, other) => unreachable!("no bulk action proposes {other:?}"),
        };
        let (mut selection, named) = parse_selection(call, &request.select, purpose)?;
        selection.only_diverged = matches!(verb, Command::AcceptCode { .. });
        if selection.selector.group.is_some() {
            let resolve = move |view: &StateView| Ok(selection.resolve_group(view).map(|()| selection)?);
            selection = call.run_reader(call.view().await?, resolve).await?;
        }

        let can_fall_back_to_holds = request.act.verb() == Some("kick") && named.is_none() && request.after.is_none();
        let rejects_holds = request.act.verb() == Some("retry");
        Ok(Self {
            named,
            selection,
            can_fall_back_to_holds,
            rejects_holds,
            has_ids: request.select.contains_key("ids"),
        })
    }

    /// Returns whether the action applies whatever has happened to the jobs since they were selected.
    pub fn is_unconditional(&self) -> bool {
        self.selection.is_unconditional() && !self.rejects_holds
    }

    pub async fn chunk(
        &self,
        call: &ApiRequest,
        request: &BulkRequest,
        cursor: BulkCursor,
    ) -> Result<BulkChunk, ApiError> {
        let limit = request.limit.unwrap_or(CHUNK_MAX);
        if limit == 0 || limit > CHUNK_MAX {
            return Err(ApiError::invalid("limit", "expected 1 to 1000 jobs per request"));
        }

        // A waiter that an earlier request had taken from the list would be reported again, as already finished.
        let takes_whole_list = cursor.takes_waiters_first && self.named.is_some() && request.limit.is_none();
        let limit = if takes_whole_list { CANCELED_IDS_MAX } else { limit };
        let mut chunk = self.page(call, cursor, limit).await?;

        // A caller with a `limit` wants only some of the jobs, and has no use for a count of the others.
        if request.limit.is_some() {
            return Ok(chunk);
        }
        // A caller with a list of IDs may expect one response, unless it shows with a cursor that it follows `next`.
        if self.selection.purpose == Purpose::Edit && (self.named.is_none() || request.after.is_some()) {
            chunk.end_at_edited_bytes();
        }
        if cursor.is_descending() && !cursor.takes_waiters_first {
            chunk = self.extend_to_older_dependents(call, cursor, chunk).await?;
        }
        if chunk.next.is_none() && self.named.is_none() && self.selection.can_skip_history() {
            let view = call.view_at(Consistency::Local, chunk.index, call.context.deadline).await?;
            let selection = self.selection.clone();
            chunk
                .skipped
                .add(call.run_reader(view, move |view| Ok(selection.count_skipped_history(view, None))).await?);
        }
        Ok(chunk)
    }

    /// Extends a chunk of a delete so that it does not separate a job from an older job that depends on it.
    ///
    /// Such a pair can only come from one submission, so the extended chunk never needs to be larger than that.
    async fn extend_to_older_dependents(
        &self,
        call: &ApiRequest,
        cursor: BulkCursor,
        mut chunk: BulkChunk,
    ) -> Result<BulkChunk, ApiError> {
        while let Some(boundary) = chunk.next {
            let view = call.view_at(Consistency::Local, chunk.index, call.context.deadline).await?;
            let result = read::query_state(&view, |state| {
                let pairs = chunk.chosen.iter().filter_map(|(id, _)| Some((*id, state.oldest_dependent(*id)?)));
                pairs.filter(|(id, dependent)| dependent < id).collect::<Vec<_>>()
            });
            if result.value.iter().all(|(_, dependent)| *dependent >= boundary) {
                break;
            }

            let capacity = JOBS_PER_REQUEST_MAX - chunk.chosen.len();
            if capacity == 0 {
                chunk.end_above(result.value.iter().map(|(id, _)| *id).max().unwrap_or(boundary));
                break;
            }

            let next_chunk = self.page(call, cursor.advanced_to(boundary), capacity.min(CHUNK_MAX)).await?;
            chunk.chosen.extend(next_chunk.chosen);
            chunk.chain_starts.extend(next_chunk.chain_starts);
            chunk.index = next_chunk.index;
            chunk.next = next_chunk.next;
        }
        Ok(chunk)
    }

    /// Returns the first `limit` selected jobs after the cursor.
    async fn page(&self, call: &ApiRequest, cursor: BulkCursor, limit: usize) -> Result<BulkChunk, ApiError> {
        let Some(named) = &self.named else { return self.page_by_properties(call, cursor, limit).await };
        let mut ids: Vec<JobId> = named.iter().copied().filter(|id| cursor.contains(*id)).collect();
        ids.sort_unstable();
        ids.dedup();
        if cursor.is_descending() {
            ids.reverse();
        }
        let next = (ids.len() > limit).then(|| ids[limit - 1]);
        ids.truncate(limit);

        // Only a cancel has more IDs than one read should take, and it leaves no job unchanged.
        let more = ids.split_off(ids.len().min(CHUNK_MAX));
        let mut chunk = BulkChunk { next, ..self.filter_matching(call, ids).await? };
        for ids in more.chunks(CHUNK_MAX) {
            chunk.chosen.extend(self.filter_matching(call, ids.to_vec()).await?.chosen);
        }
        Ok(chunk)
    }

    async fn page_by_properties(
        &self,
        call: &ApiRequest,
        cursor: BulkCursor,
        limit: usize,
    ) -> Result<BulkChunk, ApiError> {
        let view = call.view().await?;
        let selection = self.selection.clone();
        let can_fall_back_to_holds = self.can_fall_back_to_holds;

        let reader = call.run_reader(view, move |view| {
            let selector = selection.current_selector();
            let mut page = selector.page(view, cursor.start(), limit, &[]);
            page.jobs.retain(|parts| cursor.contains(parts.job.id));
            let next = page.next.filter(|next| cursor.contains(*next));
            let next = next.filter(|_| !can_fall_back_to_holds || has_work_from(view, &selection, &selector, &page));

            let mut chunk = BulkChunk { index: page.index, next, ..BulkChunk::default() };
            for job in page.jobs.iter().map(|parts| &parts.job) {
                let is_stopping = bulk_cancel::is_stopping_waiter(cursor, job);
                chunk.add(
                    job,
                    if is_stopping { Treatment::ReportUnchanged } else { selection.treatment(&*page.rows, job) },
                );
            }
            Ok(chunk)
        });
        reader.await
    }

    /// Returns the subset of `ids` that the selection currently matches. An explicitly requested job that does not
    /// exist is included, so that the state machine reports an error for that ID.
    pub async fn filter_matching(&self, call: &ApiRequest, ids: Vec<JobId>) -> Result<BulkChunk, ApiError> {
        let view = call.view().await?;
        let selection = self.selection.clone();
        let is_named = self.named.is_some();
        let tells_holds_apart = self.has_ids && (self.rejects_holds || selection.purpose == Purpose::Unhold);

        run_blocking(move || {
            let selector = &selection.selector;
            let result = read::read_jobs(&view, &ids, &selector.with_filter_fields(&[]));

            let mut chunk = BulkChunk { index: result.index, ..BulkChunk::default() };
            for (id, parts) in ids.into_iter().zip(result.value) {
                let find_rejection =
                    || if tells_holds_apart { reject_other_action(&view, &selection, id) } else { None };
                let Some(mut parts) = selector.if_visible(&*result.rows, parts) else {
                    if let Some(error) = find_rejection() {
                        chunk.rejected.push((id, error));
                    } else if is_named {
                        chunk.chosen.extend(missing_job(&view, &selection, id));
                    }
                    continue;
                };
                if !selector.matches(&*result.rows, &mut parts) {
                    continue;
                }
                if let Some(error) = find_rejection() {
                    chunk.rejected.push((id, error));
                    continue;
                }

                let treatment = match selection.treatment(&*result.rows, &parts.job) {
                    Treatment::Ignore if is_named && is_workflow_on_hold(&view, id) => Treatment::Apply,
                    Treatment::Ignore if is_named => Treatment::ReportUnchanged,
                    treatment => treatment,
                };
                chunk.add(&parts.job, treatment);
            }
            Ok(chunk)
        })
        .await
    }
}

/// Returns whether the action applies to any job of `page` or of a later page.
fn has_work_from(view: &StateView, selection: &Selection, selector: &JobSelector, page: &JobPage<JobId>) -> bool {
    let has_work = |page: &JobPage<JobId>| {
        page.jobs.iter().any(|parts| selection.treatment(&*page.rows, &parts.job) == Treatment::Apply)
    };
    let after = |page: &JobPage<JobId>| Some(selector.page(view, IdCursor::After(page.next?), CHUNK_MAX, &[]));
    has_work(page) || successors(after(page), after).any(|page| has_work(&page))
}

/// Returns the entry of a chunk for an ID that has no visible job. The state machine would still follow the ID of a
/// deleted job to its continuation, which must not happen without a check of the request's conditions.
fn missing_job(view: &StateView, selection: &Selection, id: JobId) -> Option<(JobId, Index)> {
    if selection.is_unconditional() {
        return Some((id, Index(0)));
    }
    let latest = latest_job(view, id);
    let found = read::read_job(view, latest, &[]);

    let needs_no_check = latest == id || selection.selector.if_visible(&*found.rows, found.value).is_none();
    (needs_no_check || selection.selector.matches_all() && is_workflow_on_hold(view, id)).then_some((id, Index(0)))
}

/// Returns the error for a retry of a job on hold, or for an unhold of a failed job.
fn reject_other_action(view: &StateView, selection: &Selection, id: JobId) -> Option<ErrorBody> {
    let found = read::read_job(view, latest_job(view, id), &[]);
    let job = &selection.selector.if_visible(&*found.rows, found.value)?.job;
    let message = match selection.purpose {
        Purpose::Retry if job.has_hold() => format!("cannot retry the job: it is on hold; use `raftq unhold {id}`"),
        Purpose::Unhold if job.has_failed() => {
            format!("cannot unhold the job: it has failed, and is not on hold; use `raftq retry {id}`")
        }
        _ => return None,
    };
    Some(ErrorBody::new(ErrorCode::Conflict.as_str(), message))
}

fn is_workflow_on_hold(view: &StateView, id: JobId) -> bool {
    let latest = latest_job(view, id);
    latest != id && view.with_state(|reading| reading.state().job(latest).is_some_and(Job::has_hold))
}
