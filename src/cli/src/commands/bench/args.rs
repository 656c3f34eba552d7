//! The arguments of `raftq bench`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use super::exec::ExecArgs;
use crate::{
    error::CliError,
    loadgen::{ConnectionOptions, KeyMode, LoadConfig, RESPONSE_TIMEOUT, Workload},
    parse::units,
};

#[derive(Debug, Args)]
pub struct BenchArgs {
    #[command(subcommand)]
    pub command: BenchCommand,
}

#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure acknowledged submissions per second
    #[command(after_help = "Examples:\n  \
                            raftq bench submit --in-flight 1,16,64,256\n  \
                            raftq bench submit --total 1000000 --per-request 1000 --keep")]
    Submit(LoadArgs),
    /// Measure the full job lifecycle: submit, claim and finish
    #[command(after_help = "Examples:\n  raftq bench life --take-next --per-request 100 --in-flight 8")]
    Life(LifecycleArgs),
    /// Measure linearizable reads from every node
    #[command(after_help = "Examples:\n  raftq bench read --what page")]
    Read(ReadArgs),
    /// Run commands in the pool, and compare the rate with a plain process loop
    #[command(after_help = "Examples:\n  raftq bench exec --jobs 2000")]
    Exec(ExecArgs),
}

/// The load of a run.
#[derive(Clone, Debug, Args)]
pub struct LoadArgs {
    /// Number of concurrent requests. A comma-separated list performs one run per number
    #[arg(help_heading = "Load", long, value_name = "N,...", default_value = "64", value_delimiter = ',')]
    pub in_flight: Vec<usize>,
    /// Number of jobs per request
    #[arg(
        help_heading = "Load",
        long = "per-request",
        value_name = "N",
        default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=10_000)
    )]
    pub batch: u32,
    /// Size of each job's body in bytes
    #[arg(help_heading = "Load", long, value_name = "BYTES", default_value_t = 200)]
    pub payload: usize,
    /// Duration of the measurement, after the warm-up
    #[arg(
        help_heading = "Load",
        long,
        value_name = "TIME",
        default_value = "10s",
        value_parser = units::parse_duration
    )]
    pub duration: Duration,
    /// Duration of the warm-up before the measurement
    #[arg(help_heading = "Load", long, value_name = "TIME", default_value = "1s", value_parser = units::parse_duration)]
    pub warm_up: Duration,
    /// Stop after submitting this many jobs [default: stop after --duration]
    #[arg(
        help_heading = "Load",
        long,
        value_name = "N",
        conflicts_with = "duration",
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    pub total: Option<u64>,
    /// Number of connections. An HTTP/1.1 connection serves one request at a time; use --http2 to multiplex [default:
    /// one per concurrent request]
    #[arg(help_heading = "Connections", long, value_name = "N")]
    pub connections: Option<usize>,
    #[command(flatten)]
    pub waiting: LongPollArgs,
    /// Number of additional unfinished jobs to keep in another queue during the run
    #[arg(help_heading = "Load", long, value_name = "N", default_value_t = 0)]
    pub live: u64,
    /// Send requests without idempotency keys
    #[arg(help_heading = "Requests", long)]
    pub without_keys: bool,
    /// Use a random idempotency key for each request, as web applications do
    #[arg(help_heading = "Requests", long, conflicts_with = "without_keys")]
    pub random_keys: bool,
    /// Send the headers that the HTTP clients of Python and Go add to each request
    #[arg(help_heading = "Requests", long)]
    pub usual_headers: bool,
    /// Use HTTP/2 without TLS, and multiplex the requests that share a connection
    #[arg(help_heading = "Connections", long, conflicts_with = "reconnect")]
    pub http2: bool,
    /// Open a new connection for each request
    #[arg(help_heading = "Connections", long, conflicts_with = "connections")]
    pub reconnect: bool,
    /// Leave the benchmark's jobs in the queue after the run
    #[arg(long)]
    pub keep: bool,
}

impl LoadArgs {
    pub fn load(&self, mode: Workload, local: bool) -> LoadConfig {
        let keys = if self.without_keys {
            KeyMode::None
        } else if self.random_keys {
            KeyMode::Random
        } else {
            KeyMode::Numbered
        };

        LoadConfig {
            mode,
            batch: self.batch,
            payload: self.payload,
            connections: self.connections,
            keys,
            connection_options: ConnectionOptions {
                usual_headers: self.usual_headers,
                http2: self.http2,
                reconnect: self.reconnect,
            },
            local,
            response_timeout: RESPONSE_TIMEOUT,
        }
    }

    pub fn check(&self, mode: Workload) -> Result<(), CliError> {
        if self.in_flight.contains(&0) {
            return Err(CliError::usage("invalid --in-flight: expected at least 1"));
        }
        if self.connections == Some(0) {
            return Err(CliError::usage("invalid --connections: expected at least 1"));
        }
        if self.http2 && self.in_flight.iter().any(|in_flight| self.connections > Some(*in_flight)) {
            return Err(CliError::usage(
                "invalid --connections: with --http2, expected at most the value of --in-flight",
            ));
        }
        if self.total.is_some() && !matches!(mode, Workload::Submit | Workload::Lifecycle { .. }) {
            return Err(CliError::usage("cannot use --total with reads: it counts submissions"));
        }
        Ok(())
    }
}

#[derive(Clone, Debug, Args)]
pub struct LongPollArgs {
    /// Number of idle long-polling claims to keep open during the run
    #[arg(help_heading = "Load", long, value_name = "N", default_value_t = 0)]
    pub waiting_claims: u64,
    /// Number of requests that wait for an unfinished job during the run
    #[arg(help_heading = "Load", long, value_name = "N", default_value_t = 0)]
    pub waiting_jobs: u64,
}

#[derive(Clone, Debug, Args)]
pub struct LifecycleArgs {
    #[command(flatten)]
    pub load: LoadArgs,
    /// Finish a job and claim the next job in one request, which takes two requests per job instead of three
    #[arg(long)]
    pub take_next: bool,
}

#[derive(Clone, Debug, Args)]
pub struct ReadArgs {
    #[command(flatten)]
    pub load: LoadArgs,
    /// Data that each request reads: `--per-request` jobs by ID, a page of 100 jobs, or the statistics
    #[arg(long = "what", value_name = "WHAT", default_value = "job")]
    pub kind: ReadKind,
    /// Number of jobs to create and read
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub jobs: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReadKind {
    Job,
    Page,
    Stats,
}

impl ReadArgs {
    pub fn mode(&self) -> Workload {
        match self.kind {
            ReadKind::Job => Workload::Read { jobs: self.jobs },
            ReadKind::Page => Workload::Page,
            ReadKind::Stats => Workload::Stats,
        }
    }
}
