//! POST /v1/jobs/bulk: applies one action to many jobs, one chunk per call.

use std::iter::successors;

use raftq_api::{BulkAnswer, BulkRefusal, BulkRequest, BulkResult, NamedAnswer, Times, decode_bulk};
use raftq_raft::{Consistency, StateView};
use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::Command,
    feature_level::FeatureLevel,
    ids::{Index, JobId},
    job::{Hold, Job, Status},
    limits::JOBS_PER_REQUEST_MAX,
    refusal::Refusal,
};
use serde_json::{Map, Value};

use super::bulk_cursor::BulkCursor;
use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, response::JsonResponse, run_blocking},
    },
    views::jobs::{
        read,
        select::{IdCursor, JobPage, JobSelector, SelectorParams, parse_ids},
    },
};

/// The number of jobs per chunk. A chunk is one log entry, and a larger entry would delay subsequent entries.
const CHUNK_MAX: usize = 1_000;
/// The maximum number of rejections that a response lists. All rejections are counted.
const REJECTIONS_MAX: usize = 100;

/// The state machine skips a job that changed between selection and apply. The call then selects and proposes the job
/// again in another round. After the last round, the job is reported as rejected.
const ROUNDS_MAX: u64 = 8;

pub async fn bulk(call: ApiRequest) -> Result<JsonResponse, ApiError> {
    let request = call.decode_with(|body| Ok(decode_bulk(body)?)).await?;
    // An invalid action is rejected even if no job is selected.
    let verb = request.act.command(Vec::new())?;
    call.leader_only().await?;
    let cursor = BulkCursor::parse(&request, &verb)?;
    let mut selection = BulkSelection::parse(&request, &verb, cursor, &call.time_parser())?;
    selection.selection.sight = call.read_scope();
    selection.selection.veil = call.redaction();
    let BulkChunk { mut index, mut chosen, passed, next } = selection.chunk(&call, &request, cursor).await?;
    // Rejections and results are listed in ascending order, regardless of the direction of the chunks.
    chosen.sort_unstable_by_key(|(id, _)| *id);
    let cursor = BulkCursor { is_aside: selection.kicks == Some(KickScope::IncludingHeld), ..cursor };
    let next = next.map(|last| cursor.advanced_to(last));
    // Older versions would treat the flag bit as part of the ID, and an explicit ID can have any bit set.
    let keeps_bit = call.http.node.feature_level().rules().failed_jobs_can_be_held && selection.named.is_none();
    let mut key = call.context.idempotency_key(&call.body);
    let mut answer = BulkAnswer { next: next.map(|next| next.to_string()), ..BulkAnswer::default() };
    if request.dry_run {
        return Ok(JsonResponse::json(&BulkAnswer { matched: chosen.len() as u64 + passed, ..answer }).at_index(index));
    }
    (answer.matched, answer.unchanged) = (passed, passed);
    let stored = |next: BulkCursor| if keeps_bit { next.to_stored() } else { next.last_id() };
    let read = |next: JobId| if keeps_bit { cursor.with_stored(next) } else { cursor.advanced_to(next) };
    let mut results = Vec::new();
    for round in 1..=ROUNDS_MAX {
        // A call with an idempotency key proposes even an empty chunk. The result is stored under the key, so a retry
        // gets the original response regardless of which jobs match by then.
        if chosen.is_empty() && key.is_none() {
            break;
        }
        // The first round has already changed some jobs, so any later failure makes the call's outcome unknown,
        // regardless of which node is the leader.
        let failed = |failure| if round == 1 { failure } else { ApiError::outcome_unknown() };
        let (ids, versions): (Vec<_>, Vec<_>) = chosen.into_iter().unzip();
        let versions = if selection.is_by_id() { Vec::new() } else { versions };
        let command = Box::new(request.act.command(ids.clone())?);
        let chunk = Command::Chunk { command, ids, versions, next: next.map(stored) };
        let proposed = call.propose_with_key(key, chunk).await;
        let committed = proposed.map_err(failed)?;
        let CommandResponse::Chunk { ids, results: of_ids, next } = committed.answer else {
            return Err(ApiError::unexpected_result());
        };
        index = committed.index;
        let changed = tally_results(&mut answer, &ids, &of_ids, round < ROUNDS_MAX);
        if selection.named.is_some() {
            let told = ids.iter().zip(&of_ids).filter(|(id, _)| !changed.contains(id));
            results.extend(told.map(|(id, result)| BulkResult::new(*id, result)));
        }
        if round == 1 {
            answer.next = next.map(|next| read(next).to_string());
        }
        if changed.is_empty() {
            break;
        }
        chosen = selection.filter_matching(&call, changed).await.map_err(|_| ApiError::outcome_unknown())?.chosen;
        key = call.context.key_for_part(round, &call.body);
    }
    if selection.named.is_some() {
        return Ok(JsonResponse::json(&NamedAnswer { counts: answer, results }).at_index(index));
    }
    Ok(JsonResponse::json(&answer).at_index(index))
}

/// Returns the statuses that an action applies to if the call does not specify any. Without this default, the response
/// would list a rejection for every job that finished long ago.
fn default_statuses(verb: &Command) -> Vec<Status> {
    let ended = match verb {
        Command::Delete { .. } => return Vec::new(),
        Command::Archive { .. } => true,
        _ => false,
    };
    Status::ALL.into_iter().filter(|status| status.is_final() == ended).collect()
}

/// The jobs that a bulk call selects.
struct BulkSelection {
    named: Option<Vec<JobId>>,
    selection: JobSelector,
    kicks: Option<KickScope>,
    /// A bury without explicit IDs applies to waiting jobs. Failed jobs stay failed.
    passes_failed: bool,
}

/// The jobs that a kick without explicit IDs applies to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KickScope {
    /// The selection specifies statuses.
    ExplicitStatuses,
    /// The default. Delayed jobs that have never run keep waiting.
    Failed,
    /// Every job that could be kicked in the entire selection is on hold.
    IncludingHeld,
}

impl KickScope {
    /// Returns whether the kick applies to `job`. A job on hold is kicked only by ID, or if nothing else is selected.
    fn matches(self, job: &Job) -> bool {
        let is_planned = job.status() == Status::Delayed && !job.had_leases();
        match self {
            Self::ExplicitStatuses => job.hold != Hold::Aside,
            Self::Failed => job.hold != Hold::Aside && !is_planned,
            Self::IncludingHeld => job.hold == Hold::Aside,
        }
    }

    /// Determines the scope of a kick whose first chunk is `page`.
    fn widen_to_held(self, selection: &JobSelector, view: &StateView, page: &JobPage<JobId>) -> Self {
        let has_any = |page: &JobPage<JobId>| page.jobs.iter().any(|parts| self.matches(&parts.job));
        let after = |page: &JobPage<JobId>| Some(selection.page(view, IdCursor::After(page.next?), CHUNK_MAX, &[]));
        if has_any(page) || successors(after(page), after).any(|page| has_any(&page)) {
            self
        } else {
            Self::IncludingHeld
        }
    }
}

/// Jobs with their versions, or 0 for a job that doesn't exist. The next chunk begins after `next`.
struct BulkChunk {
    index: u64,
    chosen: Vec<(JobId, Index)>,
    /// The number of additional jobs that match but are left unchanged.
    passed: u64,
    next: Option<JobId>,
}

impl BulkChunk {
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
    fn parse(request: &BulkRequest, verb: &Command, cursor: BulkCursor, times: Times<'_>) -> Result<Self, ApiError> {
        let mut params = parse_selector(&request.select)?;
        let named = params.ids.take().map(|text| parse_ids(&text)).transpose()?;
        let mut selection = params.parse(times)?;
        let kicked = match cursor.is_aside {
            true => KickScope::IncludingHeld,
            false if selection.statuses.is_empty() => KickScope::Failed,
            false => KickScope::ExplicitStatuses,
        };
        if named.is_none() && selection.statuses.is_empty() {
            selection.statuses.extend(default_statuses(verb));
        }
        let passes_failed = named.is_none() && matches!(verb, Command::Bury { .. });
        Ok(Self { named, selection, kicks: matches!(verb, Command::Kick { .. }).then_some(kicked), passes_failed })
    }

    /// Returns whether the call selects jobs only by ID. The action then applies regardless of the jobs' versions.
    fn is_by_id(&self) -> bool {
        self.named.is_some() && self.selection.matches_all()
    }

    async fn chunk(
        &mut self,
        call: &ApiRequest,
        request: &BulkRequest,
        cursor: BulkCursor,
    ) -> Result<BulkChunk, ApiError> {
        let limit = request.limit.unwrap_or(CHUNK_MAX);
        if limit == 0 || limit > CHUNK_MAX {
            return Err(ApiError::invalid("limit", "expected 1 to 1000 jobs per request"));
        }
        let chunk = self.page(call, request, cursor, limit).await?;
        if cursor.is_descending() && request.limit.is_none() {
            return self.extend_to_older_dependents(call, request, cursor, chunk).await;
        }
        Ok(chunk)
    }

    /// Extends a chunk of a delete so that it does not separate a job from an older job that depends on it.
    ///
    /// Such a pair can only come from one submission, so the extended chunk never needs to be larger than that.
    async fn extend_to_older_dependents(
        &mut self,
        call: &ApiRequest,
        request: &BulkRequest,
        cursor: BulkCursor,
        mut chunk: BulkChunk,
    ) -> Result<BulkChunk, ApiError> {
        while let Some(boundary) = chunk.next {
            let view = call.http.view(Consistency::Local, chunk.index, call.context.deadline).await?;
            let seen = read::query_state(&view, |state| {
                let pairs = chunk.chosen.iter().filter_map(|(id, _)| Some((*id, state.oldest_dependent(*id)?)));
                pairs.filter(|(id, dependent)| dependent < id).collect::<Vec<_>>()
            });
            if seen.value.iter().all(|(_, dependent)| *dependent >= boundary) {
                break;
            }
            let capacity = JOBS_PER_REQUEST_MAX - chunk.chosen.len();
            if capacity == 0 {
                chunk.end_above(seen.value.iter().map(|(id, _)| *id).max().unwrap_or(boundary));
                break;
            }
            let more = self.page(call, request, cursor.advanced_to(boundary), capacity.min(CHUNK_MAX)).await?;
            chunk.chosen.extend(more.chosen);
            (chunk.index, chunk.next) = (more.index, more.next);
        }
        Ok(chunk)
    }

    /// Returns the first `limit` selected jobs after the cursor.
    async fn page(
        &mut self,
        call: &ApiRequest,
        request: &BulkRequest,
        cursor: BulkCursor,
        limit: usize,
    ) -> Result<BulkChunk, ApiError> {
        let Some(named) = &self.named else {
            let (view, selection) = (call.view().await?, self.selection.clone());
            let (kicks, is_first) = (self.kicks, request.after.is_none());
            let looking = run_blocking(move || {
                let mut page = selection.page(&view, cursor.start(), limit, &[]);
                page.jobs.retain(|parts| cursor.contains(parts.job.id));
                page.next = page.next.filter(|next| cursor.contains(*next));
                let kicks =
                    kicks.map(|kicked| if is_first { kicked.widen_to_held(&selection, &view, &page) } else { kicked });
                Ok((page, kicks))
            });
            let (page, kicks) = looking.await?;
            self.kicks = kicks;
            let meant =
                page.jobs.iter().map(|parts| &parts.job).filter(|job| kicks.is_none_or(|kicked| kicked.matches(job)));
            let (passed, meant): (Vec<_>, Vec<_>) =
                meant.partition(|job| self.passes_failed && job.hold == Hold::Buried);
            let chosen = meant.into_iter().map(|job| (job.id, job.version)).collect();
            return Ok(BulkChunk { index: page.index, chosen, passed: passed.len() as u64, next: page.next });
        };
        let mut ids: Vec<JobId> = named.iter().copied().filter(|id| cursor.contains(*id)).collect();
        ids.sort_unstable();
        ids.dedup();
        if cursor.is_descending() {
            ids.reverse();
        }
        let next = (ids.len() > limit).then(|| ids[limit - 1]);
        ids.truncate(limit);
        Ok(BulkChunk { next, ..self.filter_matching(call, ids).await? })
    }

    /// Returns the subset of `ids` that the selection currently matches. An explicitly requested job that does not
    /// exist is included, so that the state machine reports an error for that ID.
    async fn filter_matching(&self, call: &ApiRequest, ids: Vec<JobId>) -> Result<BulkChunk, ApiError> {
        let (view, selection, is_named) = (call.view().await?, self.selection.clone(), self.named.is_some());
        // A job may have failed or been put on hold since it was selected.
        let (kicks, passes_failed) = (self.kicks.filter(|_| !is_named), self.passes_failed);
        run_blocking(move || {
            let mut seen = read::read_jobs(&view, &ids, &[]);
            selection.retain_visible(&*seen.rows, &mut seen.value);
            let chosen = ids.into_iter().zip(&mut seen.value).filter_map(|(id, parts)| match parts {
                Some(parts) if kicks.is_some_and(|kicked| !kicked.matches(&parts.job)) => None,
                Some(parts) if passes_failed && parts.job.hold == Hold::Buried => None,
                Some(parts) => selection.matches(&*seen.rows, parts).then_some((id, parts.job.version)),
                None => is_named.then_some((id, Index(0))),
            });
            Ok(BulkChunk { index: seen.index, chosen: chosen.collect(), passed: 0, next: None })
        })
        .await
    }
}

/// The selection's fields that take several values.
const LIST_FIELDS: [&str; 2] = ["ids", "status"];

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

/// Counts the results. If another round is allowed, returns the concurrently modified jobs without counting them.
fn tally_results(
    answer: &mut BulkAnswer,
    ids: &[JobId],
    results: &[Result<JobBrief, Refusal>],
    may_repeat: bool,
) -> Vec<JobId> {
    let mut changed = Vec::new();
    for (id, result) in ids.iter().zip(results) {
        match result {
            Err(Refusal::Changed { .. }) if may_repeat => {
                changed.push(*id);
                continue;
            }
            Ok(brief) if brief.changed => answer.changed += 1,
            Ok(_) => answer.unchanged += 1,
            Err(refusal) => {
                answer.refused += 1;
                if answer.refusals.len() < REJECTIONS_MAX {
                    let (code, message) = (refusal.code().to_owned(), raftq_api::ErrorBody::from(refusal).message);
                    answer.refusals.push(BulkRefusal { id: *id, code, message });
                }
            }
        }
        answer.matched += 1;
    }
    changed
}
