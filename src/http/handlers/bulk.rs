//! POST /v1/jobs/bulk: one verb for many jobs, a chunk for each call.

use std::iter::successors;

use serde_json::{Map, Value};

use super::bulk_cursor::Cursor;
use crate::{
    answers::{
        read,
        select::{Page, Selection, SelectionParams, Start, parse_ids},
    },
    api::{BulkAnswer, BulkRefusal, BulkRequest, BulkResult, NamedAnswer, Times, decode_bulk},
    http::{
        call::{Call, off_the_runtime},
        failure::Failure,
        reply::Reply,
    },
    queue::{
        applied::{Answer, JobBrief},
        command::Command,
        feature_level::FeatureLevel,
        ids::{Index, JobId},
        job::{Hold, Job, Status},
        limits::JOBS_PER_REQUEST_MAX,
        refusal::Refusal,
    },
    raft::{Consistency, View},
};

/// Jobs in one chunk. A chunk is one log entry, and longer ones would hold up the entries behind it.
const CHUNK_MAX: usize = 1_000;
/// How many refusals an answer lists. All of them are counted.
const REFUSALS_MAX: usize = 100;

/// The log leaves a job alone that changed after it was selected and before the entry was applied. The call then
/// selects it again and proposes it in another round. After the last round, such a job counts as refused.
const ROUNDS_MAX: u64 = 8;

pub async fn bulk(call: Call) -> Result<Reply, Failure> {
    let request = call.decode_with(|body| Ok(decode_bulk(body)?)).await?;
    // An invalid verb is refused even if no job is selected.
    let verb = request.act.command(Vec::new())?;
    call.leader_only().await?;
    let cursor = Cursor::parse(&request, &verb)?;
    let mut selection = Selected::read(&request, &verb, cursor, &call.times())?;
    selection.selection.sight = call.sight();
    selection.selection.veil = call.veil();
    let Chunk { mut index, mut chosen, passed, next } = selection.chunk(&call, &request, cursor).await?;
    // Refusals and results are listed in ascending order, whichever way the chunks go.
    chosen.sort_unstable_by_key(|(id, _)| *id);
    let cursor = Cursor { is_aside: selection.kicks == Some(Kicked::Aside), ..cursor };
    let next = next.map(|last| cursor.advanced_to(last));
    // Older versions would take the bit for a part of the id, and a named id may have any bit.
    let keeps_bit = call.http.node.feature_level() >= FeatureLevel(9) && selection.named.is_none();
    let mut key = call.context.key(&call.body);
    let mut answer = BulkAnswer { next: next.map(|next| next.to_string()), ..BulkAnswer::default() };
    if request.dry_run {
        return Ok(Reply::json(&BulkAnswer { matched: chosen.len() as u64 + passed, ..answer }).at(index));
    }
    (answer.matched, answer.unchanged) = (passed, passed);
    let stored = |next: Cursor| if keeps_bit { next.stored() } else { next.last_id() };
    let read = |next: JobId| if keeps_bit { cursor.restored(next) } else { cursor.advanced_to(next) };
    let mut results = Vec::new();
    for round in 1..=ROUNDS_MAX {
        // A call with an idempotency key proposes even an empty chunk: the log stores the chunk under the key, so a
        // repeat gets the first answer, whichever jobs match by now.
        if chosen.is_empty() && key.is_none() {
            break;
        }
        // After the first round some jobs are changed. So a later failure leaves the call's outcome unknown, whichever
        // node leads.
        let failed = |failure| if round == 1 { failure } else { Failure::outcome_unknown() };
        let (ids, versions): (Vec<_>, Vec<_>) = chosen.into_iter().unzip();
        let versions = if selection.is_by_name() { Vec::new() } else { versions };
        let command = Box::new(request.act.command(ids.clone())?);
        let chunk = Command::Chunk { command, ids, versions, next: next.map(stored) };
        let proposed = call.propose_with_key(key, chunk).await;
        let committed = proposed.map_err(failed)?;
        let Answer::Chunk { ids, results: of_ids, next } = committed.answer else { return Err(Failure::odd_answer()) };
        index = committed.index;
        let changed = count(&mut answer, &ids, &of_ids, round < ROUNDS_MAX);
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
        chosen = selection.among(&call, changed).await.map_err(|_| Failure::outcome_unknown())?.chosen;
        key = call.context.key_of_part(round, &call.body);
    }
    if selection.named.is_some() {
        return Ok(Reply::json(&NamedAnswer { counts: answer, results }).at(index));
    }
    Ok(Reply::json(&answer).at(index))
}

/// The statuses that a verb applies to if the call selects none. Otherwise the answer would list a refusal for every
/// job that ended long ago.
fn default_statuses(verb: &Command) -> Vec<Status> {
    let ended = match verb {
        Command::Delete { .. } => return Vec::new(),
        Command::Archive { .. } => true,
        _ => false,
    };
    Status::ALL.into_iter().filter(|status| status.is_final() == ended).collect()
}

/// The jobs that a bulk call selects.
struct Selected {
    named: Option<Vec<JobId>>,
    selection: Selection,
    kicks: Option<Kicked>,
    /// A bury that names no jobs is about those that wait. What has failed stays among the failed.
    passes_failed: bool,
}

/// What a kick that names no jobs is about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kicked {
    /// The selection names statuses.
    Chosen,
    /// What waits for its first run, because of a delay, goes on waiting.
    Failed,
    /// All that there is to kick in the whole selection was put aside.
    Aside,
}

impl Kicked {
    /// What somebody has put aside runs only if it is named, or if nothing else is selected.
    fn means(self, job: &Job) -> bool {
        let is_planned = job.status() == Status::Delayed && !job.had_leases();
        match self {
            Self::Chosen => job.hold != Hold::Aside,
            Self::Failed => job.hold != Hold::Aside && !is_planned,
            Self::Aside => job.hold == Hold::Aside,
        }
    }

    /// What a kick is about whose first chunk is `page`.
    fn or_aside(self, selection: &Selection, view: &View, page: &Page<JobId>) -> Self {
        let has_any = |page: &Page<JobId>| page.jobs.iter().any(|parts| self.means(&parts.job));
        let after = |page: &Page<JobId>| Some(selection.page(view, Start::After(page.next?), CHUNK_MAX, &[]));
        if has_any(page) || successors(after(page), after).any(|page| has_any(&page)) { self } else { Self::Aside }
    }
}

/// Jobs with their versions, or 0 for a job that doesn't exist. The next chunk begins after `next`.
struct Chunk {
    index: u64,
    chosen: Vec<(JobId, Index)>,
    /// How many more match, and stay as they are.
    passed: u64,
    next: Option<JobId>,
}

impl Chunk {
    /// Leaves job `id` and all older jobs to the next chunk, unless this chunk would then be empty.
    fn end_above(&mut self, id: JobId) {
        let Some(last) = self.chosen.iter().map(|(chosen, _)| *chosen).filter(|chosen| *chosen > id).min() else {
            return;
        };
        self.chosen.retain(|(chosen, _)| *chosen >= last);
        self.next = Some(last);
    }
}

impl Selected {
    fn read(request: &BulkRequest, verb: &Command, cursor: Cursor, times: Times<'_>) -> Result<Self, Failure> {
        let mut params = selection(&request.select)?;
        let named = params.ids.take().map(|text| parse_ids(&text)).transpose()?;
        let mut selection = params.parse(times)?;
        let kicked = match cursor.is_aside {
            true => Kicked::Aside,
            false if selection.statuses.is_empty() => Kicked::Failed,
            false => Kicked::Chosen,
        };
        if named.is_none() && selection.statuses.is_empty() {
            selection.statuses.extend(default_statuses(verb));
        }
        let passes_failed = named.is_none() && matches!(verb, Command::Bury { .. });
        Ok(Self { named, selection, kicks: matches!(verb, Command::Kick { .. }).then_some(kicked), passes_failed })
    }

    /// Whether the call names its jobs and sets no other condition. Then the verb applies whatever their version is.
    fn is_by_name(&self) -> bool {
        self.named.is_some() && self.selection.is_any()
    }

    async fn chunk(&mut self, call: &Call, request: &BulkRequest, cursor: Cursor) -> Result<Chunk, Failure> {
        let limit = request.limit.unwrap_or(CHUNK_MAX);
        if limit == 0 || limit > CHUNK_MAX {
            return Err(Failure::invalid("limit", "a piece has 1 to 1000 jobs"));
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
        call: &Call,
        request: &BulkRequest,
        cursor: Cursor,
        mut chunk: Chunk,
    ) -> Result<Chunk, Failure> {
        while let Some(boundary) = chunk.next {
            let view = call.http.view(Consistency::Local, chunk.index, call.context.deadline).await?;
            let seen = read::look(&view, |state| {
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

    /// The first `limit` selected jobs from the cursor on.
    async fn page(
        &mut self,
        call: &Call,
        request: &BulkRequest,
        cursor: Cursor,
        limit: usize,
    ) -> Result<Chunk, Failure> {
        let Some(named) = &self.named else {
            let (view, selection) = (call.view().await?, self.selection.clone());
            let (kicks, is_first) = (self.kicks, request.after.is_none());
            let looking = off_the_runtime(move || {
                let mut page = selection.page(&view, cursor.start(), limit, &[]);
                page.jobs.retain(|parts| cursor.contains(parts.job.id));
                page.next = page.next.filter(|next| cursor.contains(*next));
                let kicks =
                    kicks.map(|kicked| if is_first { kicked.or_aside(&selection, &view, &page) } else { kicked });
                Ok((page, kicks))
            });
            let (page, kicks) = looking.await?;
            self.kicks = kicks;
            let meant =
                page.jobs.iter().map(|parts| &parts.job).filter(|job| kicks.is_none_or(|kicked| kicked.means(job)));
            let (passed, meant): (Vec<_>, Vec<_>) =
                meant.partition(|job| self.passes_failed && job.hold == Hold::Buried);
            let chosen = meant.into_iter().map(|job| (job.id, job.version)).collect();
            return Ok(Chunk { index: page.index, chosen, passed: passed.len() as u64, next: page.next });
        };
        let mut ids: Vec<JobId> = named.iter().copied().filter(|id| cursor.contains(*id)).collect();
        ids.sort_unstable();
        ids.dedup();
        if cursor.is_descending() {
            ids.reverse();
        }
        let next = (ids.len() > limit).then(|| ids[limit - 1]);
        ids.truncate(limit);
        Ok(Chunk { next, ..self.among(call, ids).await? })
    }

    /// Those of these jobs that the selection matches now. A named job that doesn't exist is kept, so that the log
    /// refuses it by name.
    async fn among(&self, call: &Call, ids: Vec<JobId>) -> Result<Chunk, Failure> {
        let (view, selection, is_named) = (call.view().await?, self.selection.clone(), self.named.is_some());
        // A job may have failed, or been put aside, since it was chosen.
        let (kicks, passes_failed) = (self.kicks.filter(|_| !is_named), self.passes_failed);
        off_the_runtime(move || {
            let mut seen = read::jobs(&view, &ids, &[]);
            selection.hide(&*seen.rows, &mut seen.value);
            let chosen = ids.into_iter().zip(&mut seen.value).filter_map(|(id, parts)| match parts {
                Some(parts) if kicks.is_some_and(|kicked| !kicked.means(&parts.job)) => None,
                Some(parts) if passes_failed && parts.job.hold == Hold::Buried => None,
                Some(parts) => selection.fits(&*seen.rows, parts).then_some((id, parts.job.version)),
                None => is_named.then_some((id, Index(0))),
            });
            Ok(Chunk { index: seen.index, chosen: chosen.collect(), passed: 0, next: None })
        })
        .await
    }
}

/// The selection's fields that take several values.
const LISTS: [&str; 2] = ["ids", "status"];

/// Reads `select`. It has the same names as a listing's query string, with JSON values.
fn selection(fields: &Map<String, Value>) -> Result<SelectionParams, Failure> {
    let params = fields.iter().map(|(name, value)| Ok((name.clone(), param(name, value)?)));
    let params = params.collect::<Result<Map<String, Value>, Failure>>()?;
    let bytes = serde_json::to_vec(&params).expect("JSON values encode");
    crate::api::decode(&bytes).map_err(|refusal| match refusal {
        Refusal::Invalid { field, message } => Failure::invalid(&format!("select.{field}"), &message),
        other => other.into(),
    })
}

fn param(name: &str, value: &Value) -> Result<Value, Failure> {
    Ok(match value {
        // A `null`, from a client that lacks the value, must not select every job.
        Value::Null => {
            return Err(Failure::invalid(
                &format!("select.{name}"),
                "null chooses no jobs; give a value, or leave this out",
            ));
        }
        Value::Array(items) if LISTS.contains(&name) => items.iter().map(plain).collect::<Vec<_>>().join(",").into(),
        Value::Number(_) => plain(value).into(),
        Value::Array(_) | Value::Object(_) | Value::Bool(_) | Value::String(_) => value.clone(),
    })
}

fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Counts the results. Returns the jobs that had changed if they may be tried again; those are not counted yet.
fn count(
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
                if answer.refusals.len() < REFUSALS_MAX {
                    let (code, message) = (refusal.code().to_owned(), refusal.to_string());
                    answer.refusals.push(BulkRefusal { id: *id, code, message });
                }
            }
        }
        answer.matched += 1;
    }
    changed
}
