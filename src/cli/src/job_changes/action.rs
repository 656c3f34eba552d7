//! Applies an action to the selected jobs.
//!
//! Jobs specified by ID are changed in one request because they can depend on each other. The cluster validates them
//! together and returns a result for each job. Jobs selected by properties (`--state failed`) are changed in chunks
//! and counted.

use std::{
    collections::{BTreeSet, HashMap},
    pin::pin,
};

use futures::{StreamExt, TryStreamExt, stream};
use raftq_api::{
    BulkAnswer, BulkRefusal, BulkRequest, BulkResult, ErrorBody, JobId, JobRecord, JobStatus, NamedAnswer,
    endpoints::{ChangeJobs, SkippedJobs},
};
use raftq_common::sync::Mutex;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{
    failed_workflows,
    operation::{Operation, OperationResult},
    prompt,
    report::{self, report_result},
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{
        confirm, error_messages,
        format::{pluralize, sanitize},
    },
    parse::selector::SelectorArgs,
    requests::decoded::Decoded,
};

/// The maximum number of concurrent requests.
const CONCURRENT_CALLS_MAX: usize = 32;
/// The maximum number of job IDs per request.
const IDS_PER_CALL_MAX: usize = 1000;
/// A node can cancel waiters before the jobs that they wait for only if it knows all of them.
const IDS_PER_CANCEL_MAX: usize = 100_000;

/// A selection that must not be empty: `raftq cancel` alone selects no jobs, not all of them.
#[derive(Debug, clap::Args)]
pub struct RequiredSelector {
    #[command(flatten)]
    pub selection: SelectorArgs,
    /// Count the jobs that would change, without changing them
    #[arg(long)]
    pub dry_run: bool,
    /// Skip the confirmation prompt for multiple jobs. Scripts are never prompted
    #[arg(long, short = 'y')]
    pub yes: bool,
}

/// An operation together with the words that describe it to the user.
pub struct JobAction {
    pub operation: Operation,
    /// The action in messages: `cancel` 230 jobs, `change the priority of` 230 jobs.
    pub prompt: &'static str,
    /// An example invocation with the most common selection.
    example: &'static str,
    /// Replaces `prompt` in a confirmation, if the action has values: `set tenant=acme on` 230 jobs.
    change: Option<String>,

    /// The other jobs that a cancel has ended so far.
    dependents: Mutex<BTreeSet<u64>>,
}

impl JobAction {
    pub fn new(operation: Operation, prompt: &'static str, example: &'static str) -> Self {
        Self { operation, prompt, example, change: None, dependents: Mutex::default() }
    }

    pub fn with_change(self, change: String) -> Self {
        Self { change: Some(change), ..self }
    }

    fn describe(&self) -> &str {
        self.change.as_deref().unwrap_or(self.prompt)
    }

    pub fn dependents(&self) -> BTreeSet<u64> {
        self.dependents.lock().clone()
    }

    fn record_dependents(&self, ids: &[JobId]) {
        self.dependents.lock().extend(ids.iter().map(|id| id.0));
    }
}

impl RequiredSelector {
    /// Rejects an empty selection.
    pub fn check(&self, action: &JobAction) -> Result<(), CliError> {
        if self.selection.ids.is_empty() && !self.selection.is_by_property() {
            return Err(CliError::usage(format!(
                "cannot {} jobs: no jobs are selected; pass job IDs, or a selection as in `raftq {} --queue etl`",
                action.prompt, action.example
            )));
        }
        Ok(())
    }

    pub fn may_prompt(&self) -> bool {
        !self.yes && !self.dry_run && confirm::is_interactive()
    }

    /// Prompts before changing this many jobs. Returns true without a prompt in scripts and for small selections.
    pub fn confirm(&self, context: &CliContext, action: &JobAction, jobs: u64) -> Result<bool, CliError> {
        self.confirm_verb(context, action.describe(), jobs)
    }

    /// Like [`Self::confirm`], for a command that has no [`JobAction`].
    pub fn confirm_verb(&self, context: &CliContext, verb: &str, jobs: u64) -> Result<bool, CliError> {
        let unconfirmed_max = if self.selection.is_by_property() { 1 } else { confirm::UNCONFIRMED_IDS_MAX as u64 };
        if self.may_prompt() && jobs > unconfirmed_max { self.ask(context, verb, jobs) } else { Ok(true) }
    }

    /// Tells a person what the times of a dry run's selection mean.
    pub fn note_resolved_times(&self, context: &CliContext) {
        if context.output.is_terminal() && prompt::has_times(&self.selection) {
            context.output.note(&format!("selected by: {}", self.conditions(context).join("; ")));
        }
    }

    fn ask(&self, context: &CliContext, verb: &str, jobs: u64) -> Result<bool, CliError> {
        let conditions = self.conditions(context).join("; ");
        let selection = if conditions.is_empty() { conditions } else { format!(" ({conditions})") };
        confirm::confirm_prompt(context, &sanitize(&format!("{verb} {}{selection}", pluralize(jobs, "job"))))
    }

    fn conditions(&self, context: &CliContext) -> Vec<String> {
        prompt::describe_conditions(&self.selection, context.output.render_context().now)
    }
}

pub async fn apply(context: &CliContext, target: &RequiredSelector, action: &JobAction) -> CliResult {
    if !target.dry_run {
        target.check(action)?;
    }
    Box::pin(warn_of_failed_workflows(context, &target.selection, &action.operation)).await?;
    if !Box::pin(confirm_action(context, target, action)).await? {
        return Ok(ExitKind::Failed);
    }

    if target.selection.is_by_property() || target.dry_run {
        return Box::pin(apply_in_bulk(context, target, action)).await;
    }
    match &*target.selection.ids() {
        [id] => Box::pin(apply_individually(context, &[*id], action)).await,
        ids => apply_in_batch(context, ids, action).await,
    }
}

async fn warn_of_failed_workflows(
    context: &CliContext,
    selection: &SelectorArgs,
    operation: &Operation,
) -> Result<(), CliError> {
    match operation {
        // The retry of a single job has its own warning.
        Operation::Retry if selection.is_by_property() || selection.ids().len() > 1 => {
            failed_workflows::warn_of_stored_failures(context, selection).await
        }
        _ => Ok(()),
    }
}

async fn confirm_action(context: &CliContext, target: &RequiredSelector, action: &JobAction) -> Result<bool, CliError> {
    if !target.may_prompt() {
        return Ok(true);
    }
    let id_count = target.selection.ids().len();
    let lists_dependents = matches!(action.operation, Operation::Cancel(_)) && id_count > confirm::UNCONFIRMED_IDS_MAX;
    if !target.selection.is_by_property() && !lists_dependents {
        return target.confirm(context, action, id_count as u64);
    }

    let counts = count_matching(context, target, action).await?;
    if counts.matched > 1 {
        report::note_dependents_at_risk(context, &counts.dependents);
    }
    target.confirm(context, action, counts.matched)
}

/// Counts the jobs that the command would change.
pub async fn count_matching(
    context: &CliContext,
    target: &RequiredSelector,
    action: &JobAction,
) -> Result<BulkAnswer, CliError> {
    let request = BulkRequest { dry_run: true, ..bulk_request(target, action) };
    context.bulk(request).try_fold(BulkAnswer::default(), async |total, chunk| Ok(add_counts(total, chunk))).await
}

/// Sends one request per job.
pub async fn apply_individually(context: &CliContext, ids: &[u64], action: &JobAction) -> CliResult {
    let progress =
        context.output.progress((ids.len() > CONCURRENT_CALLS_MAX).then_some(ids.len() as u64), action.prompt);
    let send = |id: u64| async move { (id, send_with_details(context, id, action).await) };
    let mut responses = stream::iter(ids.iter().copied().map(send)).buffered(CONCURRENT_CALLS_MAX);

    let mut results = Vec::new();
    let mut dependents = Vec::new();
    let mut failed = false;

    while let Some((id, outcome)) = responses.next().await {
        progress.inc(1);
        match outcome {
            Ok(response) => {
                results.push(progress.suspend(|| report_result(context, id, action, &response))?);
                dependents.extend(response.dependents);
            }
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

    action.record_dependents(&dependents);
    report::finish_results(context, &results, &dependents)?;
    Ok(ExitKind::ok_if(!failed))
}

/// Changes one job, and reads what its new status leaves open.
async fn send_with_details(context: &CliContext, id: u64, action: &JobAction) -> Result<OperationResult, CliError> {
    let mut response = action.operation.send(context, JobId(id)).await?;
    let statuses: Vec<_> = response.job.iter().map(|job| (job.id(), job.status.clone())).collect();
    response.details = Box::pin(report::read_details(context, action, &statuses)).await.into_values().next();
    Ok(response)
}

/// The responses to the requests for a list of IDs.
#[derive(Default)]
struct BatchOutcome {
    results: HashMap<u64, BulkResult>,
    /// The `job` of each result as the node sent it. The typed result lacks the state.
    raw_jobs: HashMap<u64, serde_json::Value>,
    /// The other jobs that a cancel affected.
    dependents: Vec<JobId>,
    continued_workflows: u64,
    /// What the statuses in `results` leave open.
    details: HashMap<u64, JobRecord>,
}

impl BatchOutcome {
    fn record(&mut self, Decoded { raw, typed: response }: Decoded<NamedAnswer>) {
        let raw_results = raw["results"].as_array().into_iter().flatten();
        self.raw_jobs.extend(raw_results.filter_map(|result| Some((result["id"].as_u64()?, result["job"].clone()))));
        self.results.extend(response.results.into_iter().map(|result| (result.id.0, result)));

        self.continued_workflows += response.counts.continued_workflows.unwrap_or(0);
        self.dependents.extend(response.counts.dependents);
    }

    /// The error for a job that is still in use identifies the dependent in `by`.
    fn is_in_use(&self, id: u64) -> bool {
        let error = self.results.get(&id).and_then(|result| result.error.as_ref());
        error.is_some_and(|error| error.details.contains_key("by"))
    }
}

/// Changes the jobs together, in as few requests as the limit on IDs allows.
async fn apply_in_batch(context: &CliContext, ids: &[u64], action: &JobAction) -> CliResult {
    let mut outcome = BatchOutcome::default();
    let stopped_by = call_in_chunks(context, ids, action, &mut outcome).await.err();

    let jobs = outcome.results.values().filter_map(|result| result.job.as_ref());
    let statuses: Vec<(u64, JobStatus)> = jobs.map(|job| (job.id.0, job.status.into())).collect();
    outcome.details = Box::pin(report::read_details(context, action, &statuses)).await;

    action.record_dependents(&outcome.dependents);
    report_batch(context, ids, action, outcome, stopped_by)
}

/// Prints the results in the order of `ids`. `stopped_by` is the error that interrupted the requests, if any.
fn report_batch(
    context: &CliContext,
    ids: &[u64],
    action: &JobAction,
    outcome: BatchOutcome,
    mut stopped_by: Option<CliError>,
) -> CliResult {
    let BatchOutcome { mut results, mut raw_jobs, dependents, continued_workflows, details } = outcome;

    let mut reported = Vec::new();
    let mut failed = false;
    for result in ids.iter().filter_map(|id| results.remove(id)) {
        let Some(error) = &result.error else {
            let mut raw = json!(result);
            raw["job"] = raw_jobs.remove(&result.id.0).unwrap_or_default();
            let accepted = OperationResult::deserialize(raw).map_err(anyhow::Error::from)?;
            let details = accepted.job.as_ref().and_then(|job| details.get(&job.id())).cloned();
            let accepted = OperationResult { details, ..accepted };
            reported.push(report_result(context, result.id.0, action, &accepted)?);
            continue;
        };

        failed = true;
        if !is_job_error(&error.code) {
            stopped_by.get_or_insert_with(|| CliError::Rejected(error.clone()));
            continue;
        }
        context.output.report_rejection("job", result.id.0, &error_messages::with_field_flags(error));
        reported.push(json!(result));
    }

    if !reported.is_empty() {
        report::finish_results(context, &reported, &dependents)?;
    }
    report::note_continued_workflows(context, Some(continued_workflows));
    stopped_by.map_or(Ok(ExitKind::ok_if(!failed)), Err)
}

/// Adds each job's result to `outcome`, which therefore stays valid if a later call fails.
async fn call_in_chunks(
    context: &CliContext,
    ids: &[u64],
    action: &JobAction,
    outcome: &mut BatchOutcome,
) -> Result<(), CliError> {
    let is_delete = matches!(action.operation, Operation::Delete(_));
    let ids_max = if matches!(action.operation, Operation::Cancel(_)) { IDS_PER_CANCEL_MAX } else { IDS_PER_CALL_MAX };
    let progress = context.output.progress((ids.len() > IDS_PER_CALL_MAX).then_some(ids.len() as u64), action.prompt);

    let mut remaining = ids.to_vec();
    remaining.sort_unstable();
    remaining.dedup();

    // A job cannot be deleted before its dependents. They usually have higher IDs, so start with those, and then retry
    // the blocked jobs in alternating directions until two passes in a row delete nothing.
    let mut idle_passes = 0;
    let result = 'passes: loop {
        if is_delete {
            remaining.reverse();
        }

        for chunk in remaining.chunks(ids_max) {
            if let Err(failure) = call_batch(context, chunk, action, outcome).await {
                break 'passes Err(failure);
            }
            progress.inc(chunk.len() as u64);
        }

        let attempted = remaining.len();
        remaining.retain(|id| outcome.is_in_use(*id));
        idle_passes = if remaining.len() == attempted { idle_passes + 1 } else { 0 };
        if !is_delete || attempted <= IDS_PER_CALL_MAX || idle_passes == 2 {
            break Ok(());
        }
        progress.set_position((ids.len() - remaining.len()) as u64);
    };

    progress.finish_and_clear();
    result
}

async fn call_batch(
    context: &CliContext,
    ids: &[u64],
    action: &JobAction,
    outcome: &mut BatchOutcome,
) -> Result<(), CliError> {
    let select = Map::from_iter([("ids".to_owned(), json!(ids))]);
    // The cursor lets the node divide an edit of large jobs among several requests.
    let after = matches!(action.operation, Operation::Edit(_)).then(|| "0".to_owned());
    let mut request = BulkRequest { after, ..action.operation.bulk_request(select) };

    loop {
        let response: Decoded<NamedAnswer> = context.request(ChangeJobs).body(&request).send_decoded().await?;
        request.after.clone_from(&response.typed.counts.next);
        outcome.record(response);
        if request.after.is_none() {
            return Ok(());
        }
    }
}

/// Returns whether an error affects only one job, so that the command can continue. A drained or full queue, or an
/// internal error, aborts the command.
fn is_job_error(code: &str) -> bool {
    crate::error::exit_for_code(code) == ExitKind::Failed
}

/// Changes the selected jobs in chunks and reports each rejection that the responses list.
async fn apply_in_bulk(context: &CliContext, target: &RequiredSelector, action: &JobAction) -> CliResult {
    let progress = context.output.progress(None, action.prompt);
    let mut chunks = pin!(context.bulk(bulk_request(target, action)));
    let mut total = BulkAnswer::default();
    while let Some(chunk) = chunks.try_next().await? {
        progress.inc(chunk.matched);
        for refusal in &chunk.refusals {
            progress.suspend(|| context.output.report_rejection("job", refusal.id.0, &rejection_to_error(refusal)));
        }
        total = add_counts(total, chunk);
    }
    progress.finish_and_clear();
    action.record_dependents(&total.dependents);

    if target.dry_run {
        target.note_resolved_times(context);
    }
    report::print_counts(context, action, target, &total)?;
    Box::pin(report::note_recalls(context, action, target, &total)).await;
    Ok(ExitKind::ok_if(total.refused == 0))
}

fn rejection_to_error(rejection: &BulkRefusal) -> ErrorBody {
    let code = rejection.code.clone().into();
    let message = rejection.message.clone();
    error_messages::with_field_flags(&ErrorBody { code, message, details: Map::new() })
}

fn bulk_request(target: &RequiredSelector, action: &JobAction) -> BulkRequest {
    let Value::Object(mut select) = json!(target.selection.query()) else { unreachable!("a query is an object") };
    select.retain(|_, value| !value.is_null());
    BulkRequest { dry_run: target.dry_run, ..action.operation.bulk_request(select) }
}

pub fn add_counts(mut total: BulkAnswer, chunk: BulkAnswer) -> BulkAnswer {
    total.matched += chunk.matched;
    total.changed += chunk.changed;
    total.unchanged += chunk.unchanged;
    total.refused += chunk.refused;

    total.skipped_on_hold = total.skipped_on_hold.or(chunk.skipped_on_hold.map(|_| 0));
    SkippedJobs::of_bulk(&chunk).add_to_bulk(&mut total);

    for (sum, count) in [
        (&mut total.would_change, chunk.would_change),
        (&mut total.would_refuse, chunk.would_refuse),
        (&mut total.continued_workflows, chunk.continued_workflows),
    ] {
        if let Some(count) = count {
            *sum.get_or_insert(0) += count;
        }
    }

    total.refusals.extend(chunk.refusals);
    total.dependents.extend(chunk.dependents);
    total
}
