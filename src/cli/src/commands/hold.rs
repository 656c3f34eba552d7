//! `raftq hold` and `raftq unhold`, which use the API's bury and kick actions.
//!
//! A kick also restarts failed jobs and starts delayed jobs early. `unhold` therefore reads the selected jobs first,
//! and kicks only the jobs that are on hold and have not changed since that read.

use std::collections::HashMap;

use futures::TryStreamExt;
use raftq_api::{BulkAnswer, BulkRequest, BulkResult, BuryRequest, ErrorBody, JobId, NamedAnswer};
use raftq_client::Method;
use serde::Deserialize;
use serde_json::{Map, json};

use super::modify::{self, JobAction, RequiredSelector};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::confirm,
    parse::{selector::SelectorArgs, units},
    requests::{job_json, pagination::PAGE_MAX},
};

#[derive(Debug, clap::Args)]
pub struct HoldArgs {
    #[command(flatten)]
    select: RequiredSelector,
    /// Reason to record with each job [default: none]
    #[arg(long, value_name = "TEXT", value_parser = units::parse_reason)]
    reason: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct UnholdArgs {
    #[command(flatten)]
    select: RequiredSelector,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct SelectedJob {
    id: u64,
    /// The list includes a placeholder for each ID that does not exist.
    missing: bool,
    status: String,
    version: u64,
    held_by: Vec<String>,
}

impl SelectedJob {
    fn is_on_hold(&self) -> bool {
        job_json::is_on_hold(&self.status, self.held_by.first().map_or("", String::as_str))
    }
}

pub async fn hold(context: &CliContext, args: HoldArgs) -> CliResult {
    let request = BuryRequest { reason: args.reason.map(Into::into) };
    let action = JobAction::new("bury", "hold --status waiting", "/bury", &request).with_prompt("hold");
    modify::apply(context, &args.select, &action).await
}

pub async fn unhold(context: &CliContext, args: UnholdArgs) -> CliResult {
    let target = &args.select;
    let action = JobAction::new("kick", "unhold", "/kick", &json!({}));
    let is_by_property = target.selection.is_by_property();
    if !is_by_property && target.selection.ids.is_empty() {
        return Err(CliError::usage(
            "cannot unhold jobs: no jobs are selected; pass job IDs, or a selection such as `--queue etl`",
        ));
    }
    let jobs = read_jobs(context, &target.selection).await?;
    let (held, others): (Vec<_>, Vec<_>) = jobs.into_iter().partition(SelectedJob::is_on_hold);
    if target.dry_run || (is_by_property && held.is_empty()) {
        modify::print_counts(context, &BulkAnswer { matched: held.len() as u64, ..BulkAnswer::default() })?;
        return Ok(ExitKind::Ok);
    }
    let unconfirmed_max = if is_by_property { 1 } else { confirm::UNCONFIRMED_IDS_MAX };
    let needs_prompt = held.len() > unconfirmed_max && !target.yes && confirm::is_interactive();
    if needs_prompt && !confirm::confirm_jobs(context, "unhold", held.len() as u64)? {
        return Ok(ExitKind::Failed);
    }

    let mut results = HashMap::new();
    let stopped_by = release(context, &held, &action, &mut results).await.err();
    let ids: Vec<u64> = if is_by_property {
        held.iter().map(|job| job.id).collect()
    } else {
        for job in &others {
            results.insert(job.id, skipped_result(job)?);
        }
        target.selection.ids()
    };
    modify::report_batch(context, &ids, &action, results, stopped_by)
}

async fn read_jobs(context: &CliContext, selection: &SelectorArgs) -> Result<Vec<SelectedJob>, CliError> {
    let mut query = selection.properties();
    query.push(("fields", "id,status,version,held_by".to_owned()));
    if selection.ids.is_empty() && selection.status.is_none() {
        query.push(("status", "buried".to_owned()));
    }
    let mut jobs = Vec::new();
    for ids in selection.id_chunks(PAGE_MAX) {
        let mut query = query.clone();
        query.extend(ids.map(|ids| ("ids", ids)));
        let chunk: Vec<SelectedJob> = context.list_jobs(query).try_concat().await?;
        jobs.extend(chunk);
    }
    Ok(jobs)
}

/// Kicks the jobs in chunks. `results` stays valid if a later request fails.
async fn release(
    context: &CliContext,
    held: &[SelectedJob],
    action: &JobAction,
    results: &mut HashMap<u64, BulkResult>,
) -> Result<(), CliError> {
    for chunk in held.chunks(modify::IDS_PER_CALL_MAX) {
        let ids: Vec<u64> = chunk.iter().map(|job| job.id).collect();
        // A version is a log index, so this filter excludes a job that was released and then failed after the read.
        let newest = chunk.iter().map(|job| job.version).max().unwrap_or_default();
        let filter = format!("version <= {newest}");
        let select = Map::from_iter([("ids".to_owned(), json!(ids)), ("filter".to_owned(), json!(filter))]);
        let request = BulkRequest { act: action.to_bulk_action(), select, limit: None, after: None, dry_run: false };
        let response: NamedAnswer = context.write(Method::POST, "/v1/jobs/bulk", &request).await?;
        // Older nodes return only counts.
        let reported = match response.results.is_empty() && response.counts.matched == ids.len() as u64 {
            true => modify::results_from_rejections(&ids, &response.counts),
            false => response.results,
        };
        results.extend(reported.into_iter().map(|result| (result.id.0, result)));
        for id in ids {
            results.entry(id).or_insert_with(|| {
                rejected(id, "conflict", &format!("another request changed the job; check `raftq show {id}`"))
            });
        }
    }
    Ok(())
}

/// Returns the result for a job that is not on hold. A job that is already released is not an error, so that the
/// command is safe to retry.
fn skipped_result(job: &SelectedJob) -> Result<BulkResult, CliError> {
    let id = job.id;
    if job.missing {
        return Ok(rejected(id, "not_found", "no job has this ID; find the ID with `raftq list`"));
    }
    if matches!(job.status.as_str(), "buried" | "error") {
        return Ok(rejected(id, "conflict", &format!("the job failed and is not on hold; use `raftq retry {id}`")));
    }
    let summary = json!({ "id": id, "status": job.status, "version": job.version });
    let result = json!({ "id": id, "ok": true, "changed": false, "job": summary });
    Ok(serde_json::from_value(result).map_err(anyhow::Error::from)?)
}

fn rejected(id: u64, code: &'static str, cause: &str) -> BulkResult {
    let error = ErrorBody::new(code, format!("cannot unhold the job: {cause}"));
    BulkResult { id: JobId(id), ok: false, changed: None, job: None, error: Some(error) }
}
