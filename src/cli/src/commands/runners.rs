//! `raftq runners`: starts workers through a batch system, scaled to the available work.

use std::{path::PathBuf, time::Duration};

use raftq_common::os::{shutdown_signals::TerminationSignals, systemd};
use raftq_worker::autoscaler::{Autoscaler, AutoscalerConfig, BackendKind, WorkerTemplate};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::units,
};

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum BatchSystemArg {
    Slurm,
    Lsf,
    Local,
}

#[derive(Debug, clap::Args)]
pub struct RunnersArgs {
    /// The batch system. `local` starts processes on this machine
    #[arg(long, value_enum)]
    via: BatchSystemArg,
    /// Queues whose jobs get workers
    #[arg(long, short, default_value = "default", value_delimiter = ',')]
    queue: Vec<String>,
    /// The most workers, those included that wait for a machine
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(0..=100_000))]
    max: u32,
    /// The most workers that wait for a machine
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    max_pending: u32,
    /// Partitions of Slurm, or queues of LSF, that may be used [default: all]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    partition: Vec<String>,
    /// How long a worker may stay if its jobs do not say how long they take
    #[arg(long, value_name = "TIME", default_value = "12h", value_parser = units::parse_duration)]
    max_time: Duration,
    /// Look at least this often, up to 20s
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = units::parse_duration)]
    every: Duration,
    /// File to which the workers append what they have to say [default: none]
    #[arg(long, value_name = "FILE", value_parser = units::parse_path())]
    log: Option<PathBuf>,
    /// The raftq that the machines of the batch system run [default: this one]
    #[arg(long, value_name = "PATH", value_parser = units::parse_path())]
    program: Option<PathBuf>,
    /// More options for sbatch or bsub
    #[arg(last = true, value_name = "OPTION")]
    options: Vec<String>,
}

/// Runs until the process receives a signal.
pub async fn run(context: &CliContext, args: RunnersArgs) -> CliResult {
    let mut ending = TerminationSignals::listen()?;
    let via = match args.via {
        BatchSystemArg::Slurm => BackendKind::Slurm,
        BatchSystemArg::Lsf => BackendKind::Lsf,
        BatchSystemArg::Local => BackendKind::Local,
    };
    let tell = |text: &str| {
        context.output.note(text);
        systemd::set_status(text);
    };
    // Discover all members, so that workers find the cluster even if the configured nodes are replaced.
    context.client.learn_members(context.deadline()).await;
    let dispatcher =
        Autoscaler::new(context.client.clone(), via, launch(context, &args)?, orders(&args), &tell).await?;
    systemd::notify("READY=1");
    tokio::select! {
        () = dispatcher.run() => {}
        _ = ending.next() => {}
    }
    systemd::notify("STOPPING=1");
    tokio::select! {
        () = dispatcher.shutdown() => {}
        _ = ending.next() => dispatcher.shutdown_now().await,
    }
    Ok(ExitKind::Ok)
}

fn launch(context: &CliContext, args: &RunnersArgs) -> Result<WorkerTemplate, CliError> {
    let program = match &args.program {
        Some(program) => program.clone(),
        None => std::env::current_exe()?,
    };
    Ok(WorkerTemplate {
        program,
        servers: context.client.known_servers(),
        ca: context.ca.clone(),
        token_file: context.token_file.clone(),
        queues: args.queue.clone(),
        log: args.log.as_deref().map(std::path::absolute).transpose()?,
        options: args.options.clone(),
        ..WorkerTemplate::default()
    })
}

fn orders(args: &RunnersArgs) -> AutoscalerConfig {
    AutoscalerConfig {
        max: args.max,
        max_waiting: args.max_pending,
        partitions: args.partition.clone(),
        unknown: args.max_time,
        every: args.every,
    }
}
