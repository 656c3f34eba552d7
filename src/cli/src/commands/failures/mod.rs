//! `raftq failures`: shows failed jobs in the groups and the order that the server determines.

mod query;

use raftq_api::{FailureGroupView, JobState, endpoints::FailuresQuery};
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    job_changes::failed_workflows,
    output::{failure_groups, format_cell},
    parse::{
        selector::SelectorArgs,
        units::{self, IdRange},
    },
    requests::{
        failures::{DISPLAYED_FIELDS, fetch_examples, fetch_groups},
        lookup,
    },
};

const SINCE_HELP: &str =
    "Show only jobs that failed since this time, such as today, yesterday, 06:10, 2h or 2026-12-24 [default: no limit]";
const UNTIL_HELP: &str =
    "Show only jobs that failed up to this time. Accepts the same values as --since [default: no limit]";

#[derive(Debug, clap::Args)]
#[command(
    mut_arg("since", |flag| flag.help(SINCE_HELP)),
    mut_arg("until", |flag| flag.help(UNTIL_HELP))
)]
pub struct FailuresArgs {
    #[command(flatten)]
    select: SelectorArgs,
    /// Include jobs that are waiting for an automatic retry. A terminal includes them by default
    #[arg(long)]
    retrying: bool,
    /// Show each cause in full, with the command that retries its jobs. Applies only on a terminal
    #[arg(long, short)]
    verbose: bool,
}

pub async fn run(context: &CliContext, args: FailuresArgs) -> CliResult {
    lookup::check_selection(context, &args.select).await?;
    let selection = Box::pin(query::with_continuations(context, without_period(&args.select))).await?;

    let asks_for_retrying = args.retrying || args.select.state.contains(&JobState::Retrying);
    let query = FailuresQuery {
        since: args.select.since.map(|at| at.to_string()),
        until: args.select.until.map(|at| at.to_string()),
        retrying: asks_for_retrying.then_some(true),
        ..query::for_selection(&selection)
    };
    let response = fetch_groups(context, &query).await?;

    if context.output.is_json() {
        context.output.json(&response.raw)?;
    } else if context.output.is_terminal() {
        print_for_terminal(context, &response.groups, &args).await?;
    } else {
        let row = |group: &FailureGroupView| {
            let state = asks_for_retrying.then(|| failure_groups::state_of(group).name().to_owned());
            piped_row(group).into_iter().chain(state).collect()
        };
        context.output.rows(&[], &response.groups.iter().map(row).collect::<Vec<_>>())?;
        note_variants(context, &response.groups);
    }

    if let Some(omitted) = response.omitted_groups {
        let listed = response.groups.len() as u64;
        let total = listed + omitted;
        context
            .output
            .note(&format!("showing {listed} of {total} causes; for all jobs, see `raftq list --state failed`"));
    }
    if response.blocks_capped == Some(true) {
        context.output.note("more jobs may be blocked than shown, because there are too many dependencies to follow");
    }
    if let Some(after) = &response.after {
        context.output.note(&format!(
            "there are too many failures to examine all jobs up to {after}; see `raftq list --state failed`"
        ));
    }

    if !response.groups.is_empty() {
        let ids = response.groups.iter().map(|group| IdRange::single(group.example)).collect();
        let examples = SelectorArgs { ids, ..SelectorArgs::default() };
        // Ignore errors, because the report is complete.
        Box::pin(failed_workflows::warn_of_stored_failures(context, &examples)).await.ok();
    }
    Ok(ExitKind::Ok)
}

/// The report has its own parameters for the time of a failure.
fn without_period(selection: &SelectorArgs) -> SelectorArgs {
    SelectorArgs { since: None, until: None, ..selection.clone() }
}

async fn print_for_terminal(
    context: &CliContext,
    groups: &[FailureGroupView],
    args: &FailuresArgs,
) -> Result<(), CliError> {
    let output = &context.output;
    let Some(first) = groups.first() else {
        let is_selection = without_period(&args.select).is_by_property() || !args.select.ids.is_empty();
        let has_period = args.select.since.is_some() || args.select.until.is_some();
        let message = if is_selection {
            "No failed jobs match."
        } else if has_period {
            "No jobs failed in this period."
        } else {
            "No failed jobs."
        };
        return Ok(output.line(message)?);
    };

    let examples = fetch_examples(context, groups, DISPLAYED_FIELDS).await?;
    if args.verbose {
        return Ok(output.details(&failure_groups::describe(
            groups,
            &examples,
            &args.select,
            output.render_context().now,
        ))?);
    }

    output.raw(failure_groups::render_table(groups, &examples, output.render_context()).as_bytes())?;
    let id = first.example;
    output.line(&format!("\nInspect a job with `raftq show {id}`, or add --verbose for the retry commands."))?;
    if examples.iter().any(|job| job.index.is_some()) {
        output.line(&format!("List every index with `{}`.", failure_groups::list_command(groups, &args.select)))?;
    }
    Ok(())
}

/// A piped row has only its example's error, which must not pass for the error of all its jobs.
fn note_variants(context: &CliContext, groups: &[FailureGroupView]) {
    for group in groups.iter().filter(|group| !group.variants.is_empty()) {
        let variants = failure_groups::describe_variants(group).join("; ");
        context.output.note(&format!("the errors in the group of job {} vary: {variants}", group.example));
    }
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
