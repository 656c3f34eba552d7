//! Commands that change jobs: cancel, kick, bury, edit, delete and archive. [`super::priority`] has a separate syntax.
//!
//! Jobs specified by ID are changed in one request because they can depend on each other. The cluster validates them
//! together and returns a result for each job. Jobs selected by properties (`--status buried`) are changed in chunks
//! and counted.

use std::{
    collections::HashMap,
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, stream};
use raftq_api::{
    ArchiveAge, ArchiveAnswer, ArchiveRequest, BulkAnswer, BulkDo, BulkRefusal, BulkRequest, BulkResult, BuryRequest,
    CancelRequest, ErrorBody, JobId, NamedAnswer,
};
use raftq_client::{Call, Method};
use raftq_common::clock::Clock;
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::{
    context::Context,
    error::{Exit, Failure, Outcome},
    output::{confirm, error_messages, format::count},
    parse::{
        field_assignment,
        selector::Selection,
        units::{self, Ids},
    },
    requests::resolve_selector,
};

#[derive(Debug, clap::Args)]
pub struct CancelArgs {
    #[command(flatten)]
    select: Target,
    /// Stop running commands as well: TERM, then KILL after 5 s. A second cancel with this flag kills at once
    #[arg(long, conflicts_with = "after_op")]
    kill: bool,
    /// Let the running op end, and cancel the later ones
    #[arg(long)]
    after_op: bool,
    /// The reason, which is kept with each job
    #[arg(long, value_name = "TEXT", value_parser = units::reason)]
    reason: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct KickArgs {
    #[command(flatten)]
    select: Target,
}

#[derive(Debug, clap::Args)]
pub struct BuryArgs {
    #[command(flatten)]
    select: Target,
    /// The reason, which is kept with each job
    #[arg(long, value_name = "TEXT", value_parser = units::reason)]
    reason: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    select: Target,
}

#[derive(Debug, clap::Args)]
pub struct ArchiveArgs {
    #[command(flatten)]
    select: Target,
}

#[derive(Debug, clap::Args)]
pub struct AutoarchiveArgs {
    /// Archive jobs that ended longer ago than this (90, 5m, 6h, 2d), or `all`
    #[arg(value_parser = archive_age)]
    age: ArchiveAge,
    /// Don't ask, however many jobs it is. Scripts are never asked
    #[arg(long, short = 'y')]
    yes: bool,
}

#[derive(Debug, clap::Args)]
pub struct EditArgs {
    /// Job ids, or ranges: 17 20-29
    #[arg(required = true, value_name = "ID")]
    ids: Vec<Ids>,
    /// A field of the spec and its new value, text or JSON: `--set cwd=/srv --set retries=3 --set needs.ram_mb=500`
    #[arg(long, required = true, value_name = "FIELD=VALUE", value_parser = assignment)]
    set: Vec<(String, Value)>,
    /// Change the job only if it still has this version, as shown by `raftq show --json`
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,
    /// Don't ask, however many jobs it is. Scripts are never asked
    #[arg(long, short = 'y')]
    yes: bool,
}

/// A selection that must not be empty: `raftq cancel` alone selects no jobs, not all of them.
#[derive(Debug, clap::Args)]
pub struct Target {
    #[command(flatten)]
    pub selection: Selection,
    /// Only count the jobs that would be changed
    #[arg(long)]
    pub dry_run: bool,
    /// Don't ask, however many jobs it is. Scripts are never asked
    #[arg(long, short = 'y')]
    pub yes: bool,
}

/// An operation that changes jobs, either by ID or in bulk.
pub struct Verb {
    name: &'static str,
    /// An example invocation with the most common selection.
    example: &'static str,
    method: Method,
    /// The part of the URL after `/v1/jobs/{id}`.
    path: &'static str,
    body: Value,
    /// Describes a changed job, so that users notice if they specified the wrong job.
    says: Option<String>,
    /// Set if a job had already finished, in which case `says` does not apply to that job.
    found_ended: AtomicBool,
}

impl Verb {
    pub fn new(name: &'static str, example: &'static str, path: &'static str, body: &impl Serialize) -> Self {
        let body = serde_json::to_value(body).expect("requests are plain structures");
        Self { name, example, method: Method::POST, path, body, says: None, found_ended: AtomicBool::new(false) }
    }

    pub fn saying(self, says: String) -> Self {
        Self { says: Some(says), ..self }
    }

    /// Returns the action for the confirmation prompt: `cancel` 230 jobs, `change the priority of` 230 jobs.
    fn question(&self) -> &'static str {
        if self.name == "priority" { "change the priority of" } else { self.name }
    }

    fn in_bulk(&self) -> BulkDo {
        let mut act = self.body.as_object().cloned().unwrap_or_default();
        act.insert("verb".to_owned(), self.name.into());
        BulkDo::With(act)
    }

    /// Returns whether a job had already finished. The API reports no error in this case, so the command succeeds.
    pub fn found_ended(&self) -> bool {
        self.found_ended.load(Ordering::Relaxed)
    }

    /// Returns the job's status if the job had already finished, in which case `says` does not apply.
    fn ended<'a>(&self, answer: &'a Value) -> Option<&'a str> {
        let status = answer["job"]["status"].as_str().filter(|_| self.says.is_some())?;
        matches!(status, "success" | "error" | "canceled").then_some(status)
    }
}

pub async fn cancel(context: &Context, args: CancelArgs) -> Outcome {
    let request = CancelRequest { kill: args.kill, after_op: args.after_op, reason: args.reason.map(Into::into) };
    apply(context, &args.select, &Verb::new("cancel", "cancel --status queued", "/cancel", &request)).await
}

/// Runs `raftq kill`, the name that other tools use for this operation.
pub async fn kill(context: &Context, args: CancelArgs) -> Outcome {
    cancel(context, CancelArgs { kill: !args.after_op, ..args }).await
}

pub async fn kick(context: &Context, args: KickArgs) -> Outcome {
    let exit = apply(context, &args.select, &Verb::new("kick", "kick --status buried", "/kick", &json!({}))).await?;
    if let Some(left) = ended_badly(context, &args.select.selection).await {
        context.output.note(&format!(
            "not changed: {left} that ended in error or canceled; to run these again too, add --status error,canceled"
        ));
    }
    Ok(exit)
}

/// Describes how many retryable jobs a kick by properties skipped because they had finished, such as `3 jobs`. Returns
/// `None` if there are no such jobs or the query fails.
async fn ended_badly(context: &Context, selection: &Selection) -> Option<String> {
    if !selection.is_by_property() || !selection.ids.is_empty() || selection.status.is_some() {
        return None;
    }
    let ended = Selection { status: Some("error,canceled".to_owned()), ..selection.clone() };
    let (jobs, is_all) = resolve_selector::some(context, &ended).await.ok()?;
    let least = if is_all { "" } else { "at least " };
    (jobs > 0).then(|| format!("{least}{}", count(jobs, "job")))
}

pub async fn bury(context: &Context, args: BuryArgs) -> Outcome {
    let request = BuryRequest { reason: args.reason.map(Into::into) };
    apply(context, &args.select, &Verb::new("bury", "bury --status queued", "/bury", &request)).await
}

pub async fn delete(context: &Context, args: DeleteArgs) -> Outcome {
    let verb = Verb { method: Method::DELETE, ..Verb::new("delete", "delete --status canceled", "", &json!({})) };
    apply(context, &args.select, &verb).await
}

pub async fn archive(context: &Context, args: ArchiveArgs) -> Outcome {
    apply(context, &args.select, &Verb::new("archive", "archive --status success", "/archive", &json!({}))).await
}

pub async fn edit(context: &Context, args: EditArgs) -> Outcome {
    let version = args.if_version.map(|version| ("version".to_owned(), version.into()));
    let mut fields = Map::new();
    for (path, value) in args.set.into_iter().chain(version) {
        put(&mut fields, &path, value).map_err(Failure::usage)?;
    }
    let verb = Verb { method: Method::PATCH, ..Verb::new("edit", "edit", "", &fields) };
    let ids: Vec<u64> = args.ids.iter().flat_map(|ids| ids.iter()).collect();
    if ids.len() > confirm::NAMED_MAX && !args.yes && confirm::is_typed() {
        let agrees = confirm::agrees(context, verb.question(), ids.len() as u64)?;
        if !agrees {
            return Ok(Exit::Failed);
        }
    }
    one_by_one(context, &ids, &verb).await
}

/// Sets a field of the request. `needs.ram_mb` is a field of `needs`, which may have other fields already.
fn put(fields: &mut Map<String, Value>, path: &str, value: Value) -> Result<(), String> {
    let Some((outer, inner)) = path.split_once('.') else {
        fields.insert(path.to_owned(), value);
        return Ok(());
    };
    match fields.entry(outer).or_insert_with(|| Value::Object(Map::new())) {
        Value::Object(object) => put(object, inner, value),
        _ => Err(format!("`{outer}` is set both as a whole and in parts; use one or the other")),
    }
}

/// Parses `FIELD=VALUE` and converts the value to the field's type.
fn assignment(text: &str) -> Result<(String, Value), String> {
    let parts = text.split_once('=').filter(|(field, _)| !field.is_empty());
    let (field, value) = parts.ok_or_else(|| format!("`{text}` is not FIELD=VALUE"))?;
    Ok((field.to_owned(), field_assignment::value(field, value)))
}

pub async fn apply(context: &Context, target: &Target, verb: &Verb) -> Outcome {
    let by_property = target.selection.is_by_property() || target.dry_run;
    match (target.selection.ids().is_empty(), by_property) {
        (true, false) => Err(Failure::usage(format!(
            "which jobs? Give their ids, or select them, as in `raftq {} --queue etl`",
            verb.example
        ))),
        _ if !may_go_on(context, target, verb).await? => Ok(Exit::Failed),
        (_, true) => in_bulk(context, target, verb).await,
        (false, false) => match &*target.selection.ids() {
            [id] => one_by_one(context, &[*id], verb).await,
            ids => together(context, ids, verb).await,
        },
    }
}

/// Prompts before changing many jobs. Returns true without a prompt in scripts and for small selections.
async fn may_go_on(context: &Context, target: &Target, verb: &Verb) -> Result<bool, Failure> {
    if target.yes || target.dry_run || !confirm::is_typed() {
        return Ok(true);
    }
    let (jobs, few) = match target.selection.is_by_property() {
        true => (matching(context, target, verb).await?, 1),
        false => (target.selection.ids().len() as u64, confirm::NAMED_MAX as u64),
    };
    if jobs > few { confirm::agrees(context, verb.question(), jobs) } else { Ok(true) }
}

/// Counts the jobs that the command would change.
async fn matching(context: &Context, target: &Target, verb: &Verb) -> Result<u64, Failure> {
    let request = BulkRequest { dry_run: true, ..bulk_request(target, verb) };
    context.bulk(request).try_fold(0, async |matched, chunk| Ok(matched + chunk.matched)).await
}

/// The maximum number of concurrent requests.
const CALLS_AT_ONCE: usize = 32;

async fn one_by_one(context: &Context, ids: &[u64], verb: &Verb) -> Outcome {
    let progress = context.output.progress((ids.len() > CALLS_AT_ONCE).then_some(ids.len() as u64), verb.name);
    let mut answers =
        stream::iter(ids.iter().map(|id| async move { (*id, call(context, *id, verb).await) })).buffered(CALLS_AT_ONCE);
    let mut results = Vec::new();
    let mut failed = false;
    while let Some((id, outcome)) = answers.next().await {
        progress.inc(1);
        match outcome {
            Ok(answer) => results.push(progress.suspend(|| done(context, id, verb, &answer))?),
            Err(failure) => {
                let Some(error) = failure.refusal().filter(|error| is_about_the_job(&error.code)) else {
                    return Err(failure);
                };
                failed = true;
                progress.suspend(|| context.output.refused("job", id, &error_messages::said(error)));
                results.push(json!({ "id": id, "ok": false, "error": error }));
            }
        }
    }
    progress.finish_and_clear();
    if context.output.is_json() {
        context.output.json(&json!({ "results": results }))?;
    }
    Ok(Exit::ok_if(!failed))
}

/// The maximum number of job IDs per request.
const NAMED_AT_ONCE: usize = 1000;

/// Changes the jobs together, in as few requests as the limit on IDs allows.
async fn together(context: &Context, ids: &[u64], verb: &Verb) -> Outcome {
    let mut results = HashMap::new();
    let mut stopped_by = call_in_chunks(context, ids, verb, &mut results).await.err();
    let mut told = Vec::new();
    let mut failed = false;
    for result in ids.iter().filter_map(|id| results.remove(id)) {
        let Some(error) = &result.error else {
            told.push(done(context, result.id.0, verb, &json!(result))?);
            continue;
        };
        failed = true;
        if !is_about_the_job(&error.code) {
            stopped_by.get_or_insert_with(|| Failure::Refused(error.clone()));
            continue;
        }
        context.output.refused("job", result.id.0, &error_messages::said(error));
        told.push(json!(result));
    }
    if context.output.is_json() && !told.is_empty() {
        context.output.json(&json!({ "results": told }))?;
    }
    stopped_by.map_or(Ok(Exit::ok_if(!failed)), Err)
}

/// Adds each job's result to `results`, which therefore stays valid if a later call fails.
async fn call_in_chunks(
    context: &Context,
    ids: &[u64],
    verb: &Verb,
    results: &mut HashMap<u64, BulkResult>,
) -> Result<(), Failure> {
    let is_delete = verb.name == "delete";
    let mut remaining = ids.to_vec();
    remaining.sort_unstable();
    remaining.dedup();
    let progress = context.output.progress((ids.len() > NAMED_AT_ONCE).then_some(ids.len() as u64), verb.name);
    // A job cannot be deleted before its dependents. They usually have higher IDs, so start with those, and then retry
    // the blocked jobs in alternating directions until two passes in a row delete nothing.
    let mut idle_passes = 0;
    let outcome = 'passes: loop {
        if is_delete {
            remaining.reverse();
        }
        for chunk in remaining.chunks(NAMED_AT_ONCE) {
            match call_together(context, chunk, verb).await {
                Ok(of_chunk) => results.extend(of_chunk.into_iter().map(|result| (result.id.0, result))),
                Err(failure) => break 'passes Err(failure),
            }
            progress.inc(chunk.len() as u64);
        }
        let attempted = remaining.len();
        // The error for a job that is still in use identifies the dependent in `by`.
        remaining.retain(|id| {
            results
                .get(id)
                .and_then(|result| result.error.as_ref())
                .is_some_and(|error| error.details.contains_key("by"))
        });
        idle_passes = if remaining.len() == attempted { idle_passes + 1 } else { 0 };
        if !is_delete || attempted <= NAMED_AT_ONCE || idle_passes == 2 {
            break Ok(());
        }
        progress.set_position((ids.len() - remaining.len()) as u64);
    };
    progress.finish_and_clear();
    outcome
}

async fn call_together(context: &Context, ids: &[u64], verb: &Verb) -> Result<Vec<BulkResult>, Failure> {
    let select = Map::from_iter([("ids".to_owned(), json!(ids))]);
    let request = BulkRequest { act: verb.in_bulk(), select, limit: None, after: None, dry_run: false };
    let answer: NamedAnswer = context.write(Method::POST, "/v1/jobs/bulk", &request).await?;
    if !answer.results.is_empty() {
        return Ok(answer.results);
    }
    Ok(by_refusals(ids, &answer.counts))
}

/// Derives per-job results from an older node's response. Such a node lists only rejected jobs and truncates a long
/// list, in which case the outcome of the other jobs is unknown.
fn by_refusals(ids: &[u64], counts: &BulkAnswer) -> Vec<BulkResult> {
    let refused: HashMap<u64, ErrorBody> = counts.refusals.iter().map(|r| (r.id.0, body(r))).collect();
    let unnamed = counts.refused.saturating_sub(refused.len() as u64);
    let unknown = (unnamed > 0).then(|| {
        let message = format!(
            "{unnamed} more jobs were refused, but this older node does not say which: `raftq list` shows how they are now"
        );
        ErrorBody::new("outcome_unknown", message)
    });
    let result = |id: &u64| {
        let error = refused.get(id).or(unknown.as_ref()).cloned();
        BulkResult { id: JobId(*id), ok: error.is_none(), changed: error.is_none().then_some(true), job: None, error }
    };
    ids.iter().map(result).collect()
}

async fn call(context: &Context, id: u64, verb: &Verb) -> Result<Value, Failure> {
    context.write(verb.method.clone(), &format!("/v1/jobs/{id}{}", verb.path), &verb.body).await
}

/// Prints the new status of one job, and returns its result for `--json`.
fn done(context: &Context, id: u64, verb: &Verb, answer: &Value) -> Result<Value, Failure> {
    let changed = answer["changed"].as_bool().unwrap_or(true);
    if let Some(status) = verb.ended(answer) {
        verb.found_ended.store(true, Ordering::Relaxed);
        context.output.note(&format!("job {id} has already ended ({status}) and was not changed"));
    }
    if verb.name == "kick" && answer["job"]["status"] == "success" {
        context.output.note(&format!("job {id} has succeeded; `raftq rerun {id}` runs it again as a new job"));
    }
    if !context.output.is_json() {
        let unsaid = if verb.name == "delete" { "deleted" } else { "changed" };
        let status = answer["job"]["status"].as_str().filter(|_| verb.name != "delete").unwrap_or(unsaid);
        let remark = if changed { status.to_owned() } else { format!("{status} (unchanged)") };
        match verb.says.as_ref().filter(|_| context.output.is_terminal() && verb.ended(answer).is_none()) {
            Some(says) => context.output.line(&format!("job {id} {says}: {remark}"))?,
            None => context.output.rows(&[], &[vec![id.to_string(), remark]])?,
        }
    }
    let mut result = Map::new();
    result.insert("id".into(), id.into());
    result.insert("ok".into(), true.into());
    result.insert("changed".into(), changed.into());
    result.extend(answer.get("job").map(|job| ("job".to_owned(), job.clone())));
    Ok(result.into())
}

/// Returns whether an error affects only one job, so that the command can continue. A drained or full queue, or an
/// internal error, aborts the command.
fn is_about_the_job(code: &str) -> bool {
    crate::error::exit_of_code(code) == Exit::Failed
}

fn body(refusal: &BulkRefusal) -> ErrorBody {
    let (code, message) = (refusal.code.clone().into(), refusal.message.clone());
    error_messages::said(&ErrorBody { code, message, details: Map::new() })
}

/// Changes the selected jobs in chunks and reports each rejection that the responses list.
async fn in_bulk(context: &Context, target: &Target, verb: &Verb) -> Outcome {
    let progress = context.output.progress(None, verb.name);
    let mut chunks = pin!(context.bulk(bulk_request(target, verb)));
    let mut total = BulkAnswer::default();
    while let Some(chunk) = chunks.try_next().await? {
        progress.inc(chunk.matched);
        for refusal in &chunk.refusals {
            progress.suspend(|| context.output.refused("job", refusal.id.0, &body(refusal)));
        }
        add(&mut total, chunk);
    }
    progress.finish_and_clear();
    print_counts(context, &total)?;
    if total.matched == 0
        && verb.name == "kick"
        && resolve_selector::has_archived_failure(context, &target.selection).await
    {
        context.output.note("archived jobs of this group have failed: `raftq list --archived` shows them, and `raftq kick` takes their ids");
    }
    Ok(Exit::ok_if(total.refused == 0))
}

fn bulk_request(target: &Target, verb: &Verb) -> BulkRequest {
    let select = target.selection.query().into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
    BulkRequest { act: verb.in_bulk(), select, limit: None, after: None, dry_run: target.dry_run }
}

fn add(total: &mut BulkAnswer, chunk: BulkAnswer) {
    total.matched += chunk.matched;
    total.changed += chunk.changed;
    total.unchanged += chunk.unchanged;
    total.refused += chunk.refused;
    total.refusals.extend(chunk.refusals);
}

fn print_counts(context: &Context, total: &BulkAnswer) -> Result<(), Failure> {
    if context.output.is_json() {
        return Ok(context.output.json(&json!(total))?);
    }
    let counts = [
        ("matched", total.matched),
        ("changed", total.changed),
        ("unchanged", total.unchanged),
        ("refused", total.refused),
    ];
    Ok(context.output.record(&counts.map(|(name, count)| (name, count.to_string())))?)
}

pub async fn autoarchive(context: &Context, args: AutoarchiveArgs) -> Outcome {
    if !args.yes && confirm::is_typed() {
        let target = Target { selection: ended_before(args.age), dry_run: true, yes: true };
        let verb = Verb::new("archive", "archive", "/archive", &json!({}));
        let jobs = matching(context, &target, &verb).await?;
        if jobs > 1 && !confirm::agrees(context, verb.question(), jobs)? {
            return Ok(Exit::Failed);
        }
    }
    let progress = context.output.progress(None, "archived");
    let mut archived = 0;
    let mut after = None;
    let left = loop {
        let request = ArchiveRequest { age_s: Some(args.age), after, ..ArchiveRequest::default() };
        let call = Call::write(Method::POST, "/v1/archive", &request, context.deadline())?;
        let chunk: ArchiveAnswer = context.client.call(call).await?.json()?;
        archived += chunk.archived;
        progress.inc(chunk.archived);
        if chunk.left == 0 || chunk.next.is_none() {
            break chunk.left;
        }
        after = chunk.next;
    };
    progress.finish_and_clear();
    match context.output.is_json() {
        true => context.output.json(&json!({ "archived": archived, "left": left }))?,
        false => context.output.record(&[("archived", archived.to_string()), ("left", left.to_string())])?,
    }
    Ok(Exit::Ok)
}

/// Returns the selection for `autoarchive`.
fn ended_before(age: ArchiveAge) -> Selection {
    let filter = match age {
        ArchiveAge::All => None,
        ArchiveAge::Seconds(age) => {
            let before = Clock::system().wall_ms().saturating_sub(age.saturating_mul(1000));
            Some(format!("ended_at <= {before}"))
        }
    };
    Selection { status: Some("success,error,canceled".to_owned()), filter, ..Selection::default() }
}

fn archive_age(text: &str) -> Result<ArchiveAge, String> {
    match text {
        "all" => Ok(ArchiveAge::All),
        text => units::duration(text).map(|age: Duration| ArchiveAge::Seconds(age.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_node_that_names_some_refusals_leaves_the_others_unknown() {
        let told = |refused: u64| {
            let refusals = json!([{ "id": 2, "code": "finished", "message": "it has ended" }]);
            let counts = json!({ "matched": 3, "changed": 3 - refused, "unchanged": 0, "refused": refused, "refusals": refusals });
            let counts: BulkAnswer = serde_json::from_value(counts).expect("counts");
            let results = by_refusals(&[1, 2, 3], &counts);
            results.into_iter().map(|result| result.error.map(|error| error.code.to_string())).collect::<Vec<_>>()
        };
        let (refused, unknown) = (Some("finished".to_owned()), Some("outcome_unknown".to_owned()));
        assert_eq!(told(1), [None, refused.clone(), None]);
        assert_eq!(told(2), [unknown.clone(), refused, unknown]);
        assert!(!is_about_the_job("outcome_unknown"), "so it is told once, and the command fails");
    }
}
