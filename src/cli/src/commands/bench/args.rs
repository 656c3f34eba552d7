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
    /// Submit jobs, and count acknowledged jobs per second
    Submit(LoadArgs),
    /// Submit, claim and finish jobs
    Life(LifecycleArgs),
    /// Read jobs from every node, linearizably
    Read(ReadArgs),
    /// Run real commands in the pool, and compare with a loop that only starts them and waits
    Exec(ExecArgs),
}

/// The load of a run.
#[derive(Clone, Debug, Args)]
pub struct LoadArgs {
    /// Requests in flight; several numbers with commas make several runs
    #[arg(long, value_name = "N,...", default_value = "64", value_delimiter = ',')]
    pub in_flight: Vec<usize>,
    /// Jobs per request
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub batch: u32,
    /// Bytes in a job's body
    #[arg(long, value_name = "BYTES", default_value_t = 200)]
    pub payload: usize,
    /// How long to measure, after the warm-up
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = units::parse_duration)]
    pub duration: Duration,
    /// How long to run before the measurement
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = units::parse_duration)]
    pub warm_up: Duration,
    /// End after this many submitted jobs instead of after a time
    #[arg(long, value_name = "N", conflicts_with = "duration", value_parser = clap::value_parser!(u64).range(1..))]
    pub total: Option<u64>,
    /// Number of connections [default: one for each request in flight]. If there are fewer, requests share them, and
    /// don't wait for earlier answers
    #[arg(long, value_name = "N")]
    pub connections: Option<usize>,
    #[command(flatten)]
    pub waiting: LongPollArgs,
    /// Keep this many other jobs live in another queue during the run
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub live: u64,
    /// Send no idempotency keys
    #[arg(long)]
    pub without_keys: bool,
    /// Make a new random name for each key, as web applications do
    #[arg(long, conflicts_with = "without_keys")]
    pub random_keys: bool,
    /// Send the headers that Python's and Go's HTTP clients add to each request
    #[arg(long)]
    pub usual_headers: bool,
    /// Speak HTTP/2, without TLS. Requests that share a connection are its streams
    #[arg(long, conflicts_with = "reconnect")]
    pub http2: bool,
    /// Open a new connection for each request
    #[arg(long, conflicts_with = "connections")]
    pub reconnect: bool,
    /// Leave the jobs in the queue
    #[arg(long)]
    pub keep: bool,
}

impl LoadArgs {
    pub fn load(&self, mode: Workload, local: bool) -> LoadConfig {
        LoadConfig {
            mode,
            batch: self.batch,
            payload: self.payload,
            connections: self.connections,
            keys: match (self.without_keys, self.random_keys) {
                (true, _) => KeyMode::None,
                (false, true) => KeyMode::Random,
                (false, false) => KeyMode::Numbered,
            },
            manners: ConnectionOptions {
                usual_headers: self.usual_headers,
                http2: self.http2,
                reconnect: self.reconnect,
            },
            local,
            answer_timeout: RESPONSE_TIMEOUT,
        }
    }

    pub fn check(&self, mode: Workload) -> Result<(), CliError> {
        if self.in_flight.contains(&0) {
            return Err(CliError::usage("--in-flight is at least 1"));
        }
        if self.connections == Some(0) {
            return Err(CliError::usage("--connections is at least 1"));
        }
        if self.http2 && self.in_flight.iter().any(|in_flight| self.connections > Some(*in_flight)) {
            return Err(CliError::usage("with --http2, --connections is at most --in-flight"));
        }
        if self.total.is_some() && !matches!(mode, Workload::Submit | Workload::Lifecycle { .. }) {
            return Err(CliError::usage("--total counts submissions; a read has none"));
        }
        Ok(())
    }
}

#[derive(Clone, Debug, Args)]
pub struct LongPollArgs {
    /// Keep this many claims waiting during the run, for jobs that never come
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub waiting_claims: u64,
    /// Keep this many requests waiting during the run, for jobs that do not end
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub waiting_jobs: u64,
}

#[derive(Clone, Debug, Args)]
pub struct LifecycleArgs {
    #[command(flatten)]
    pub load: LoadArgs,
    /// Finish a job and claim the next in one request: two requests for each job instead of three
    #[arg(long)]
    pub take_next: bool,
}

#[derive(Clone, Debug, Args)]
pub struct ReadArgs {
    #[command(flatten)]
    pub load: LoadArgs,
    /// What one request reads: `--batch` jobs by id, a page of 100 jobs of the listing, or the statistics
    #[arg(long = "what", value_name = "WHAT", default_value = "job")]
    pub kind: ReadKind,
    /// How many jobs to create and read from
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
