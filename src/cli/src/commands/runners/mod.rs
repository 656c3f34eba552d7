//! `raftq runners`: starts workers through a workload manager, scaled to the available work.

mod placement;
mod shape;

use std::{path::PathBuf, time::Duration};

use raftq_common::os::{shutdown_signals::TerminationSignals, systemd};
use raftq_worker::{
    autoscaler::{Autoscaler, AutoscalerConfig, BackendKind, WorkerShape, WorkerTemplate},
    parse_variable_name,
    resources::{NamedSupply, ResourceConfig},
};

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
    /// Workload manager that starts the workers. `local` starts processes on this machine
    #[arg(long, value_enum)]
    via: BatchSystemArg,
    /// Comma-separated queues to start workers for
    #[arg(long, short, default_value = "default", value_delimiter = ',')]
    queue: Vec<String>,
    /// Maximum number of workers, including workers that are pending in the workload manager
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(0..=100_000))]
    max: u32,
    /// Maximum number of workers that are pending in the workload manager
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    max_pending: u32,
    /// Slurm partitions or LSF queues to use [default: all]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    partition: Vec<String>,
    /// Partitions or queues for workers with GPUs [default: the value of --partition]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    gpu_partition: Vec<String>,
    /// GPU model to request for workers with GPUs, such as a100 [default: any]
    #[arg(long, value_name = "NAME", value_parser = units::parse_name)]
    gpu_model: Option<String>,
    /// Allocation that runs several jobs at a time, such as cores=64,ram=256G. The other keys are gpus, gpu-model,
    /// slots, time, resource, partition, option and setup. A job uses the first shape that fits. Can be repeated
    /// [default: one worker per job]
    #[arg(long, value_name = "KEY=VALUE,...", value_parser = shape::parse_shape)]
    shape: Vec<WorkerShape>,
    /// Bash command to run before each worker, such as 'module load cuda'. Commands inherit the variables that it
    /// changes [default: none]
    #[arg(long, value_name = "COMMAND")]
    setup: Option<String>,
    /// Lifetime of a worker whose jobs have no time estimate
    #[arg(long, value_name = "TIME", default_value = "12h", value_parser = units::parse_duration)]
    max_time: Duration,
    /// Total --time of the waiting jobs for which one worker is started. 0s starts a worker for each job
    #[arg(long, value_name = "TIME", default_value = "30m", value_parser = units::parse_duration)]
    work_per_worker: Duration,
    /// Maximum interval between checks for waiting jobs, up to 20s
    #[arg(long, value_name = "TIME", default_value = "15s", value_parser = units::parse_duration)]
    every: Duration,
    /// Append the workers' messages to this file [default: none]
    #[arg(long, value_name = "FILE", value_parser = units::parse_path())]
    log: Option<PathBuf>,
    /// Path of the raftq binary on the workload manager's machines [default: the path of this binary]
    #[arg(long, value_name = "PATH", value_parser = units::parse_path())]
    program: Option<PathBuf>,
    /// Named resource or label that every worker offers. GPUs are requested automatically. Can be repeated [default:
    /// none]
    #[arg(long, value_name = "NAME[=AMOUNT]", value_delimiter = ',')]
    resource: Vec<NamedSupply>,
    /// Additional variable that commands inherit from their worker. Can be repeated [default: none]
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_variable_name)]
    pass_env: Vec<String>,
    /// The workload manager runs all workers on this machine. Allows loopback addresses, and queues that the built-in
    /// pool also serves
    #[arg(long)]
    single_machine: bool,
    /// Additional options for sbatch or bsub
    #[arg(last = true, value_name = "OPTION")]
    options: Vec<String>,
}

/// Runs until the process receives a signal.
pub async fn run(context: &CliContext, args: RunnersArgs) -> CliResult {
    let mut signals = TerminationSignals::listen()?;
    let via = match args.via {
        BatchSystemArg::Slurm => BackendKind::Slurm,
        BatchSystemArg::Lsf => BackendKind::Lsf,
        BatchSystemArg::Local => BackendKind::Local,
    };
    let report = |text: &str| {
        context.output.note(text);
        systemd::set_status(text);
    };

    // Discover all members, so that workers find the cluster even if the configured nodes are replaced.
    context.client.learn_members(context.deadline()).await;
    context.client.confirm_members(tokio::time::Instant::now() + raftq_client::ATTEMPT_DEFAULT).await;

    let mut template = worker_template(context, &args)?;
    if via != BackendKind::Local && !args.single_machine {
        template.servers = placement::reachable_servers(&template.servers)?;
        placement::check_pool(context, &args.queue).await?;
    }

    let autoscaler = Autoscaler::new(context.client.clone(), via, template, autoscaler_config(&args), &report).await?;
    systemd::notify("READY=1");
    tokio::select! {
        () = autoscaler.run() => {}
        _ = signals.next() => {}
    }

    // A second signal ends the graceful shutdown.
    systemd::notify("STOPPING=1");
    tokio::select! {
        () = autoscaler.shutdown() => {}
        _ = signals.next() => autoscaler.shutdown_now().await,
    }
    Ok(ExitKind::Ok)
}

fn worker_template(context: &CliContext, args: &RunnersArgs) -> Result<WorkerTemplate, CliError> {
    let program = match &args.program {
        Some(program) => program.clone(),
        None => std::env::current_exe()?,
    };
    Ok(WorkerTemplate {
        program,
        servers: context.client.confirmed_servers(),
        ca: context.ca.clone(),
        token_file: context.token_file.clone(),
        queues: args.queue.clone(),
        log: args.log.as_deref().map(std::path::absolute).transpose()?,
        resources: ResourceConfig::new(None, &args.resource).map_err(CliError::usage)?.without_gpus().clone(),
        pass_env: args.pass_env.clone(),
        options: args.options.clone(),
        partitions: args.partition.clone(),
        gpu_partitions: args.gpu_partition.clone(),
        gpu_model: args.gpu_model.clone(),
        setup: args.setup.clone(),
        shapes: args.shape.clone(),
        ..WorkerTemplate::default()
    })
}

fn autoscaler_config(args: &RunnersArgs) -> AutoscalerConfig {
    AutoscalerConfig {
        max: args.max,
        max_waiting: args.max_pending,
        unknown: args.max_time,
        work_per_worker: args.work_per_worker,
        every: args.every,
    }
}
