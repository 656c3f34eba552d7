//! POST /v1/jobs/bulk: applies one action to many jobs, one chunk per call.
//!
//! `retry` and `unhold` propose the same command, and differ in the jobs that they select: `retry` never lifts a hold,
//! and `unhold` lifts only holds. The beanstalkd gateway sends `kick`, which retries, and lifts the holds of jobs that
//! it names or of a selection that has nothing to retry.

use std::{collections::BTreeSet, sync::Arc};

use raftq_api::{
    BulkAnswer, BulkDo, BulkRefusal, BulkRequest, BulkResult, ErrorBody, JobAnswer, NamedAnswer, Patch, decode_bulk,
};
use raftq_core::query::group_names::Submitters;
use raftq_types::{
    applied::{CommandResponse, JobBrief},
    command::{Command, IdempotencyKey},
    error_code::ErrorCode,
    ids::{Index, JobId},
    refusal::Refusal,
};
use serde_json::{Map, json};
use tokio::time::Instant;

use super::{
    action_response::{add_state, count_continued},
    bulk_cancel,
    bulk_cursor::BulkCursor,
    bulk_edit,
    bulk_forecast::Forecast,
    bulk_restart,
    bulk_selection::{BulkChunk, BulkSelection, CHUNK_MAX},
    cascade::Cascade,
};
use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            response::{JsonResponse, JsonResult},
        },
    },
    views::jobs::select::{Purpose, Selection},
};

/// The maximum number of rejections that a response lists. All rejections are counted.
const REJECTIONS_MAX: usize = 100;

/// The state machine skips a job that changed between selection and apply. The call then selects and proposes the job
/// again in another round. After the last round, the job is reported as rejected.
pub(super) const ROUNDS_MAX: u64 = 8;
/// Identifies the proposal that follows the rounds of a deletion.
const END_BATCH_PART: u64 = ROUNDS_MAX;
/// Identifies the first of the proposals that precede the rounds of a large cancellation.
const FIRST_WAITERS_PART: u64 = END_BATCH_PART + 1;

/// The number of jobs after which a dry run leaves the rest to another request.
const FORECAST_JOBS_MAX: u64 = 100_000;

/// One bulk request in progress.
struct BulkCall<'a> {
    call: &'a ApiRequest,
    request: &'a BulkRequest,
    per_job: Option<PerJobAction>,
    selection: BulkSelection,
    cursor: BulkCursor,
    /// The number of proposals so far. Each proposal has its own idempotency key.
    proposals: u64,
}

/// An action that needs a separate command for each job.
enum PerJobAction {
    Edit(Arc<Patch>),
    RetryFrom(Arc<str>),
}

/// What one command did. For a retried request, this describes the first attempt.
struct AppliedChunk {
    ids: BTreeSet<JobId>,
    /// The jobs that changed concurrently, and need another round.
    changed: Vec<JobId>,
    rest: Option<BulkCursor>,
}

#[derive(Default)]
struct BulkOutcome {
    index: u64,
    answer: BulkAnswer,
    results: Vec<BulkResult>,
    /// Whether the entire selection had no job that the action applies to.
    was_exhausted: bool,
}

pub async fn bulk(call: ApiRequest) -> JsonResult<NamedAnswer> {
    let (request, per_job) = call.decode_with(|body| Ok(decode_request(body)?)).await?;
    // An invalid action is rejected even if no job is selected.
    let verb = match per_job {
        Some(PerJobAction::Edit(_)) => bulk_edit::placeholder(),
        _ => request.act.command(Vec::new())?,
    };
    if request.list_ids && !request.dry_run {
        return Err(ApiError::invalid("list_ids", "requires `dry_run`"));
    }
    call.leader_only().await?;
    call.check_level(&verb)?;
    let cursor = BulkCursor::parse(&request, &verb)?;
    let mut selection = BulkSelection::parse(&call, &request, &verb, cursor).await?;
    if matches!(per_job, Some(PerJobAction::RetryFrom(_))) {
        selection.selection.default_to_failed_jobs();
        selection.rejects_holds = false;
    }

    let is_named = selection.named.is_some();
    let deleted_group = deleted_group(&request, &selection.selection);
    let bulk = BulkCall { call: &call, request: &request, per_job, selection, cursor, proposals: 0 };
    let BulkOutcome { index, answer, mut results, .. } = bulk.run().await?;
    if let Some(group) = deleted_group.filter(|_| answer.next.is_none()) {
        end_batch(&call, group).await?;
    }
    if is_named && !request.dry_run {
        results.sort_by_key(|result| result.id);
        for job in results.iter_mut().filter_map(|result| result.job.as_mut()) {
            add_state(&call, job).await;
        }

        let response = NamedAnswer { counts: answer, results };
        return Ok(JsonResponse::json(&response).at_index(index));
    }
    Ok(JsonResponse::equivalent(&answer).at_index(index))
}

/// Serves the route of one job, for an action whose conditions only the selection checks.
pub(super) async fn apply_to_job(call: &ApiRequest, verb: &str, id: JobId) -> JsonResult<JobAnswer> {
    let select = Map::from_iter([("ids".to_owned(), json!([id]))]);
    let request = BulkRequest {
        act: BulkDo::Verb(verb.to_owned()),
        select,
        limit: None,
        after: None,
        dry_run: false,
        list_ids: false,
    };
    let command = request.act.command(Vec::new())?;
    call.leader_only().await?;
    let cursor = BulkCursor::parse(&request, &command)?;
    let selection = BulkSelection::parse(call, &request, &command, cursor).await?;
    let bulk = BulkCall { call, request: &request, per_job: None, selection, cursor, proposals: 0 };
    let BulkOutcome { index, mut results, .. } = bulk.run().await?;

    match results.pop() {
        Some(BulkResult { job: Some(mut job), changed: Some(changed), .. }) => {
            add_state(call, &mut job).await;
            Ok(JsonResponse::json(&JobAnswer::new(job, changed)).at_index(index))
        }
        Some(BulkResult { error: Some(error), .. }) if error.code != ErrorCode::NotFound => Err(ApiError::Http(error)),
        _ => Err(call.job_not_found(id)),
    }
}

fn decode_request(body: &[u8]) -> Result<(BulkRequest, Option<PerJobAction>), Refusal> {
    let mut request = decode_bulk(body)?;
    let per_job = match request.act.patch(body)? {
        Some(patch) => Some(PerJobAction::Edit(Arc::new(patch))),
        None => request.act.take_from_step()?.map(PerJobAction::RetryFrom),
    };
    Ok((request, per_job))
}

/// Returns the group that the request deletes as a whole. A run keeps its batch.
fn deleted_group<'a>(request: &'a BulkRequest, selection: &Selection) -> Option<&'a str> {
    let is_whole = request.select.keys().all(|field| ["group", "archived"].contains(&field.as_str()));
    let is_of_run =
        selection.selector.meaning.as_ref().is_some_and(|meaning| matches!(meaning.submitters, Submitters::Run(_)));
    let deletes = selection.purpose == Purpose::Delete && !request.dry_run && is_whole;

    // A qualified name states the run, whereas the command would not know which run has sent it.
    let name = request.select.get("group")?.as_str()?;
    (deletes && !(is_of_run && selection.selector.group.as_deref() == Some(name))).then_some(name)
}

/// A group without a batch is not an error here, because the selection can be empty.
async fn end_batch(call: &ApiRequest, group: &str) -> Result<(), ApiError> {
    let key = call.context.key_for_part(END_BATCH_PART, &call.body);
    let command = Command::EndBatch { group: group.into() };
    // The jobs have already changed, so a failure makes the call's outcome unknown.
    call.propose_until(key, command, call.context.deadline).await.map_err(|_| ApiError::outcome_unknown())?;
    Ok(())
}

impl BulkCall<'_> {
    async fn run(mut self) -> Result<BulkOutcome, ApiError> {
        let chunk = self.selection.chunk(self.call, self.request, self.cursor).await?;
        if !self.selection.can_fall_back_to_holds {
            return self.process(chunk).await;
        }
        // A retry of this request cannot repeat the decision to lift holds, because the jobs have changed by then. The
        // stored response of the empty chunk records the decision.
        let outcome = self.process(chunk).await?;
        if !outcome.was_exhausted {
            return Ok(outcome);
        }

        self.selection.selection.purpose = Purpose::Unhold;
        self.cursor.lifts_holds = true;
        let chunk = self.selection.chunk(self.call, self.request, self.cursor).await?;
        self.process(chunk).await
    }

    async fn process(&mut self, mut chunk: BulkChunk) -> Result<BulkOutcome, ApiError> {
        // Rejections and results are listed in ascending order, regardless of the direction of the chunks.
        chunk.chosen.sort_unstable_by_key(|(id, _)| *id);
        let rest = chunk.next.map(|last| self.cursor.advanced_to(last));
        let answer = BulkAnswer {
            next: self.cursor.next_text(rest, chunk.chosen.iter().map(|(id, _)| *id)),
            skipped_on_hold: (self.request.act.verb() == Some("retry")).then_some(0),
            ..Default::default()
        };
        let mut outcome =
            BulkOutcome { index: chunk.index, answer, was_exhausted: chunk.is_exhausted(), ..BulkOutcome::default() };
        chunk.skipped.add_to_bulk(&mut outcome.answer);

        if self.request.dry_run {
            self.forecast(chunk, &mut outcome).await?;
            return Ok(outcome);
        }

        let unchanged = std::mem::take(&mut chunk.unchanged);
        let rejected = std::mem::take(&mut chunk.rejected);
        let chain_starts = std::mem::take(&mut chunk.chain_starts);
        match &self.per_job {
            Some(action) => self.apply_per_job(chunk, action, &mut outcome).await?,
            None => self.apply(chunk, &mut outcome).await?,
        }

        outcome.add_unchanged(unchanged);
        outcome.add_rejected(rejected);
        outcome.answer.dependents.sort_unstable();
        outcome.answer.dependents.dedup();
        if self.selection.selection.purpose == Purpose::Delete {
            outcome.answer.continued_workflows = count_continued(self.call, chain_starts, outcome.index).await;
        }
        Ok(outcome)
    }

    /// A dry run takes many chunks at once, because a chunk's outcome can depend on the earlier ones, and because the
    /// dependents of a cancel would otherwise be followed again for each chunk.
    async fn forecast(&mut self, mut chunk: BulkChunk, outcome: &mut BulkOutcome) -> Result<(), ApiError> {
        let started = Instant::now();
        let pause_at = started + self.call.context.deadline.saturating_duration_since(started) / 3;
        let mut forecast = Forecast::default();

        loop {
            outcome.answer.matched += (chunk.chosen.len() + chunk.unchanged.len() + chunk.rejected.len()) as u64;
            chunk.rejected.iter().for_each(|(_, error)| forecast.add_rejection(error));
            self.predict(&chunk, &mut forecast).await?;

            let rest = chunk.next.map(|last| self.cursor.advanced_to(last));
            outcome.answer.next = rest.map(|rest| rest.to_string());
            let has_room = outcome.answer.matched < FORECAST_JOBS_MAX && Instant::now() < pause_at;
            let Some(rest) = rest.filter(|_| has_room && self.request.limit.is_none()) else { break };

            // The first chunk has decided that a requeue has something to retry.
            self.selection.can_fall_back_to_holds = false;
            chunk = self.selection.chunk(self.call, self.request, rest).await?;
            chunk.chosen.sort_unstable();
            chunk.skipped.add_to_bulk(&mut outcome.answer);
        }

        let verb = if self.per_job.is_none() { Some(self.request.act.command(Vec::new())?) } else { None };
        if self.request.list_ids {
            forecast.list_ids(&mut outcome.answer);
        }
        forecast.report(self.call, verb, &mut outcome.answer).await
    }

    async fn predict(&self, chunk: &BulkChunk, forecast: &mut Forecast) -> Result<(), ApiError> {
        forecast.chain_starts.extend(&chunk.chain_starts);
        let ids = chunk.ids();
        forecast.selected.extend(&ids);

        let commands = match &self.per_job {
            Some(PerJobAction::Edit(patch)) => {
                return bulk_edit::predict_edits(self.call, &self.selection, patch, &ids, forecast).await;
            }
            Some(PerJobAction::RetryFrom(step)) => bulk_restart::commands(step, &ids).collect(),
            None => vec![self.request.act.command(ids)?],
        };
        forecast.add(self.call, commands).await
    }

    async fn apply_per_job(
        &self,
        chunk: BulkChunk,
        action: &PerJobAction,
        outcome: &mut BulkOutcome,
    ) -> Result<(), ApiError> {
        // This proposal changes nothing, but returns the chunk of the first attempt if the request is a retry.
        let ids = chunk.ids();
        let next = chunk.next.map(|last| self.cursor.advanced_to(last).to_stored());
        let command = Command::Chunk { command: Box::new(bulk_edit::placeholder()), ids, versions: Vec::new(), next };
        let committed = self.call.propose(command).await?;
        let CommandResponse::Chunk { ids, next, .. } = committed.answer else {
            return Err(ApiError::unexpected_result());
        };

        let applied = match action {
            PerJobAction::Edit(patch) => bulk_edit::edit_jobs(self.call, &self.selection, patch, &ids).await,
            PerJobAction::RetryFrom(step) => bulk_restart::restart_jobs(self.call, step, &ids).await,
        };
        // Some of the commands may have been applied.
        let applied = applied.map_err(|_| ApiError::outcome_unknown())?;
        outcome.index = committed.index.max(applied.index);
        outcome.answer.next = next.map(|next| self.cursor.with_stored(next).to_string());
        tally_results(&mut outcome.answer, &ids, &applied.results, false);
        outcome.results.extend(ids.iter().zip(&applied.results).map(|(id, result)| BulkResult::new(*id, result)));
        Ok(())
    }

    /// Proposes the chunk, and proposes the jobs that changed concurrently again.
    async fn apply(&mut self, mut chunk: BulkChunk, outcome: &mut BulkOutcome) -> Result<(), ApiError> {
        let mut changed = Vec::new();
        if self.cursor.takes_waiters_first && (chunk.next.is_some() || chunk.chosen.len() > CHUNK_MAX) {
            chunk.chosen = bulk_cancel::waiters_first(self.call, &self.selection, self.cursor, &chunk).await?;
            changed = self.cancel_excess(&mut chunk.chosen, outcome).await.map_err(|error| outcome.failure(error))?;
        }
        changed
            .extend(self.propose(chunk.chosen, chunk.next, 1, outcome).await.map_err(|error| outcome.failure(error))?);

        // The first round has already changed some jobs, so any later failure makes the call's outcome unknown,
        // regardless of which node is the leader.
        self.repeat(changed, outcome).await.map_err(|_| ApiError::outcome_unknown())
    }

    /// Cancels the first of the ordered jobs until the rest fits into one command. Returns the jobs that need another
    /// round.
    async fn cancel_excess(
        &self,
        ordered: &mut Vec<(JobId, Index)>,
        outcome: &mut BulkOutcome,
    ) -> Result<Vec<JobId>, ApiError> {
        let size = self.request.limit.unwrap_or(CHUNK_MAX);
        let mut changed = Vec::new();
        let mut part = FIRST_WAITERS_PART;

        while ordered.len() > 2 * size {
            let key = self.call.context.key_for_part(part, &self.call.body);
            let applied = self.commit(key, ordered[..size].to_vec(), None, 1, outcome).await?;
            changed.extend(applied.changed);
            part += 1;

            // A retry first receives the stored responses of its earlier parts, which can be for other jobs.
            ordered.retain(|(id, _)| !applied.ids.contains(id));
        }
        Ok(changed)
    }

    async fn repeat(&mut self, mut changed: Vec<JobId>, outcome: &mut BulkOutcome) -> Result<(), ApiError> {
        for round in 2..=ROUNDS_MAX {
            if changed.is_empty() {
                break;
            }
            if self.cursor.takes_waiters_first && self.selection.named.is_none() {
                changed = bulk_cancel::latest_jobs(self.call, changed).await?;
            }
            let chunk = self.selection.filter_matching(self.call, changed).await?;
            changed = self.propose(chunk.chosen, None, round, outcome).await?;
            chunk.skipped.add_to_bulk(&mut outcome.answer);
            outcome.add_unchanged(chunk.unchanged);
            outcome.add_rejected(chunk.rejected);
        }
        Ok(())
    }

    /// Proposes one round and adds its results to `outcome`. Returns the jobs that need another round.
    async fn propose(
        &mut self,
        chosen: Vec<(JobId, Index)>,
        next: Option<JobId>,
        round: u64,
        outcome: &mut BulkOutcome,
    ) -> Result<Vec<JobId>, ApiError> {
        let call = self.call;
        let key = match self.proposals {
            0 => call.context.idempotency_key(&call.body),
            part => call.context.key_for_part(part, &call.body),
        };
        self.proposals += 1;
        // A call with an idempotency key proposes even an empty chunk. The result is stored under the key, so a retry
        // gets the original response regardless of which jobs match by then.
        if chosen.is_empty() && key.is_none() {
            return Ok(Vec::new());
        }

        let applied = self.commit(key, chosen, next, round, outcome).await?;
        if round == 1 {
            outcome.was_exhausted = applied.ids.is_empty() && applied.rest.is_none();
            outcome.answer.next = self.cursor.next_text(applied.rest, applied.ids.into_iter());
        }
        Ok(applied.changed)
    }

    /// Applies the action to these jobs with one command, and adds its results to `outcome`.
    async fn commit(
        &self,
        key: Option<IdempotencyKey>,
        mut chosen: Vec<(JobId, Index)>,
        next: Option<JobId>,
        round: u64,
        outcome: &mut BulkOutcome,
    ) -> Result<AppliedChunk, ApiError> {
        let call = self.call;
        chosen.sort_unstable();
        let (ids, versions): (Vec<_>, Vec<_>) = chosen.into_iter().unzip();
        let versions = if self.selection.is_unconditional() { Vec::new() } else { versions };
        let command = self.request.act.command(ids.clone())?;
        let cascade = Cascade::predict(call, &command).await?;
        let next = next.map(|last| self.cursor.advanced_to(last).to_stored());
        let committed = call.propose_with_key(key, cascade.chunk(command, ids, versions, next)).await?;
        let CommandResponse::Chunk { ids, results, next } = committed.answer else {
            return Err(ApiError::unexpected_result());
        };

        outcome.index = committed.index;
        outcome.answer.dependents.extend(cascade.confirm(call, &ids, &results).await);

        let changed = tally_results(&mut outcome.answer, &ids, &results, round < ROUNDS_MAX);
        if self.selection.named.is_some() {
            let settled = ids.iter().zip(&results).filter(|(id, _)| !changed.contains(id));
            outcome.results.extend(settled.map(|(id, result)| BulkResult::new(*id, result)));
        }

        let rest = next.map(|next| self.cursor.with_stored(next));
        Ok(AppliedChunk { ids: ids.into_iter().take(results.len()).collect(), changed, rest })
    }
}

impl BulkOutcome {
    /// A request can be rejected or redirected only while it has changed nothing.
    fn failure(&self, error: ApiError) -> ApiError {
        if self.answer.changed == 0 { error } else { ApiError::outcome_unknown() }
    }

    /// Counts jobs that needed no change. A retried request finds the jobs that it changed itself among them, and
    /// reports their stored results instead.
    fn add_unchanged(&mut self, mut jobs: Vec<JobBrief>) {
        jobs.retain(|job| self.results.iter().all(|result| result.id != job.id));
        self.answer.matched += jobs.len() as u64;
        self.answer.unchanged += jobs.len() as u64;
        self.results.extend(jobs.into_iter().map(|job| BulkResult::new(job.id, &Ok(job))));
    }

    /// Like [`Self::add_unchanged`], for jobs that the selection has rejected.
    fn add_rejected(&mut self, jobs: Vec<(JobId, ErrorBody)>) {
        for (id, error) in jobs {
            if self.results.iter().any(|result| result.id == id) {
                continue;
            }
            self.answer.matched += 1;
            count_rejection(&mut self.answer, id, &error);
            self.results.push(BulkResult { id, ok: false, changed: None, job: None, error: Some(error) });
        }
    }
}

fn count_rejection(answer: &mut BulkAnswer, id: JobId, error: &ErrorBody) {
    answer.refused += 1;
    if answer.refusals.len() < REJECTIONS_MAX {
        answer.refusals.push(BulkRefusal { id, code: error.code.to_string(), message: error.message.clone() });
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
            Err(refusal) => count_rejection(answer, *id, &refusal.into()),
        }

        answer.matched += 1;
    }
    changed
}
