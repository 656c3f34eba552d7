//! `raftq pool`: the built-in worker pool, which runs on the leader.

use std::sync::Arc;

use clap::Subcommand;
use raftq_api::{
    JobStatus, PoolRequest, PoolView,
    endpoints::{SetPool, ShowPool},
};
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::{selector::SelectorArgs, units},
    requests::resolve_selector,
    waiting,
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
    /// Choose the queues whose jobs the pool runs
    #[command(after_help = "Without arguments, shows the pool's status. Running jobs continue.\n\n\
                            Examples:\n  raftq pool queues --add etl\n  raftq pool queues default mail")]
    Queues(PoolQueuesArgs),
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

#[derive(Debug, clap::Args)]
struct PoolQueuesArgs {
    /// Serve exactly these queues [default: the current queues]
    #[arg(value_name = "QUEUE", value_delimiter = ',', value_parser = units::parse_name)]
    queues: Vec<String>,
    /// Also serve these queues
    #[arg(long, value_name = "QUEUE,...", value_delimiter = ',', value_parser = units::parse_name)]
    add: Vec<String>,
    /// Stop serving these queues
    #[arg(long, value_name = "QUEUE,...", value_delimiter = ',', value_parser = units::parse_name)]
    remove: Vec<String>,
}

impl PoolQueuesArgs {
    fn apply_to(&self, current: &[Arc<str>]) -> Vec<Arc<str>> {
        let retained = current.iter().filter(|_| self.queues.is_empty()).map(|name| &**name);
        let mut queues: Vec<Arc<str>> = Vec::new();
        for name in retained.chain(self.queues.iter().chain(&self.add).map(String::as_str)) {
            if !self.remove.iter().any(|removed| removed == name) && !queues.iter().any(|queue| **queue == *name) {
                queues.push(name.into());
            }
        }
        queues
    }
}

pub async fn run(context: &CliContext, args: PoolArgs) -> CliResult {
    let request = match args.command.unwrap_or(PoolCommand::Status) {
        PoolCommand::Status => return print(context, &context.request(ShowPool).send().await?),
        PoolCommand::Quiesce => return quiesce(context).await,
        PoolCommand::Resize { size } => PoolRequest { size: Some(size), ..PoolRequest::default() },
        PoolCommand::Queues(change) => {
            let pool = context.request(ShowPool).send().await?;
            let queues = change.apply_to(&pool.queues);
            if queues == pool.queues {
                return print(context, &pool);
            }
            PoolRequest { queues: Some(queues), ..PoolRequest::default() }
        }
        PoolCommand::Activate => PoolRequest { active: Some(true), ..PoolRequest::default() },
        PoolCommand::Deactivate => PoolRequest { active: Some(false), ..PoolRequest::default() },
    };

    let pool = context.request(SetPool).body(&request).send().await?;
    if request.size.is_some_and(|size| size > 0) && !pool.active {
        context.output.note("the pool is still off; run `raftq pool activate` to start it");
    } else if request.active == Some(true) && pool.size == 0 {
        context.output.note("the pool is still off, because its size is 0; run `raftq pool resize N`");
    }
    print(context, &pool)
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
    waiting::wait_for_jobs(context, &ids).await
}
