//! `raftq rerun`: submits copies of jobs regardless of their outcome. Each copy takes its original's place in its
//! batch. Several jobs are rerun in one log entry, and keep the dependencies among them.

use raftq_api::{JobId, RerunJobsRequest, RerunResult, endpoints::RerunJobs, full::BulkAnswer};
use raftq_types::limits::JOBS_PER_REQUEST_MAX;
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind, exit_for_code},
    job_changes::{RequiredSelector, sparing},
    output::{error_messages, summary::bulk_summary},
    parse::selector::{Members, SelectorArgs},
    requests::{batches, legacy, lookup, resolve_selector},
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

    let ids = Box::pin(select_jobs(context, &args.select.selection)).await?;
    if args.select.dry_run {
        return print_count(context, ids.len() as u64);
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
                stopped_by = stopped_by.or(Some(error).filter(|error| !legacy::rerun::is_job_error(error)));
            }
            _ => {}
        }
    }
    if context.output.is_json() {
        context.output.json(&json!({ "results": results }))?;
    }
    // An error that is not specific to a job, such as a full queue, has its own exit code.
    let exit = ExitKind::ok_if(results.iter().all(|result| result.ok));
    Ok(stopped_by.map_or(exit, |error| exit_for_code(&error.code)))
}

/// Without IDs or a state, selects only jobs that have ended, because a copy of a waiting or running job would
/// do the same work twice. So would a copy of a job that was already rerun.
async fn select_jobs(context: &CliContext, selection: &SelectorArgs) -> Result<Vec<JobId>, CliError> {
    let mut selection = batches::with_members(context, selection, Members::Batch).await?;
    let is_ungrouped_search = selection.group.is_none() && selection.is_by_property();
    if is_ungrouped_search && legacy::cluster_rules(context).await?.dependencies_follow_repairs {
        selection.members = Some(Members::Current);
    }
    if selection.ids.is_empty() && !selection.restricts_state() {
        selection.status = Some("succeeded,failed,canceled".to_owned());
    }
    let selection = sparing::exclude(context, &selection, sparing::spared_holds(&selection).as_slice()).await?;
    Ok(resolve_selector::resolve_for_printing(context, &selection).await?.into_iter().map(JobId).collect())
}

fn print_count(context: &CliContext, matched: u64) -> CliResult {
    let mut counts = BulkAnswer::default();
    counts.matched = matched;
    let sentence = bulk_summary("rerun", &counts, true);
    context.output.outcome(&sentence, &json!({ "matched": matched }))?;
    Ok(ExitKind::Ok)
}

async fn submit_copies(context: &CliContext, ids: Vec<JobId>) -> Result<Vec<RerunResult>, CliError> {
    let request = RerunJobsRequest { ids };
    if request.ids.len() <= JOBS_PER_REQUEST_MAX {
        match context.request(RerunJobs).body(&request).send().await {
            // A released node takes `rerun` for a job ID.
            Err(failure) if failure.rejection().is_some_and(|error| error.code == "method_not_allowed") => {}
            response => return Ok(response?.results),
        }
    }
    legacy::rerun::rerun_each(context, &request.ids).await
}
