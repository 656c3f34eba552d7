//! Selects the jobs of one chunk of a bulk call.

use std::iter::successors;

use raftq_api::{BulkRequest, Times};
use raftq_core::rows::RowReader;
use raftq_raft::{Consistency, StateView};
use raftq_types::{
    applied::JobBrief,
    command::Command,
    ids::{Index, JobId},
    job::{Job, JobState, Status},
    limits::JOBS_PER_REQUEST_MAX,
    refusal::Refusal,
};
use serde_json::{Map, Value};

use super::{bulk_cancel, bulk_cursor::BulkCursor};
use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, headers, run_blocking},
    },
    views::jobs::{
        read,
        select::{IdCursor, JobPage, JobSelector, SelectorParams, current_members, parse_ids},
    },
};

/// The number of jobs per chunk. A chunk is one log entry, and a larger entry would delay subsequent entries.
pub const CHUNK_MAX: usize = 1_000;
/// The number of IDs that one cancel orders and completes.
const CANCELED_IDS_MAX: usize = 100_000;
/// The selection's fields that take several values.
const LIST_FIELDS: [&str; 4] = ["ids", "state", "status", "index"];

/// The jobs that a bulk call selects.
pub struct BulkSelection {
    pub named: Option<Vec<JobId>>,
    pub selection: JobSelector,
    pub targets: Targets,
    /// Whether the call is the first of a `kick` by selection, which lifts holds if it finds nothing else to do.
    pub can_fall_back_to_holds: bool,
    archived_members: Option<ArchivedMembers>,
}

/// What happens to the archived jobs of a selected group, if the request does not mention them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ArchivedMembers {
    /// A deletion never reaches further than its user expects.
    Report,
    /// A retry repairs the whole current batch, but must not repeat a year of earlier batches.
    IncludeCurrentBatch,
}

/// Which of the selected jobs the action applies to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Targets {
    All,
    /// A hold by selection. Failed jobs stay failed.
    NotFailed,
    /// A retry with explicit states or statuses.
    NotOnHold,
    /// Any other retry. Scheduled jobs keep waiting.
    NotOnHoldOrPlanned,
    /// An unhold.
    OnHold,
}

/// What a bulk call does with a selected job.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Treatment {
    Apply,
    ReportUnchanged,
    ReportOnHold,
    /// A parent has received the failure and may have compensated, so the child must not run on its own.
    ReportChild,
    ReportArchived,
    Ignore,
}

/// The selected jobs of one call. The next chunk begins after `next`.
#[derive(Default)]
pub struct BulkChunk {
    pub index: u64,
    /// Jobs with their versions, or 0 for a job that doesn't exist.
    pub chosen: Vec<(JobId, Index)>,
    /// Additional jobs that match but are left unchanged.
    pub unchanged: Vec<JobBrief>,
    pub skipped_on_hold: u64,
    pub skipped_children: u64,
    pub skipped_archived: u64,
    pub next: Option<JobId>,
}

impl Targets {
    fn treatment(self, rows: &dyn RowReader, job: &Job) -> Treatment {
        match self {
            Self::NotOnHold | Self::NotOnHoldOrPlanned if read::is_superseded(rows, job) => Treatment::Ignore,
            Self::NotFailed if job.awaits_retry() => Treatment::ReportUnchanged,
            Self::NotOnHold | Self::NotOnHoldOrPlanned if job.is_on_hold() => Treatment::ReportOnHold,
            Self::NotOnHold | Self::NotOnHoldOrPlanned if job.failure_owner().is_some() => Treatment::ReportChild,
            Self::NotOnHoldOrPlanned if job.state() == JobState::Scheduled => Treatment::Ignore,
            Self::OnHold if !job.is_on_hold() => Treatment::Ignore,
            _ => Treatment::Apply,
        }
    }

    /// Returns whether the action applies to any job of `page` or of a later page.
    fn exist_from(self, page: &JobPage<JobId>, selection: &JobSelector, view: &StateView) -> bool {
        let has_any = |page: &JobPage<JobId>| {
            page.jobs.iter().any(|parts| self.treatment(&*page.rows, &parts.job) == Treatment::Apply)
        };
        let after = |page: &JobPage<JobId>| Some(selection.page(view, IdCursor::After(page.next?), CHUNK_MAX, &[]));
        has_any(page) || successors(after(page), after).any(|page| has_any(&page))
    }
}

impl BulkChunk {
    /// Returns whether the entire selection has no job that the action applies to.
    pub fn is_exhausted(&self) -> bool {
        self.chosen.is_empty() && self.next.is_none()
    }

    fn add(&mut self, job: &Job, treatment: Treatment) {
        let Job { id, version, .. } = *job;
        match treatment {
            Treatment::Apply => self.chosen.push((id, version)),
            Treatment::ReportUnchanged => {
                self.unchanged.push(JobBrief { id, status: job.status(), version, changed: false });
            }
            Treatment::ReportOnHold => self.skipped_on_hold += 1,
            Treatment::ReportChild => self.skipped_children += 1,
            Treatment::ReportArchived => self.skipped_archived += 1,
            Treatment::Ignore => {}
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
    pub fn parse(
        call: &ApiRequest,
        request: &BulkRequest,
        verb: &Command,
        cursor: BulkCursor,
    ) -> Result<Self, ApiError> {
        let mut params = parse_selector(&request.select)?;
        let named = params.ids.take().map(|text| parse_ids(&text)).transpose()?;

        // Only a group's index finds archived jobs at no extra cost. They must not use up the caller's `limit`.
        let can_examine_archive = params.group.is_some() && params.archived.is_none() && request.limit.is_none();
        let archived_members = match request.act.verb() {
            Some("delete") if can_examine_archive => Some(ArchivedMembers::Report),
            Some("retry") if can_examine_archive => Some(ArchivedMembers::IncludeCurrentBatch),
            _ => None,
        };
        params.archived = params.archived.or(Some(archived_members.is_some()));

        let times: Times<'_> = &call.time_parser();
        let mut selection =
            JobSelector { scope: call.read_scope(), redaction: call.redaction(), ..params.parse(times)? };
        let is_kick = request.act.verb() == Some("kick");
        let targets = match verb {
            _ if request.act.verb() == Some("unhold") => Targets::OnHold,
            _ if named.is_some() => Targets::All,
            Command::Kick { .. } if is_kick && cursor.lifts_holds => Targets::OnHold,
            Command::Kick { .. } if !selection.has_states_or_statuses() => Targets::NotOnHoldOrPlanned,
            Command::Kick { .. } => Targets::NotOnHold,
            Command::Bury { .. } => Targets::NotFailed,
            _ => Targets::All,
        };
        if named.is_none() && !selection.has_states_or_statuses() {
            selection.statuses.extend(default_statuses(verb, targets));
        }
        let can_fall_back_to_holds = is_kick && named.is_none() && request.after.is_none();
        Ok(Self { named, selection, targets, can_fall_back_to_holds, archived_members })
    }

    /// Narrows a retry that names no states. A workflow that only awaits its next attempt must not lose its steps.
    pub fn default_to_failed_jobs(&mut self) {
        if self.targets == Targets::NotOnHoldOrPlanned {
            self.selection.statuses.retain(|status| *status == Status::Buried);
        }
    }

    /// Returns whether the action applies regardless of the jobs' versions, because only their IDs were considered.
    pub fn is_unconditional(&self) -> bool {
        self.named.is_some() && self.selection.matches_all() && self.targets == Targets::All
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
        let chunk = self.page(call, cursor, limit).await?;
        if cursor.is_descending() && request.limit.is_none() && !cursor.takes_waiters_first {
            return self.extend_to_older_dependents(call, cursor, chunk).await;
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
            let more = self.page(call, cursor.advanced_to(boundary), capacity.min(CHUNK_MAX)).await?;
            chunk.chosen.extend(more.chosen);
            chunk.skipped_archived += more.skipped_archived;
            (chunk.index, chunk.next) = (more.index, more.next);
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
        let Self { targets, can_fall_back_to_holds, archived_members, .. } = *self;
        let user = call.context.principal.clone();
        let sender = headers::parent_job(&call.headers)?;

        let reader = call.run_reader(view, move |view| {
            let mut page = selection.page(view, cursor.start(), limit, &[]);
            page.jobs.retain(|parts| cursor.contains(parts.job.id));
            let next = page.next.filter(|next| cursor.contains(*next));
            let next = next.filter(|_| !can_fall_back_to_holds || targets.exist_from(&page, &selection, view));

            let group =
                selection.group.as_deref().filter(|_| archived_members == Some(ArchivedMembers::IncludeCurrentBatch));
            let batch = group.map(|group| current_members(view, &group.into(), Some(&user), sender));

            let mut chunk = BulkChunk { index: page.index, next, ..BulkChunk::default() };
            for job in page.jobs.iter().map(|parts| &parts.job) {
                let is_left_out = job.archived
                    && archived_members.is_some()
                    && batch.as_ref().is_none_or(|batch| !batch.lists(&*page.rows, job));
                let treatment = match targets.treatment(&*page.rows, job) {
                    _ if bulk_cancel::is_stopping_waiter(cursor, job) => Treatment::ReportUnchanged,
                    Treatment::Apply if is_left_out => Treatment::ReportArchived,
                    treatment => treatment,
                };
                chunk.add(job, treatment);
            }
            Ok(chunk)
        });
        reader.await
    }

    /// Returns the subset of `ids` that the selection currently matches. An explicitly requested job that does not
    /// exist is included, so that the state machine reports an error for that ID.
    pub async fn filter_matching(&self, call: &ApiRequest, ids: Vec<JobId>) -> Result<BulkChunk, ApiError> {
        let (view, selection) = (call.view().await?, self.selection.clone());
        let (targets, is_named) = (self.targets, self.named.is_some());
        run_blocking(move || {
            let mut result = read::read_jobs(&view, &ids, &selection.with_filter_fields(&[]));
            selection.retain_visible(&*result.rows, &mut result.value);
            let mut chunk = BulkChunk { index: result.index, ..BulkChunk::default() };
            for (id, parts) in ids.into_iter().zip(result.value) {
                let Some(mut parts) = parts else {
                    chunk.chosen.extend(is_named.then_some((id, Index(0))));
                    continue;
                };
                if selection.matches(&*result.rows, &mut parts) {
                    match targets.treatment(&*result.rows, &parts.job) {
                        Treatment::Ignore if is_named => chunk.add(&parts.job, Treatment::ReportUnchanged),
                        treatment => chunk.add(&parts.job, treatment),
                    }
                }
            }
            Ok(chunk)
        })
        .await
    }
}

/// Returns the statuses that an action applies to if the call does not specify any. Without this default, the response
/// would list a rejection for every job that finished long ago.
fn default_statuses(verb: &Command, targets: Targets) -> Vec<Status> {
    let ended = match verb {
        _ if targets == Targets::OnHold => return vec![Status::Buried],
        Command::Delete { .. } => return Vec::new(),
        Command::Archive { .. } => true,
        _ => false,
    };
    Status::ALL.into_iter().filter(|status| status.is_final() == ended).collect()
}

/// Parses `select`, which has the same field names as a list request's query string, but JSON values.
fn parse_selector(fields: &Map<String, Value>) -> Result<SelectorParams, ApiError> {
    let params = fields.iter().map(|(name, value)| Ok((name.clone(), param(name, value)?)));
    let params = params.collect::<Result<Map<String, Value>, ApiError>>()?;
    let bytes = serde_json::to_vec(&params).expect("JSON values encode");
    raftq_api::decode(&bytes).map_err(|refusal| match refusal {
        Refusal::Invalid { field, message } => ApiError::invalid(&format!("select.{field}"), &message),
        other => other.into(),
    })
}

fn param(name: &str, value: &Value) -> Result<Value, ApiError> {
    Ok(match value {
        // A client may send `null` for a missing value, and that must not select every job.
        Value::Null => {
            return Err(ApiError::invalid(
                &format!("select.{name}"),
                "expected a value instead of null; omit the field to match any value",
            ));
        }
        Value::Array(items) if LIST_FIELDS.contains(&name) => {
            items.iter().map(to_plain_string).collect::<Vec<_>>().join(",").into()
        }
        Value::Number(_) => to_plain_string(value).into(),
        Value::Array(_) | Value::Object(_) | Value::Bool(_) | Value::String(_) => value.clone(),
    })
}

fn to_plain_string(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
