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
    CancelRequest, ErrorBody, JobActionResponse, JobId, NamedAnswer,
};
use raftq_client::{Call, Method};
use raftq_common::clock::Clock;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{confirm, error_messages, format::pluralize},
    parse::{
        field_assignment,
        selector::SelectorArgs,
        units::{self, IdRange},
    },
    requests::resolve_selector,
};

#[derive(Debug, clap::Args)]
pub struct CancelArgs {
    #[command(flatten)]
    select: RequiredSelector,
    /// Also stop running commands, with SIGTERM and then SIGKILL after 5 seconds. A second cancel with this flag sends
    /// SIGKILL immediately
    #[arg(long, conflicts_with = "after_op")]
    kill: bool,
    /// Let the running op finish, and cancel the remaining ops
    #[arg(long)]
    after_op: bool,
    /// Reason to record with each job [default: none]
    #[arg(long, value_name = "TEXT", value_parser = units::parse_reason)]
    reason: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct KickArgs {
    #[command(flatten)]
    select: RequiredSelector,
}

#[derive(Debug, clap::Args)]
pub struct BuryArgs {
    #[command(flatten)]
    select: RequiredSelector,
    /// Reason to record with each job [default: none]
    #[arg(long, value_name = "TEXT", value_parser = units::parse_reason)]
    reason: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    select: RequiredSelector,
}

#[derive(Debug, clap::Args)]
pub struct ArchiveArgs {
    #[command(flatten)]
    select: RequiredSelector,
}

#[derive(Debug, clap::Args)]
pub struct AutoarchiveArgs {
    /// Minimum time since a job finished, such as 5m, 6h or 2d, or `all` for every finished job
    #[arg(value_parser = parse_archive_age)]
    age: ArchiveAge,
    /// Skip the confirmation prompt for multiple jobs. Scripts are never prompted
    #[arg(long, short = 'y')]
    yes: bool,
}

#[derive(Debug, clap::Args)]
pub struct EditArgs {
    /// Job IDs or ranges, such as `17 20-29`
    #[arg(required = true, value_name = "ID")]
    ids: Vec<IdRange>,
    /// Set a spec field to a text or JSON value, such as `retries=3` or `needs.ram_mb=500`. Repeatable
    #[arg(long, required = true, value_name = "FIELD=VALUE", value_parser = parse_assignment)]
    set: Vec<(String, Value)>,
    /// Edit the job only if it still has this version from `raftq show --json` [default: any version]
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,
    /// Skip the confirmation prompt for multiple jobs. Scripts are never prompted
    #[arg(long, short = 'y')]
    yes: bool,
}

/// A selection that must not be empty: `raftq cancel` alone selects no jobs, not all of them.
#[derive(Debug, clap::Args)]
pub struct RequiredSelector {
    #[command(flatten)]
    pub selection: SelectorArgs,
    /// Count the matching jobs without changing them
    #[arg(long)]
    pub dry_run: bool,
    /// Skip the confirmation prompt for multiple jobs. Scripts are never prompted
    #[arg(long, short = 'y')]
    pub yes: bool,
}

/// An operation that changes jobs, either by ID or in bulk.
pub struct JobAction {
    name: &'static str,
    /// The action in the confirmation prompt: `cancel` 230 jobs, `change the priority of` 230 jobs.
    prompt: &'static str,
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

impl JobAction {
    pub fn new(name: &'static str, example: &'static str, path: &'static str, body: &impl Serialize) -> Self {
        let body = serde_json::to_value(body).expect("requests are plain structures");
        let found_ended = AtomicBool::new(false);
        Self { name, prompt: name, example, method: Method::POST, path, body, says: None, found_ended }
    }

    pub fn with_message(self, says: String) -> Self {
        Self { says: Some(says), ..self }
    }

    pub fn with_prompt(self, prompt: &'static str) -> Self {
        Self { prompt, ..self }
    }

    pub fn to_bulk_action(&self) -> BulkDo {
        let mut act = self.body.as_object().cloned().unwrap_or_default();
        act.insert("verb".to_owned(), self.name.into());
        BulkDo::With(act)
    }

    /// Returns whether a job had already finished. The API reports no error in this case, so the command succeeds.
    pub fn was_already_finished(&self) -> bool {
        self.found_ended.load(Ordering::Relaxed)
    }

    /// Returns the job's status if the job had already finished, in which case `says` does not apply.
    fn finished_status<'a>(&self, answer: &'a JobActionResponse) -> Option<&'a str> {
        let status = answer.status().filter(|_| self.says.is_some())?;
        matches!(status, "success" | "error" | "canceled").then_some(status)
    }
}

pub async fn cancel(context: &CliContext, args: CancelArgs) -> CliResult {
    let request = CancelRequest { kill: args.kill, after_op: args.after_op, reason: args.reason.map(Into::into) };
    apply(context, &args.select, &JobAction::new("cancel", "cancel --status queued", "/cancel", &request)).await
}

/// Runs `raftq kill`, the name that other tools use for this operation.
pub async fn kill(context: &CliContext, args: CancelArgs) -> CliResult {
    cancel(context, CancelArgs { kill: !args.after_op, ..args }).await
}

pub async fn kick(context: &CliContext, args: KickArgs) -> CliResult {
    let exit =
        apply(context, &args.select, &JobAction::new("kick", "kick --status buried", "/kick", &json!({}))).await?;
    if let Some(left) = count_skipped_failures(context, &args.select.selection).await {
        context.output.note(&format!(
            "not changed: {left} that ended in error or canceled; to run these again too, add --status error,canceled"
        ));
    }
    Ok(exit)
}

/// Describes how many retryable jobs a kick by properties skipped because they had finished, such as `3 jobs`. Returns
/// `None` if there are no such jobs or the query fails.
async fn count_skipped_failures(context: &CliContext, selection: &SelectorArgs) -> Option<String> {
    if !selection.is_by_property() || !selection.ids.is_empty() || selection.status.is_some() {
        return None;
    }
    let ended = SelectorArgs { status: Some("error,canceled".to_owned()), ..selection.clone() };
    let (jobs, is_all) = resolve_selector::count_first_page(context, &ended).await.ok()?;
    let least = if is_all { "" } else { "at least " };
    (jobs > 0).then(|| format!("{least}{}", pluralize(jobs, "job")))
}

pub async fn bury(context: &CliContext, args: BuryArgs) -> CliResult {
    let request = BuryRequest { reason: args.reason.map(Into::into) };
    apply(context, &args.select, &JobAction::new("bury", "bury --status queued", "/bury", &request)).await
}

pub async fn delete(context: &CliContext, args: DeleteArgs) -> CliResult {
    let verb =
        JobAction { method: Method::DELETE, ..JobAction::new("delete", "delete --status canceled", "", &json!({})) };
    apply(context, &args.select, &verb).await
}

pub async fn archive(context: &CliContext, args: ArchiveArgs) -> CliResult {
    apply(context, &args.select, &JobAction::new("archive", "archive --status success", "/archive", &json!({}))).await
}

pub async fn edit(context: &CliContext, args: EditArgs) -> CliResult {
    let version = args.if_version.map(|version| ("version".to_owned(), version.into()));
    let mut fields = Map::new();
    for (path, value) in args.set.into_iter().chain(version) {
        set_field(&mut fields, &path, value).map_err(CliError::usage)?;
    }
    let verb = JobAction { method: Method::PATCH, ..JobAction::new("edit", "edit", "", &fields) };
    let ids: Vec<u64> = args.ids.iter().flat_map(|ids| ids.iter()).collect();
    if ids.len() > confirm::UNCONFIRMED_IDS_MAX && !args.yes && confirm::is_interactive() {
        let agrees = confirm::confirm_jobs(context, verb.prompt, ids.len() as u64)?;
        if !agrees {
            return Ok(ExitKind::Failed);
        }
    }
    apply_individually(context, &ids, &verb).await
}

/// Sets a field of the request. `needs.ram_mb` is a field of `needs`, which may have other fields already.
fn set_field(fields: &mut Map<String, Value>, path: &str, value: Value) -> Result<(), String> {
    let Some((outer, inner)) = path.split_once('.') else {
        fields.insert(path.to_owned(), value);
        return Ok(());
    };
    match fields.entry(outer).or_insert_with(|| Value::Object(Map::new())) {
        Value::Object(object) => set_field(object, inner, value),
        _ => Err(format!("`{outer}` is set both as a whole and in parts; use one or the other")),
    }
}

/// Parses `FIELD=VALUE` and converts the value to the field's type.
fn parse_assignment(text: &str) -> Result<(String, Value), String> {
    let parts = text.split_once('=').filter(|(field, _)| !field.is_empty());
    let (field, value) = parts.ok_or_else(|| format!("`{text}` is not FIELD=VALUE"))?;
    Ok((field.to_owned(), field_assignment::coerce_value(field, value)))
}

pub async fn apply(context: &CliContext, target: &RequiredSelector, verb: &JobAction) -> CliResult {
    let by_property = target.selection.is_by_property() || target.dry_run;
    match (target.selection.ids().is_empty(), by_property) {
        (true, false) => Err(CliError::usage(format!(
            "which jobs? Give their ids, or select them, as in `raftq {} --queue etl`",
            verb.example
        ))),
        _ if !confirm_action(context, target, verb).await? => Ok(ExitKind::Failed),
        (_, true) => apply_in_bulk(context, target, verb).await,
        (false, false) => match &*target.selection.ids() {
            [id] => apply_individually(context, &[*id], verb).await,
            ids => apply_in_batch(context, ids, verb).await,
        },
    }
}

/// Prompts before changing many jobs. Returns true without a prompt in scripts and for small selections.
async fn confirm_action(context: &CliContext, target: &RequiredSelector, verb: &JobAction) -> Result<bool, CliError> {
    if target.yes || target.dry_run || !confirm::is_interactive() {
        return Ok(true);
    }
    let (jobs, few) = match target.selection.is_by_property() {
        true => (count_matching(context, target, verb).await?, 1),
        false => (target.selection.ids().len() as u64, confirm::UNCONFIRMED_IDS_MAX as u64),
    };
    if jobs > few { confirm::confirm_jobs(context, verb.prompt, jobs) } else { Ok(true) }
}

/// Counts the jobs that the command would change.
async fn count_matching(context: &CliContext, target: &RequiredSelector, verb: &JobAction) -> Result<u64, CliError> {
    let request = BulkRequest { dry_run: true, ..bulk_request(target, verb) };
    context.bulk(request).try_fold(0, async |matched, chunk| Ok(matched + chunk.matched)).await
}

/// The maximum number of concurrent requests.
const CONCURRENT_CALLS_MAX: usize = 32;

async fn apply_individually(context: &CliContext, ids: &[u64], verb: &JobAction) -> CliResult {
    let progress = context.output.progress((ids.len() > CONCURRENT_CALLS_MAX).then_some(ids.len() as u64), verb.name);
    let mut answers = stream::iter(ids.iter().map(|id| async move { (*id, call(context, *id, verb).await) }))
        .buffered(CONCURRENT_CALLS_MAX);
    let mut results = Vec::new();
    let mut failed = false;
    while let Some((id, outcome)) = answers.next().await {
        progress.inc(1);
        match outcome {
            Ok(answer) => results.push(progress.suspend(|| report_result(context, id, verb, &answer))?),
            Err(failure) => {
                let Some(error) = failure.rejection().filter(|error| is_job_error(&error.code)) else {
                    return Err(failure);
                };
                failed = true;
                progress
                    .suspend(|| context.output.report_rejection("job", id, &error_messages::with_field_flags(error)));
                results.push(json!({ "id": id, "ok": false, "error": error }));
            }
        }
    }
    progress.finish_and_clear();
    if context.output.is_json() {
        context.output.json(&json!({ "results": results }))?;
    }
    Ok(ExitKind::ok_if(!failed))
}

/// The maximum number of job IDs per request.
pub const IDS_PER_CALL_MAX: usize = 1000;

/// Changes the jobs together, in as few requests as the limit on IDs allows.
async fn apply_in_batch(context: &CliContext, ids: &[u64], verb: &JobAction) -> CliResult {
    let mut results = HashMap::new();
    let stopped_by = call_in_chunks(context, ids, verb, &mut results).await.err();
    report_batch(context, ids, verb, results, stopped_by)
}

/// Prints the results in the order of `ids`. `stopped_by` is the error that interrupted the requests, if any.
pub fn report_batch(
    context: &CliContext,
    ids: &[u64],
    verb: &JobAction,
    mut results: HashMap<u64, BulkResult>,
    mut stopped_by: Option<CliError>,
) -> CliResult {
    let mut told = Vec::new();
    let mut failed = false;
    for result in ids.iter().filter_map(|id| results.remove(id)) {
        let Some(error) = &result.error else {
            told.push(report_result(context, result.id.0, verb, &json!(result))?);
            continue;
        };
        failed = true;
        if !is_job_error(&error.code) {
            stopped_by.get_or_insert_with(|| CliError::Rejected(error.clone()));
            continue;
        }
        context.output.report_rejection("job", result.id.0, &error_messages::with_field_flags(error));
        told.push(json!(result));
    }
    if context.output.is_json() && !told.is_empty() {
        context.output.json(&json!({ "results": told }))?;
    }
    stopped_by.map_or(Ok(ExitKind::ok_if(!failed)), Err)
}

/// Adds each job's result to `results`, which therefore stays valid if a later call fails.
async fn call_in_chunks(
    context: &CliContext,
    ids: &[u64],
    verb: &JobAction,
    results: &mut HashMap<u64, BulkResult>,
) -> Result<(), CliError> {
    let is_delete = verb.name == "delete";
    let mut remaining = ids.to_vec();
    remaining.sort_unstable();
    remaining.dedup();
    let progress = context.output.progress((ids.len() > IDS_PER_CALL_MAX).then_some(ids.len() as u64), verb.name);
    // A job cannot be deleted before its dependents. They usually have higher IDs, so start with those, and then retry
    // the blocked jobs in alternating directions until two passes in a row delete nothing.
    let mut idle_passes = 0;
    let outcome = 'passes: loop {
        if is_delete {
            remaining.reverse();
        }
        for chunk in remaining.chunks(IDS_PER_CALL_MAX) {
            match call_batch(context, chunk, verb).await {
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
        if !is_delete || attempted <= IDS_PER_CALL_MAX || idle_passes == 2 {
            break Ok(());
        }
        progress.set_position((ids.len() - remaining.len()) as u64);
    };
    progress.finish_and_clear();
    outcome
}

async fn call_batch(context: &CliContext, ids: &[u64], verb: &JobAction) -> Result<Vec<BulkResult>, CliError> {
    let select = Map::from_iter([("ids".to_owned(), json!(ids))]);
    let request = BulkRequest { act: verb.to_bulk_action(), select, limit: None, after: None, dry_run: false };
    let answer: NamedAnswer = context.write(Method::POST, "/v1/jobs/bulk", &request).await?;
    if !answer.results.is_empty() {
        return Ok(answer.results);
    }
    Ok(results_from_rejections(ids, &answer.counts))
}

/// Derives per-job results from an older node's response. Such a node lists only rejected jobs and truncates a long
/// list, in which case the outcome of the other jobs is unknown.
pub fn results_from_rejections(ids: &[u64], counts: &BulkAnswer) -> Vec<BulkResult> {
    let refused: HashMap<u64, ErrorBody> = counts.refusals.iter().map(|r| (r.id.0, error_body(r))).collect();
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

async fn call(context: &CliContext, id: u64, verb: &JobAction) -> Result<Value, CliError> {
    context.write(verb.method.clone(), &format!("/v1/jobs/{id}{}", verb.path), &verb.body).await
}

/// Prints the new status of one job, and returns its result for `--json`.
fn report_result(context: &CliContext, id: u64, verb: &JobAction, raw: &Value) -> Result<Value, CliError> {
    let answer = JobActionResponse::deserialize(raw).map_err(anyhow::Error::from)?;
    let changed = answer.changed.unwrap_or(true);
    if let Some(status) = verb.finished_status(&answer) {
        verb.found_ended.store(true, Ordering::Relaxed);
        context.output.note(&format!("job {id} has already ended ({status}) and was not changed"));
    }
    if verb.name == "kick" && answer.status() == Some("success") {
        context.output.note(&format!("job {id} has succeeded; `raftq rerun {id}` runs it again as a new job"));
    }
    if !context.output.is_json() {
        let unsaid = if verb.name == "delete" { "deleted" } else { "changed" };
        let status = answer.status().filter(|_| verb.name != "delete").unwrap_or(unsaid);
        let remark = if changed { status.to_owned() } else { format!("{status} (unchanged)") };
        match verb.says.as_ref().filter(|_| context.output.is_terminal() && verb.finished_status(&answer).is_none()) {
            Some(says) => context.output.line(&format!("job {id} {says}: {remark}"))?,
            None => context.output.rows(&[], &[vec![id.to_string(), remark]])?,
        }
    }
    let mut result = Map::new();
    result.insert("id".into(), id.into());
    result.insert("ok".into(), true.into());
    result.insert("changed".into(), changed.into());
    result.extend(raw.get("job").map(|job| ("job".to_owned(), job.clone())));
    Ok(result.into())
}

/// Returns whether an error affects only one job, so that the command can continue. A drained or full queue, or an
/// internal error, aborts the command.
fn is_job_error(code: &str) -> bool {
    crate::error::exit_for_code(code) == ExitKind::Failed
}

fn error_body(refusal: &BulkRefusal) -> ErrorBody {
    let (code, message) = (refusal.code.clone().into(), refusal.message.clone());
    error_messages::with_field_flags(&ErrorBody { code, message, details: Map::new() })
}

/// Changes the selected jobs in chunks and reports each rejection that the responses list.
async fn apply_in_bulk(context: &CliContext, target: &RequiredSelector, verb: &JobAction) -> CliResult {
    let progress = context.output.progress(None, verb.name);
    let mut chunks = pin!(context.bulk(bulk_request(target, verb)));
    let mut total = BulkAnswer::default();
    while let Some(chunk) = chunks.try_next().await? {
        progress.inc(chunk.matched);
        for refusal in &chunk.refusals {
            progress.suspend(|| context.output.report_rejection("job", refusal.id.0, &error_body(refusal)));
        }
        add_counts(&mut total, chunk);
    }
    progress.finish_and_clear();
    print_counts(context, &total)?;
    if total.matched == 0
        && verb.name == "kick"
        && resolve_selector::has_archived_failure(context, &target.selection).await
    {
        context.output.note("archived jobs of this group have failed: `raftq list --archived` shows them, and `raftq kick` takes their ids");
    }
    Ok(ExitKind::ok_if(total.refused == 0))
}

fn bulk_request(target: &RequiredSelector, verb: &JobAction) -> BulkRequest {
    let select = target.selection.query().into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect();
    BulkRequest { act: verb.to_bulk_action(), select, limit: None, after: None, dry_run: target.dry_run }
}

fn add_counts(total: &mut BulkAnswer, chunk: BulkAnswer) {
    total.matched += chunk.matched;
    total.changed += chunk.changed;
    total.unchanged += chunk.unchanged;
    total.refused += chunk.refused;
    total.refusals.extend(chunk.refusals);
}

pub fn print_counts(context: &CliContext, total: &BulkAnswer) -> Result<(), CliError> {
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

pub async fn autoarchive(context: &CliContext, args: AutoarchiveArgs) -> CliResult {
    if !args.yes && confirm::is_interactive() {
        let target = RequiredSelector { selection: finished_before(args.age), dry_run: true, yes: true };
        let verb = JobAction::new("archive", "archive", "/archive", &json!({}));
        let jobs = count_matching(context, &target, &verb).await?;
        if jobs > 1 && !confirm::confirm_jobs(context, verb.prompt, jobs)? {
            return Ok(ExitKind::Failed);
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
    Ok(ExitKind::Ok)
}

/// Returns the selection for `autoarchive`.
fn finished_before(age: ArchiveAge) -> SelectorArgs {
    let filter = match age {
        ArchiveAge::All => None,
        ArchiveAge::Seconds(age) => {
            let before = Clock::system().wall_ms().saturating_sub(age.saturating_mul(1000));
            Some(format!("ended_at <= {before}"))
        }
    };
    SelectorArgs { status: Some("success,error,canceled".to_owned()), filter, ..SelectorArgs::default() }
}

fn parse_archive_age(text: &str) -> Result<ArchiveAge, String> {
    match text {
        "all" => Ok(ArchiveAge::All),
        text => units::parse_duration(text).map(|age: Duration| ArchiveAge::Seconds(age.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_rejections_from_older_node_leave_others_unknown() {
        let told = |refused: u64| {
            let refusals = json!([{ "id": 2, "code": "finished", "message": "it has ended" }]);
            let counts = json!({ "matched": 3, "changed": 3 - refused, "unchanged": 0, "refused": refused, "refusals": refusals });
            let counts: BulkAnswer = serde_json::from_value(counts).expect("counts");
            let results = results_from_rejections(&[1, 2, 3], &counts);
            results.into_iter().map(|result| result.error.map(|error| error.code.to_string())).collect::<Vec<_>>()
        };
        let (refused, unknown) = (Some("finished".to_owned()), Some("outcome_unknown".to_owned()));
        assert_eq!(told(1), [None, refused.clone(), None]);
        assert_eq!(told(2), [unknown.clone(), refused, unknown]);
        assert!(!is_job_error("outcome_unknown"), "so it is told once, and the command fails");
    }
}
