//! `raftq bench`: measures cluster performance from a client and verifies that no acknowledged job was lost.
//!
//! [`crate::loadgen`] generates the load with `--in-flight` closed loops. `--without-keys` shows the cost of
//! idempotency keys. After each run, the command reads back every acknowledged job and fails if any job is missing.
//!
//! `--connections`, `--waiting-claims` and `--waiting-jobs` show the overhead of many additional clients. `--total`
//! with `--keep` fills a cluster. The report includes the load generator's own CPU time.

mod args;
pub mod drill;
mod exec;
mod fixtures;
mod report;

use tokio::time::Instant;

pub use self::args::BenchArgs;
use self::{
    args::{BenchCommand, LoadArgs},
    report::{RunConditions, RunReport},
};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    loadgen::{
        DowntimeMeter, LoadRun, LongPolls, MeasurementWindow, RequestFactory, StopSignal, TargetCluster, Workload,
        check_open_files,
    },
};

pub async fn run(context: &CliContext, args: BenchArgs) -> CliResult {
    let (mode, args) = match args.command {
        BenchCommand::Exec(args) => return exec::run(context, args).await,
        BenchCommand::Submit(args) => (Workload::Submit, args),
        BenchCommand::Life(life) => (Workload::Lifecycle { take_next: life.take_next }, life.load),
        BenchCommand::Read(read) => (read.mode(), read.load),
    };
    args.check(mode)?;
    if args.http2 && context.client.known_servers().starts_with("https:") {
        return Err(CliError::usage("cannot use --http2 with TLS; omit --http2"));
    }

    let target = TargetCluster::discover(&context.client, context.deadline()).await?;
    let conditions = RunConditions::new(mode, &args, &target);
    let mut reports = Vec::new();
    for in_flight in &args.in_flight {
        reports.push(measure(context, &target, mode, &args, *in_flight).await?);
    }

    report::print(context, &conditions, &reports)?;
    Ok(ExitKind::ok_if(reports.iter().all(|report| report.missing == 0)))
}

async fn measure(
    context: &CliContext,
    target: &TargetCluster,
    mode: Workload,
    args: &LoadArgs,
    in_flight: usize,
) -> Result<RunReport, CliError> {
    let requests = fixtures::create(context, args, mode).await?;
    let mut long_polls = start_long_polls(context, target, args, &requests).await?;

    let length = args.total.is_none().then_some(args.duration);
    let window = MeasurementWindow::new(Instant::now() + args.warm_up, length);
    let downtime = DowntimeMeter::default();
    let stop = StopSignal::after_submissions(args.total);
    let load = args.load(mode, context.is_local());
    let run = LoadRun { target, requests: &requests, downtime: &downtime, stop: &stop, window, load, recorder: None };

    let samples = run.execute(in_flight).await?;
    long_polls.check()?;
    drop(long_polls);

    let missing = fixtures::count_missing(context, &samples).await?;
    if !args.keep {
        fixtures::delete(context, &requests).await;
    }
    Ok(RunReport::new(in_flight, args, samples, missing))
}

async fn start_long_polls(
    context: &CliContext,
    target: &TargetCluster,
    args: &LoadArgs,
    requests: &RequestFactory,
) -> Result<LongPolls, CliError> {
    let waiting = &args.waiting;
    check_open_files(waiting.waiting_claims + waiting.waiting_jobs)?;
    let jobs = fixtures::create_idle(context, requests, waiting.waiting_jobs, 0).await?;
    Ok(LongPolls::start(target, requests, waiting.waiting_claims, &jobs).await?)
}
