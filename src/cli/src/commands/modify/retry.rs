//! `raftq retry`: runs jobs again under their IDs.

use raftq_api::{Field, JobId, JobState, RetryRequest, WorkflowSummary, endpoints::SummarizeSteps};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    job_changes::{JobAction, Operation, RequiredSelector, apply, ended_callbacks},
    output::restarts,
    parse::{
        selector::{Period, SelectorArgs},
        units,
    },
    requests::lookup,
};

const SINCE_HELP: &str =
    "Select jobs that failed at or after this time, such as 2h, 06:10, yesterday or 2026-12-24 [default: no limit]";
const UNTIL_HELP: &str = "Select jobs that failed before this time, in the same forms as --since [default: no limit]";

#[derive(Debug, clap::Args)]
#[command(mut_arg("since", |flag| flag.help(SINCE_HELP)), mut_arg("until", |flag| flag.help(UNTIL_HELP)))]
pub struct RetryArgs {
    #[command(flatten)]
    select: RequiredSelector,
    /// Select failed jobs, like `--state failed`
    #[arg(help_heading = "Job selection", long, conflicts_with = "state")]
    failed: bool,
    /// Discard this step of each workflow and all later steps, without undoing them, and run them again. Without IDs or a
    /// state, selects only failed jobs [default: continue where the workflow failed]
    #[arg(long, value_name = "STEP", value_parser = units::parse_name)]
    from: Option<String>,
    /// Let diverged workflows continue with the deployed code, which need not repeat their stored steps. A step that the
    /// code has renamed runs again
    #[arg(long, conflicts_with_all = ["from", "failed", "since", "until"])]
    accept_code: bool,
}

impl RetryArgs {
    /// A period refers to the time of a failure, and selects failed jobs unless a state is specified.
    fn into_selector(self) -> RequiredSelector {
        let mut select = self.select;
        let selection = &mut select.selection;
        selection.period = Period::Failure;

        let means_failures = self.failed || selection.since.is_some() || selection.until.is_some();
        if means_failures && !selection.restricts_state() {
            selection.state = vec![JobState::Failed];
        }
        select
    }
}

pub async fn retry(context: &CliContext, args: RetryArgs) -> CliResult {
    let from = args.from.clone();
    let accept_code = args.accept_code;
    let select = args.into_selector();
    lookup::check_selection(context, &select.selection).await?;

    if accept_code {
        let operation = Operation::AcceptCode(RetryRequest { accept_code, from_step: None });
        return apply(context, &select, &JobAction::new(operation, "retry", "retry --accept-code")).await;
    }
    if select.dry_run {
        return Box::pin(retry_selected(context, select, from)).await;
    }
    let ended = Box::pin(ended_callbacks::read_ended_members(context, &select.selection)).await;
    let exit = Box::pin(retry_selected(context, select, from)).await?;
    Box::pin(ended_callbacks::note_after_retry(context, &ended)).await;
    Ok(exit)
}

async fn retry_selected(context: &CliContext, select: RequiredSelector, from: Option<String>) -> CliResult {
    if let Some(step) = from {
        return Box::pin(retry_from(context, &select, &step)).await;
    }
    let stored_failure = find_stored_failure(context, &select.selection).await?;
    let exit = apply(context, &select, &JobAction::new(Operation::Retry, "retry", "retry --state failed")).await?;
    stored_failure.filter(|_| exit == ExitKind::Ok).inspect(|note| context.output.note(note));
    Ok(exit)
}

async fn retry_from(context: &CliContext, select: &RequiredSelector, step: &str) -> CliResult {
    let workflow = summarize_single_job(context, &select.selection).await?;
    if let Some(steps) = workflow.and_then(|(_, workflow)| restarts::describe_discarded(&workflow, step)) {
        context.output.note(&format!("a restart from {step} discards these steps, and runs no undos: {steps}"));
    } else {
        context.output.note(&format!(
            "a restart from {step} discards that step and all later steps, including any refunds, and runs no undos"
        ));
    }

    let operation = Operation::RetryFrom(RetryRequest { from_step: Some(step.into()), accept_code: false });
    let action = JobAction::new(operation, "retry", "retry --from STEP --state failed");
    apply(context, select, &action).await
}

fn single_id(selection: &SelectorArgs) -> Option<u64> {
    match selection.ids()[..] {
        [id] if !selection.is_by_property() => Some(id),
        _ => None,
    }
}

/// Returns the ID and the steps of the only selected job. Leaves rejections for the retry to report.
async fn summarize_single_job(
    context: &CliContext,
    selection: &SelectorArgs,
) -> Result<Option<(u64, WorkflowSummary)>, CliError> {
    let Some(id) = single_id(selection) else { return Ok(None) };

    // The retry applies to the latest job of a workflow that has continued.
    let id = match context.read_job(id, &[Field::Id, Field::Status]).await {
        Ok(job) => job.latest_continuation.map_or(id, |latest| latest.0),
        Err(failure) if failure.rejection().is_some() => return Ok(None),
        Err(failure) => return Err(failure),
    };
    match context.request(SummarizeSteps(JobId(id))).send().await {
        Ok(workflow) => Ok(Some((id, workflow))),
        Err(failure) if failure.rejection().is_some() => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns a warning if retrying the selected workflow only replays a failure.
async fn find_stored_failure(context: &CliContext, selection: &SelectorArgs) -> Result<Option<String>, CliError> {
    let Some((id, workflow)) = summarize_single_job(context, selection).await? else { return Ok(None) };
    Ok(workflow.stored_failure.map(|step| {
        format!(
            "this retry only replays the stored failure of step {step}; once the job has failed, `raftq show {id}` lists \
             what `raftq retry {id} --from STEP` discards for each step"
        )
    }))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: RetryArgs,
    }

    #[test]
    fn retry_since_restricts_the_whole_filter() {
        let words = ["retry", "--since", "1795284000000", "--filter", "id = 1 or id = 2"];
        let selection = TestCli::parse_from(words).args.into_selector().selection;
        assert_eq!(selection.properties().filter.as_deref(), Some("(id = 1 or id = 2) and ended_at >= 1795284000000"));
        assert_eq!(selection.state, [JobState::Failed]);
    }
}
