//! Commands that change jobs. `action` sends the requests and `report` prints the results.
//! [`super::priority`] has a separate syntax.

mod action;
mod autoarchive;
mod edit;
mod hold;
mod report;
mod retry;

use raftq_api::CancelRequest;
use raftq_client::Method;
use serde_json::json;

pub use self::{
    action::{JobAction, RequiredSelector, apply},
    autoarchive::{AutoarchiveArgs, autoarchive},
    edit::{EditArgs, edit},
    hold::{HoldArgs, UnholdArgs, hold, unhold},
    retry::{KickArgs, RetryArgs, kick, retry},
};
use crate::{context::CliContext, error::CliResult, parse::units};

#[derive(Debug, clap::Args)]
pub struct CancelArgs {
    #[command(flatten)]
    select: RequiredSelector,
    /// Also stop running commands, with SIGTERM and then SIGKILL after 5 seconds. A second cancel with this flag sends
    /// SIGKILL immediately
    #[arg(long, conflicts_with = "after_op")]
    kill: bool,
    /// Let the running op finish, and cancel the remaining ops
    #[arg(long)]
    after_op: bool,
    /// Reason to record with each job [default: none]
    #[arg(long, value_name = "TEXT", value_parser = units::parse_reason)]
    reason: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    select: RequiredSelector,
}

#[derive(Debug, clap::Args)]
pub struct ArchiveArgs {
    #[command(flatten)]
    select: RequiredSelector,
}

pub async fn cancel(context: &CliContext, args: CancelArgs) -> CliResult {
    let request = CancelRequest { kill: args.kill, after_op: args.after_op, reason: args.reason.map(Into::into) };
    apply(context, &args.select, &JobAction::new("cancel", "cancel --status waiting", "/cancel", &request)).await
}

/// Runs `raftq kill`, the name that other tools use for this operation.
pub async fn kill(context: &CliContext, args: CancelArgs) -> CliResult {
    cancel(context, CancelArgs { kill: !args.after_op, ..args }).await
}

pub async fn delete(context: &CliContext, args: DeleteArgs) -> CliResult {
    let action = JobAction::new("delete", "delete --status canceled", "", &json!({})).with_method(Method::DELETE);
    apply(context, &args.select, &action).await
}

pub async fn archive(context: &CliContext, args: ArchiveArgs) -> CliResult {
    apply(context, &args.select, &JobAction::new("archive", "archive --status succeeded", "/archive", &json!({}))).await
}
