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
    what: PoolCommand,
}

#[derive(Debug, Subcommand)]
enum PoolCommand {
    /// Show size, queues, and how many jobs run
    Status,
    /// Run up to N jobs at once. If that is fewer than before, running jobs may still end
    Resize {
        /// Number of jobs at once; 0 for none
        #[arg(value_name = "N")]
        size: u32,
    },
    /// Take jobs
    Activate,
    /// Take no more jobs; running jobs may still end
    Deactivate,
    /// Wait until all jobs that are now in the pool's queues are done, including those that only other workers can run.
    /// Prints what holds them back
    Quiesce,
}

pub async fn run(context: &CliContext, args: PoolArgs) -> CliResult {
    let request = match args.what {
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
            "the pool is off, so its jobs would never finish: run `raftq pool activate`, and `raftq pool resize N` for its size",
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
