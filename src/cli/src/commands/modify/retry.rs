//! `raftq retry` and `raftq kick`. Both lift the hold of a job that is specified by ID. Only `kick` can also lift holds
//! by selection, which it does if no other job matches.

use raftq_api::{
    BulkAnswer, JobId, JobStatus, RetryRequest, endpoints::SummarizeSteps, spec::exec_args::format_command_line,
};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    job_changes::{JobAction, Operation, RequiredSelector, apply, apply_individually, report},
    output::format::pluralize,
    parse::{
        selector::SelectorArgs,
        units::{self, IdRange},
    },
    requests::{
        legacy::bulk::{self, KickScope},
        resolve_selector,
    },
};

#[derive(Debug, clap::Args)]
pub struct KickArgs {
    #[command(flatten)]
    select: RequiredSelector,
}

#[derive(Debug, clap::Args)]
pub struct RetryArgs {
    #[command(flatten)]
    select: RequiredSelector,
    /// Select failed jobs, like `--state failed`
    #[arg(help_heading = "Job selection", long, conflicts_with_all = ["state", "status"])]
    failed: bool,
    /// Select jobs that failed at or after this time, such as 2h, 06:10, yesterday or 2026-12-24
    /// [default: no limit]
    #[arg(help_heading = "Job selection", long, value_name = "TIME", value_parser = units::parse_since)]
    since: Option<u64>,
    /// Select jobs that failed before this time, in the same forms as --since [default: no limit]
    #[arg(help_heading = "Job selection", long, value_name = "TIME", value_parser = units::parse_until)]
    until: Option<u64>,
    /// Run this step of one workflow again, and all steps that were recorded after it [default: continue where the
    /// workflow failed]
    #[arg(long, value_name = "STEP", value_parser = units::parse_name, conflicts_with = "dry_run")]
    from: Option<String>,
}

impl RetryArgs {
    /// Adds the time range to the selection. A time range selects failed jobs unless a state is specified.
    fn into_selector(self) -> RequiredSelector {
        let Self { select, failed, since, until, from: _ } = self;
        if !failed && since.is_none() && until.is_none() {
            return select;
        }
        let bounds =
            [since.map(|since| format!("ended_at >= {since}")), until.map(|until| format!("ended_at < {until}"))];
        let mut selection = select.selection.and_filter(bounds.into_iter().flatten());
        if !selection.restricts_state() {
            // Every release understands this status, and a retry spares the jobs on hold that it also matches.
            selection.status = Some("failed".to_owned());
        }
        RequiredSelector { selection, ..select }
    }
}

pub async fn kick(context: &CliContext, args: KickArgs) -> CliResult {
    let exit = apply(context, &args.select, &kick_action("retry")).await?;
    note_finished_failures(context, &args.select.selection).await;
    Ok(exit)
}

pub async fn retry(context: &CliContext, args: RetryArgs) -> CliResult {
    let from = args.from.clone();
    let select = args.into_selector();
    if let Some(step) = from {
        return Box::pin(retry_from(context, &select, &step)).await;
    }
    // For jobs that are specified by ID, a retry is a kick, which every release supports.
    if !select.selection.ids.is_empty() && !select.selection.is_by_property() {
        let stored_failure = find_stored_failure(context, &select.selection).await?;
        let exit = kick(context, KickArgs { select }).await?;
        stored_failure.inspect(|note| context.output.note(note));
        return Ok(exit);
    }
    let action = JobAction::new(Operation::Retry, "retry", "retry --state failed");
    let exit = apply_or_kick(context, &select, &action, KickScope::NotOnHold).await?;
    note_finished_failures(context, &select.selection).await;
    Ok(exit)
}

async fn retry_from(context: &CliContext, select: &RequiredSelector, step: &str) -> CliResult {
    let Some(id) = single_id(&select.selection) else {
        return Err(CliError::usage("--from requires the ID of one job, as in `raftq retry 17 --from ship`"));
    };
    let operation = Operation::RetryFrom(RetryRequest { from_step: Some(step.into()) });
    apply_individually(context, &[id], &JobAction::new(operation, "retry", "retry 17 --from ship")).await
}

fn single_id(selection: &SelectorArgs) -> Option<u64> {
    match selection.ids()[..] {
        [id] if !selection.is_by_property() => Some(id),
        _ => None,
    }
}

/// Returns a warning if retrying the selected workflow only replays a failure. Leaves rejections for the retry to report.
async fn find_stored_failure(context: &CliContext, selection: &SelectorArgs) -> Result<Option<String>, CliError> {
    let Some(id) = single_id(selection) else { return Ok(None) };
    let step = match context.request(SummarizeSteps(JobId(id))).send().await {
        Ok(workflow) => workflow.stored_failure,
        Err(failure) if failure.rejection().is_some() => None,
        Err(failure) => return Err(failure),
    };
    Ok(step.map(|step| {
        format!(
            "this retry only replays the stored failure of step {step}; to run that step and the later ones again, use \
             `raftq retry {id} --from {}` once the job has failed. If a later step undid an earlier one, as a \
             refund does, retry from that earlier step",
            format_command_line([step.as_str()])
        )
    }))
}

/// Applies an action that released nodes lack. For such a node, kicks the selected jobs within `scope` by ID instead.
pub async fn apply_or_kick(
    context: &CliContext,
    target: &RequiredSelector,
    action: &JobAction,
    scope: KickScope,
) -> CliResult {
    match apply(context, target, action).await {
        Err(failure) if bulk::is_unknown_action(&failure) => {}
        outcome => return outcome,
    }
    let ids: Vec<IdRange> = bulk::select_for_kick(context, &target.selection, scope).await?;
    if ids.is_empty() {
        report::print_counts(context, action, target, &BulkAnswer::default())?;
        return Ok(ExitKind::Ok);
    }
    // `select_for_kick` has spared the holds. A filter for that purpose would be too new for this node.
    let status = target.selection.status.as_ref().map(|words| words.replace("failed", "buried,error"));
    let selection = SelectorArgs { ids, status, ..target.selection.clone() };
    apply(context, &RequiredSelector { selection, ..*target }, &kick_action(action.prompt)).await
}

fn kick_action(prompt: &'static str) -> JobAction {
    JobAction::new(Operation::Kick, prompt, "retry --state failed")
}

/// Reports the retryable jobs that a selection without a state skipped because they had finished.
async fn note_finished_failures(context: &CliContext, selection: &SelectorArgs) {
    if !selection.is_by_property() || !selection.ids.is_empty() || selection.restricts_state() {
        return;
    }
    let finished = selection.with_statuses(&[JobStatus::Error, JobStatus::Canceled]);
    if let Ok((jobs @ 1.., is_complete)) = resolve_selector::count_first_page(context, &finished).await {
        context.output.note(&format!(
            "skipped {}{} that finished as failed or canceled; to retry them too, add --state failed,canceled",
            if is_complete { "" } else { "at least " },
            pluralize(jobs, "job")
        ));
    }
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
        assert_eq!(selection.filter.as_deref(), Some("(id = 1 or id = 2) and ended_at >= 1795284000000"));
        assert_eq!(selection.status.as_deref(), Some("failed"));
    }
}
