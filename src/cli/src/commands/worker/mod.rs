//! `raftq worker`: runs jobs on any machine that can reach a node.
//!
//! ```text
//!            claim (long poll) ─────────► tasks ──► Runner ──► supervisor, commands
//!   cluster                                            │
//!            ◄── starts, touches, finishes ── command messages and exit status
//! ```
//!
//! One claim can return several jobs, and one request carries all touches and finishes. When a slot becomes free, the
//! next claim shares a request with the finish. A lease is measured from when the request that granted or renewed it
//! was *sent*, on a clock that includes suspend. The supervisor kills commands whose lease has expired, even if this
//! process is dead or frozen. After a failover, the worker retries its requests and keeps its leases, because the
//! cluster stores them. The worker uses the same [`LeaseHolder`](raftq_worker::leases::LeaseHolder) as a node's own
//! pool.
//!
//! On SIGTERM or SIGHUP, the worker lets its commands finish for `--grace`. After that, or on Ctrl-C, it stops them, each
//! within its own grace period, and releases their jobs. If no node responds, the worker waits only briefly, and the
//! cluster recovers the jobs when the leases expire.

mod idle_exit_warning;
mod members;
mod progress;
mod renewal;

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use raftq_api::Cores;
use raftq_output::OutputLimits;
use raftq_worker::{
    OutputSink, RunAsPolicy, SLOTS_MAX, SupervisorHandle, SupervisorOptions,
    autoscaler::AllocationTime,
    parse_variable_name,
    remote::{self, RemoteWorkerConfig, WorkerContext},
    resources::{GpuSelection, NamedSupply, ResourceConfig},
    set_non_dumpable,
};

use self::progress::ProgressPrinter;
use crate::{
    GlobalArgs,
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::Console,
    parse::units,
    requests::{cluster_id_check::with_cluster_id_check, token_source},
    setup::JoinMarker,
};

#[derive(Debug, clap::Args)]
pub struct WorkerArgs {
    /// Comma-separated queues to claim jobs from. If a join token excludes `default`, its queues are the default
    #[arg(long, short, default_value = "default", value_delimiter = ',')]
    queue: Vec<String>,
    /// Maximum number of concurrent jobs [default: the value of --cores, or the number of cores]
    #[arg(help_heading = "Capacity", long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(SLOTS_MAX)))]
    slots: Option<u32>,
    /// CPU cores available to jobs [default: all]
    #[arg(help_heading = "Capacity", long, value_name = "N", value_parser = units::parse_cores)]
    cores: Option<Cores>,
    /// Memory available to jobs, such as 8G [default: all]
    #[arg(help_heading = "Capacity", long, value_name = "SIZE", value_parser = units::parse_megabytes)]
    ram: Option<u64>,
    /// Disk space available to jobs, such as 100G [default: all free space]
    #[arg(help_heading = "Capacity", long, value_name = "SIZE", value_parser = units::parse_megabytes)]
    disk: Option<u64>,
    /// GPUs to assign to jobs: device IDs such as 0,1 or 0-3, or `auto` for all visible devices. Jobs that request no
    /// GPU see none [default: none]
    #[arg(help_heading = "Capacity", long, value_name = "IDS|auto")]
    gpus: Option<GpuSelection>,
    /// Claim only jobs that request a GPU
    #[arg(help_heading = "Capacity", long, requires = "gpus")]
    gpu_jobs_only: bool,
    /// Named resource available to jobs, such as io=4. A name without an amount is a label that any number of jobs can
    /// request. Can be repeated [default: none]
    #[arg(help_heading = "Capacity", long, value_name = "NAME[=AMOUNT]", value_delimiter = ',')]
    resource: Vec<NamedSupply>,
    /// Claim the largest jobs that fit before smaller jobs
    #[arg(help_heading = "Capacity", long)]
    largest_first: bool,
    /// Claim the largest job that fits as the first job, and later jobs in the usual order
    #[arg(help_heading = "Capacity", long)]
    start_with_largest: bool,
    /// Reserve one core for a job that requests none, and 1 GB for a job that requests no memory
    #[arg(help_heading = "Capacity", long)]
    reserve_default_share: bool,
    /// Exit after this time. The worker skips jobs whose estimate exceeds the remaining time, and requeues running jobs
    /// on exit [default: until shortly before a Slurm or LSF allocation expires, or unlimited]
    #[arg(help_heading = "Lifetime", long, value_name = "TIME", value_parser = units::parse_duration)]
    max_time: Option<Duration>,
    /// Extend --max-time if the Slurm or LSF allocation is extended
    #[arg(help_heading = "Lifetime", long, requires = "max_time")]
    extend_with_allocation: bool,
    /// Time that running commands have to finish after SIGTERM. Use 15s less than the stop timeout of the pod or
    /// container. A job whose own grace period exceeds 5s is interrupted that much earlier
    #[arg(
        help_heading = "Lifetime",
        long,
        value_name = "TIME",
        default_value = "5s",
        value_parser = units::parse_duration,
        overrides_with = "grace"
    )]
    grace: Duration,
    /// Exit when there are no jobs to run
    #[arg(help_heading = "Lifetime", long)]
    exit_when_idle: bool,
    /// With --exit-when-idle, wait this long for more jobs [default: exit immediately]
    #[arg(
        help_heading = "Lifetime",
        long,
        value_name = "TIME",
        value_parser = units::parse_duration,
        requires = "exit_when_idle"
    )]
    idle_time: Option<Duration>,
    /// Worker name [default: HOST-PID]
    #[arg(long, value_name = "NAME", overrides_with = "name")]
    name: Option<String>,
    /// Lease duration for claimed jobs [default: each job's lease]
    #[arg(long, value_name = "TIME", value_parser = units::parse_duration)]
    lease: Option<Duration>,
    /// Directory for the temporary files of running commands [default: $TMPDIR or /tmp]
    #[arg(help_heading = "Job commands", long, value_name = "DIR", value_parser = units::parse_path())]
    scratch_dir: Option<PathBuf>,
    /// User that commands run as. The worker must run as root [default: the worker's user]
    #[arg(help_heading = "Job commands", long, value_name = "USER")]
    run_as: Option<String>,
    /// Additional users that a job can select [default: none]
    #[arg(help_heading = "Job commands", long, value_name = "USER", value_delimiter = ',', requires = "run_as")]
    run_as_allowed: Vec<String>,
    /// Additional variable that commands inherit from the worker. Can be repeated [default: none]
    #[arg(help_heading = "Job commands", long, value_name = "NAME", value_delimiter = ',', value_parser = parse_variable_name)]
    pass_env: Vec<String>,
    /// Maximum output to buffer per stream until a node has stored the output, in MiB [default: 64]
    #[arg(help_heading = "Job commands", long, value_name = "MB", env = "RAFTQ_OUTPUT_STREAM_MB")]
    output_stream_mb: Option<u64>,
    /// Kinds of ops to run. `exec` runs commands
    #[arg(
        help_heading = "Job commands",
        long,
        value_name = "KIND",
        value_delimiter = ',', default_values = ["exec", "sleep"],
        value_parser = ["exec", "sleep"]
    )]
    kinds: Vec<String>,
}

impl WorkerArgs {
    fn config(&self) -> RemoteWorkerConfig {
        RemoteWorkerConfig {
            name: self.name.clone(),
            queues: self.queue.clone(),
            kinds: self.kinds.clone(),
            slots: self.slots,
            cores: self.cores,
            ram_mb: self.ram,
            disk_mb: self.disk,
            largest_first: self.largest_first,
            start_with_largest: self.start_with_largest,
            reserves_default_share: self.reserve_default_share,
            gpu_jobs_only: self.gpu_jobs_only,
            max_time: self.max_time,
            allocation: None,
            extend_with_allocation: self.extend_with_allocation,
            grace: self.grace,
            exit_when_idle: self.exit_when_idle,
            idle_time: self.idle_time,
            lease: self.lease,
        }
    }
}

/// Runs the worker. Call this before any thread is started, because the supervisor must come first.
pub fn run(global_args: &GlobalArgs, args: WorkerArgs) -> CliResult {
    set_non_dumpable();
    let mut config = args.config();
    let resources = ResourceConfig::new(args.gpus.clone(), &args.resource).map_err(CliError::usage)?;
    let supervisor = start_supervisor(&args)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let context = CliContext::new(global_args, Console::detect(global_args.json).nonblocking())?
        .warn_if_token_exposed(global_args);

    let joined_queues = renewal::check_join_record(&context).and_then(|record| record.default_queues());
    if let Some(queues) = joined_queues.filter(|_| config.queues == ["default"]) {
        config.queues = queues;
    }
    let shared_ca = if args.run_as.is_some() { renewal::share_ca(&context, supervisor.scratch_root())? } else { None };

    let working = async {
        let mut warnings = Vec::new();
        let resources = resources.try_detect(&mut warnings).await;
        match AllocationTime::at_startup().await {
            Ok(allocation) => config.allocation = allocation,
            Err(problem) => warnings.push(problem),
        }
        warnings.iter().for_each(|warning| context.output.note(warning));
        let resources = resources.map_err(|error| CliError::usage(error.to_string()))?;

        let join_marker = context.credentials.as_ref().map(|directory| JoinMarker::beside(&directory.token_path()));
        let observer = ProgressPrinter::new(context.output, join_marker);
        let worker = WorkerContext {
            client: &context.client,
            ca: shared_ca.as_ref().or(context.ca.as_ref()),
            observer: &observer,
        };

        members::confirm_initial(&context.client).await;
        let ended = tokio::select! {
            ended = Box::pin(remote::run(worker, &config, resources, supervisor)) => ended,
            never = Box::pin(members::keep_confirming(&context.client)) => never,
            never = Box::pin(renewal::keep_current(&context, shared_ca.as_deref())) => never,
        };

        if args.exit_when_idle && ended.is_ok() {
            idle_exit_warning::warn_waiting_jobs(&context, &config.queues).await;
        }
        ended.map(|()| ExitKind::Ok).map_err(CliError::from)
    };

    let ended = runtime.block_on(with_cluster_id_check(context.client.clone(), context.output, working));
    let explain =
        |failure: CliError| renewal::add_join_hint(token_source::add_source_hint(failure, global_args), &context);
    ended.map_err(|failure| explain(failure.with_flag_names()))
}

fn start_supervisor(args: &WorkerArgs) -> Result<SupervisorHandle, CliError> {
    let users = RunAsPolicy { default: args.run_as.clone(), others: args.run_as_allowed.clone() };
    users.check().map_err(|error| CliError::usage(format!("--run-as: {error}")))?;

    let scratch = args.scratch_dir.clone().unwrap_or_else(std::env::temp_dir);
    let mut limits = OutputLimits::default();
    limits.stream_bytes = args.output_stream_mb.map_or(limits.stream_bytes, |mb| mb.saturating_mul(1 << 20));
    let options = SupervisorOptions {
        users,
        pass_env: args.pass_env.clone(),
        outputs: OutputSink::Scratch(limits),
        ..SupervisorOptions::new(&scratch)
    };
    SupervisorHandle::start(options).map_err(|error| unusable_dir_error(&scratch, &error))
}

fn unusable_dir_error(scratch: &Path, error: &io::Error) -> CliError {
    CliError::usage(format!("cannot use {}: {error}; specify another --scratch-dir", scratch.display()))
}
