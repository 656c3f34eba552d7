//! `raftq pool`: the built-in worker pool, which runs on the leader.

use clap::Subcommand;

use raftq_api::{
    JobStatus, PoolRequest, PoolView,
    endpoints::{SetPool, ShowPool},
};

use serde_json::json;

use super::wait;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::selector::SelectorArgs,
    requests::resolve_selector,
};

#[derive(Debug, clap::Args)]
pub struct PoolArgs {
    #[command(subcommand)]
    command: Option<PoolCommand>,
}

#[derive(Debug, Subcommand)]
enum PoolCommand {
    /// Show the pool's size, queues and running jobs
    #[command(after_help = "Examples:\n  raftq pool status")]
    Status,
    /// Set how many jobs the pool runs concurrently
    #[command(after_help = "Shrinking the pool lets running jobs finish.\n\n\
                            Examples:\n  raftq pool resize 8")]
    Resize {
        /// Number of concurrent jobs. With 0, the pool stops claiming jobs
        #[arg(value_name = "N")]
        size: u32,
    },
    /// Start claiming jobs
    #[command(after_help = "Examples:\n  raftq pool activate")]
    Activate,
    /// Stop claiming jobs, and let running jobs finish
    #[command(after_help = "Examples:\n  raftq pool deactivate")]
    Deactivate,
    /// Wait for all jobs currently in the pool's queues to finish
    #[command(after_help = "Includes jobs that only other workers can run, and reports what blocks them.\n\n\
                            Examples:\n  raftq pool quiesce --timeout 1h")]
    Quiesce,
}

pub async fn run(context: &CliContext, args: PoolArgs) -> CliResult {
    let request = match args.command.unwrap_or(PoolCommand::Status) {
        PoolCommand::Status => return print(context, &context.request(ShowPool).send().await?),
        PoolCommand::Quiesce => return quiesce(context).await,
        PoolCommand::Resize { size } => PoolRequest { size: Some(size), ..PoolRequest::default() },
        PoolCommand::Activate => PoolRequest { active: Some(true), ..PoolRequest::default() },
        PoolCommand::Deactivate => PoolRequest { active: Some(false), ..PoolRequest::default() },
    };
    print(context, &context.request(SetPool).body(&request).send().await?)
}

fn print(context: &CliContext, pool: &PoolView) -> CliResult {
    if context.output.is_json() {
        context.output.json(&json!(pool))?;
        return Ok(ExitKind::Ok);
    }
    context.output.record(&[
        ("active", pool.active.to_string()),
        ("size", pool.size.to_string()),
        ("running", pool.running.to_string()),
        ("queues", pool.queues.join(",")),
    ])?;
    Ok(ExitKind::Ok)
}

/// Waits for the jobs that exist now and ignores jobs that are submitted later.
async fn quiesce(context: &CliContext) -> CliResult {
    let pool = context.request(ShowPool).send().await?;
    if !pool.active || pool.size == 0 {
        return Err(CliError::usage(
            "cannot wait for the pool's jobs: the pool is off; run `raftq pool activate`, and set its size with `raftq pool resize N`",
        ));
    }
    let active = SelectorArgs::default().with_statuses(&[JobStatus::WAITING, JobStatus::LEASED].concat());
    let mut ids = Vec::new();
    for queue in &pool.queues {
        let selection = SelectorArgs { queue: Some(queue.to_string()), ..active.clone() };
        ids.extend(resolve_selector::resolve_ids(context, &selection).await?);
    }
    wait::wait_for_jobs(context, &ids).await
}
