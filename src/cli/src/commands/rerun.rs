//! `raftq rerun`: submits copies of jobs regardless of their outcome. Several jobs are rerun in one log entry, and
//! keep the dependencies among them.

use raftq_api::{JobId, RerunJobsRequest, RerunResult, endpoints::RerunJobs};

use raftq_types::limits::JOBS_PER_REQUEST_MAX;
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind, exit_for_code},
    output::error_messages,
    parse::units::IdRange,
    requests::legacy,
};

#[derive(Debug, clap::Args)]
pub struct RerunArgs {
    /// Job IDs or ranges, such as `17 20-29`. Dependencies among these jobs also apply to the copies
    #[arg(required = true, value_name = "ID")]
    ids: Vec<IdRange>,
}

/// Prints the IDs of the new jobs, one per line, as `submit` does.
pub async fn run(context: &CliContext, args: RerunArgs) -> CliResult {
    let ids: Vec<JobId> = args.ids.iter().flat_map(|ids| ids.iter()).map(JobId).collect();
    let results = submit_copies(context, ids).await?;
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
