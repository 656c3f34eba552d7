//! `raftq rerun`: submits copies of jobs regardless of their outcome. Each copy takes its original's place in its
//! batch. Several jobs are rerun in one log entry, and keep the dependencies among them.

use raftq_api::{
    BulkAnswer, ErrorBody, JobId, RerunJobsRequest, RerunResult,
    endpoints::{RerunJobs, SelectPurpose},
};
use raftq_types::limits::JOBS_PER_REQUEST_MAX;
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind, exit_for_code},
    job_changes::{RequiredSelector, ended_callbacks, report::note_predicted_rejections},
    output::{error_messages, summary::bulk_summary},
    parse::selector::SelectorArgs,
    requests::{lookup, resolve_selector},
};

#[derive(Debug, clap::Args)]
#[command(mut_arg("ids", |ids| ids.required_unless_present_any(SelectorArgs::PROPERTIES)))]
pub struct RerunArgs {
    #[command(flatten)]
    select: RequiredSelector,
}

/// Prints the IDs of the new jobs, one per line, as `submit` does.
pub async fn run(context: &CliContext, args: RerunArgs) -> CliResult {
    lookup::check_selection(context, &args.select.selection).await?;

    let selection = &args.select.selection;
    let ids = resolve_selector::resolve_for_printing(context, selection, SelectPurpose::Rerun).await?;
    let ids: Vec<JobId> = ids.into_iter().map(JobId).collect();

    // Several requests could not keep the dependencies among the jobs.
    if ids.len() > JOBS_PER_REQUEST_MAX {
        return Err(CliError::usage(format!(
            "cannot rerun {} jobs: the limit is {JOBS_PER_REQUEST_MAX}; rerun smaller selections that each include \
             their dependents, or use `raftq retry` for failed jobs",
            ids.len()
        )));
    }

    if args.select.dry_run {
        args.select.note_resolved_times(context);
        return print_forecast(context, &ids).await;
    }
    if !args.select.confirm_verb(context, "rerun", ids.len() as u64)? {
        return Ok(ExitKind::Failed);
    }

    let results = if ids.is_empty() { Vec::new() } else { submit_copies(context, ids).await? };
    let mut stopped_by = None;
    for result in &results {
        match (result.id, &result.error) {
            (Some(copy), _) if !context.output.is_json() => context.output.line(&copy.to_string())?,
            (_, Some(error)) => {
                context.output.report_rejection("job", result.of.0, &error_messages::with_field_flags(error));
                stopped_by = stopped_by.or(Some(error).filter(|error| !is_job_error(error)));
            }
            _ => {}
        }
    }

    if context.output.is_json() {
        context.output.json(&json!({ "results": results }))?;
    }

    let originals: Vec<u64> = results.iter().filter(|result| result.ok).map(|result| result.of.0).collect();
    Box::pin(ended_callbacks::note_after_rerun(context, &originals)).await;

    // An error that is not specific to a job, such as a full queue, has its own exit code.
    let exit = ExitKind::ok_if(results.iter().all(|result| result.ok));
    Ok(stopped_by.map_or(exit, |error| exit_for_code(&error.code)))
}

async fn print_forecast(context: &CliContext, ids: &[JobId]) -> CliResult {
    let mut counts = BulkAnswer { matched: ids.len() as u64, ..BulkAnswer::default() };
    let mut document = json!({ "matched": counts.matched });

    let mut accepted = 0;
    if !ids.is_empty() {
        let mut request = rerun_request(ids.to_vec());
        request.dry_run = Some(true);
        let results = context.request(RerunJobs).body(&request).send().await?.results;
        accepted = results.iter().filter(|result| result.ok).count() as u64;
    }

    counts.would_change = Some(accepted);
    counts.would_refuse = Some(counts.matched - accepted);
    // A pipe gets only the number of matches, which scripts read as the sole row.
    if context.output.is_json() {
        document["would_change"] = accepted.into();
    }

    context.output.outcome(&bulk_summary("rerun", &counts, true), &document)?;
    if !context.output.is_terminal() {
        note_predicted_rejections(context, &counts);
    }
    Ok(ExitKind::Ok)
}

fn rerun_request(ids: Vec<JobId>) -> RerunJobsRequest {
    RerunJobsRequest { ids, ..Default::default() }
}

async fn submit_copies(context: &CliContext, ids: Vec<JobId>) -> Result<Vec<RerunResult>, CliError> {
    Ok(context.request(RerunJobs).body(&rerun_request(ids)).send().await?.results)
}

fn is_job_error(error: &ErrorBody) -> bool {
    let is_of_other = error.details.get("reason").is_some_and(|reason| reason == "submitter");
    is_of_other || exit_for_code(&error.code) == ExitKind::Failed
}
