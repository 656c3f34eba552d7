//! `raftq pool`: the built-in worker pool, which runs on the leader.

use clap::Subcommand;
use futures::TryStreamExt;
use raftq_api::{PoolRequest, PoolView};
use raftq_client::Method;
use serde::Deserialize;
use serde_json::json;

use super::wait;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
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
        PoolCommand::Status => return print(context, &context.read("/v1/pool", &[]).await?),
        PoolCommand::Quiesce => return quiesce(context).await,
        PoolCommand::Resize { size } => PoolRequest { size: Some(size), ..PoolRequest::default() },
        PoolCommand::Activate => PoolRequest { active: Some(true), ..PoolRequest::default() },
        PoolCommand::Deactivate => PoolRequest { active: Some(false), ..PoolRequest::default() },
    };
    print(context, &context.write(Method::PUT, "/v1/pool", &request).await?)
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
    let pool: PoolView = context.read("/v1/pool", &[]).await?;
    if !pool.active || pool.size == 0 {
        return Err(CliError::usage(
            "cannot wait for the pool's jobs: the pool is off; run `raftq pool activate`, and set its size with `raftq pool resize N`",
        ));
    }
    let mut ids = Vec::new();
    for queue in &pool.queues {
        ids.extend(live_jobs(context, queue).await?);
    }
    wait::wait_for_jobs(context, &ids).await
}

#[derive(Deserialize)]
struct Row {
    id: u64,
}

async fn live_jobs(context: &CliContext, queue: &str) -> Result<Vec<u64>, CliError> {
    let status = "queued,delayed,blocked,reserved,running,canceling";
    let query = vec![("queue", queue.to_owned()), ("status", status.to_owned()), ("fields", "id".to_owned())];
    let jobs: Vec<Row> = context.list_jobs(query).try_concat().await?;
    Ok(jobs.iter().map(|row| row.id).collect())
}
