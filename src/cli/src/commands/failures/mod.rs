//! `raftq failures`: shows failed jobs in the groups and the order that the server determines.

pub mod view;

use raftq_api::{
    FailureGroupView, Field,
    endpoints::{FailuresQuery, JobListQuery, ListFailures},
};
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::format_cell,
    parse::{selector::join_ids, units},
    requests::job_json::JobJson,
};

/// The fields of each group's example job. `raftq status --json` prints them.
pub const EXAMPLE_FIELDS: &[Field] = &[
    Field::Id,
    Field::Status,
    Field::Name,
    Field::ExitCode,
    Field::FailReason,
    Field::EndedAt,
    Field::ChangedAt,
    Field::Ops,
];

#[derive(Debug, clap::Args)]
pub struct FailuresArgs {
    /// Show only jobs that failed since this time, such as today, yesterday, 06:10, 2h or 2026-12-24 [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = units::parse_since)]
    since: Option<u64>,
    /// Show only jobs that failed up to this time. Accepts the same values as --since [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = units::parse_until)]
    until: Option<u64>,
    /// Show each cause in full, with the command that retries its jobs. Applies only on a terminal
    #[arg(long, short)]
    verbose: bool,
}

pub async fn run(context: &CliContext, args: FailuresArgs) -> CliResult {
    let query = FailuresQuery {
        since: args.since.map(|at| at.to_string()),
        until: args.until.map(|at| at.to_string()),
        ..FailuresQuery::default()
    };
    let response = context.request(ListFailures).query(&query).send_decoded().await?;
    if context.output.is_json() {
        context.output.json(&response.raw)?;
    } else if context.output.is_terminal() {
        print_for_terminal(context, &response.groups, &args).await?;
    } else {
        context.output.rows(&[], &response.groups.iter().map(piped_row).collect::<Vec<_>>())?;
    }
    if let Some(after) = &response.after {
        context.output.note(&format!(
            "jobs up to {after} were not examined, because there are too many failures; see `raftq list --status failed`"
        ));
    }
    Ok(ExitKind::Ok)
}

/// Fetches the example job of each group. Omits jobs that were deleted in the meantime.
pub async fn fetch_examples(context: &CliContext, groups: &[FailureGroupView]) -> Result<Vec<JobJson>, CliError> {
    if groups.is_empty() {
        return Ok(Vec::new());
    }
    let mut ids: Vec<u64> = groups.iter().map(|group| group.example).collect();
    ids.sort_unstable();
    let (ids, fields) = (Some(join_ids(&ids)), Some(Field::join(EXAMPLE_FIELDS)));
    let page = context.read_job_page::<JobJson>(&JobListQuery { ids, fields, ..JobListQuery::default() }).await?;
    Ok(page.jobs.into_iter().filter(|job| !job.missing).collect())
}

async fn print_for_terminal(
    context: &CliContext,
    groups: &[FailureGroupView],
    args: &FailuresArgs,
) -> Result<(), CliError> {
    let output = &context.output;
    let Some(first) = groups.first() else {
        let is_bounded = args.since.is_some() || args.until.is_some();
        return Ok(output.line(if is_bounded { "No jobs failed in this period." } else { "No failed jobs." })?);
    };
    let examples = fetch_examples(context, groups).await?;
    if args.verbose {
        return Ok(output.details(&view::describe(groups, &examples, output.render_context().now))?);
    }
    output.raw(view::render_table(groups, &examples, output.render_context()).as_bytes())?;
    let id = first.example;
    Ok(output.line(&format!("\nInspect a job with `raftq show {id}`, or add --verbose for the retry commands."))?)
}

/// Returns the count, the blocked jobs, the reason, exit code and signal, an example, the last time, and the error.
fn piped_row(group: &FailureGroupView) -> Vec<String> {
    vec![
        group.count.to_string(),
        group.blocks.to_string(),
        group.fail_reason.clone(),
        format_cell("exit_code", &json!(group.exit_code)),
        format_cell("signal", &json!(group.signal_number)),
        group.example.to_string(),
        units::format_time(group.last_at),
        format_cell("error_line", &json!(group.error_line)),
    ]
}
