//! Commands that change jobs.

mod edit;
mod hold;
mod retry;
mod row_patch;

use raftq_api::{CancelRequest, DeleteRequest};

pub use self::{
    edit::{EditArgs, edit},
    hold::{HoldArgs, UnholdArgs, hold, unhold},
    retry::{RetryArgs, retry},
};
use crate::{
    context::CliContext,
    error::CliResult,
    job_changes::{JobAction, Operation, RequiredSelector, apply, report},
    parse::units,
    requests::lookup,
};

#[derive(Debug, clap::Args)]
pub struct CancelArgs {
    #[command(flatten)]
    select: RequiredSelector,
    /// Also stop running commands, with SIGTERM and then SIGKILL after the job's grace period. A second cancel with
    /// this flag sends SIGKILL immediately
    #[arg(long, conflicts_with = "after_op")]
    kill: bool,
    /// Let the running op finish, and cancel the remaining ops
    #[arg(long)]
    after_op: bool,
    /// Like --kill, and also skip or stop the undos of workflows
    #[arg(long, conflicts_with = "after_op")]
    force: bool,
    /// Reason to record with each job [default: none]
    #[arg(long, value_name = "TEXT", value_parser = units::parse_reason)]
    reason: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    select: RequiredSelector,
    /// Also delete workflows that have pending undos, which then never run
    #[arg(long)]
    force: bool,
}

#[derive(Debug, clap::Args)]
pub struct ArchiveArgs {
    #[command(flatten)]
    select: RequiredSelector,
}

pub async fn cancel(context: &CliContext, args: CancelArgs) -> CliResult {
    lookup::check_selection(context, &args.select.selection).await?;

    let kill = args.kill || args.force;
    let request =
        CancelRequest { kill, after_op: args.after_op, force: args.force, reason: args.reason.map(Into::into) };
    let action = JobAction::new(Operation::Cancel(request), "cancel", "cancel --state waiting");
    let exit = apply(context, &args.select, &action).await?;
    if !kill && !args.select.dry_run {
        Box::pin(report::note_running_children(context, &args.select.selection, action.dependents())).await;
    }
    Ok(exit)
}

/// Runs `raftq kill`, the name that other tools use for this operation.
pub async fn kill(context: &CliContext, args: CancelArgs) -> CliResult {
    cancel(context, CancelArgs { kill: !args.after_op, ..args }).await
}

pub async fn delete(context: &CliContext, mut args: DeleteArgs) -> CliResult {
    lookup::check_selection(context, &args.select.selection).await?;
    args.select.selection.archived |= args.select.selection.is_by_property();

    let operation = Operation::Delete(DeleteRequest { force: args.force });
    apply(context, &args.select, &JobAction::new(operation, "delete", "delete --state canceled")).await
}

pub async fn archive(context: &CliContext, args: ArchiveArgs) -> CliResult {
    lookup::check_selection(context, &args.select.selection).await?;

    apply(context, &args.select, &JobAction::new(Operation::Archive, "archive", "archive --state succeeded")).await
}
