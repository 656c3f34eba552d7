//! `raftq hold` and `raftq unhold`.

use raftq_api::HoldRequest;

use crate::{
    context::CliContext,
    error::CliResult,
    job_changes::{JobAction, Operation, RequiredSelector, apply},
    parse::units,
    requests::lookup,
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

pub async fn hold(context: &CliContext, args: HoldArgs) -> CliResult {
    lookup::check_selection(context, &args.select.selection).await?;

    let request = HoldRequest { reason: args.reason.map(Into::into) };
    let action = JobAction::new(Operation::Hold(request), "hold", "hold --state waiting");
    apply(context, &args.select, &action).await
}

pub async fn unhold(context: &CliContext, args: UnholdArgs) -> CliResult {
    lookup::check_selection(context, &args.select.selection).await?;

    let action = JobAction::new(Operation::Unhold, "unhold", "unhold");
    apply(context, &args.select, &action).await
}
