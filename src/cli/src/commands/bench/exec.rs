//! Measures real commands in the pool. For comparison, it runs the same commands on the same cores in a loop that only
//! starts them and waits.

use std::{
    pin::pin,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant as WallInstant},
};

use clap::Args;
use futures::TryStreamExt;
use raftq_api::{
    Field, JobStatus, PoolRequest, PoolView,
    endpoints::{JobListQuery, SetPool, ShowPool, SubmitJobs},
};
use raftq_common::os::shutdown_signals::TerminationSignals;
use serde_json::{Value, json};
use tokio::{signal::unix::SignalKind, time::Instant};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::units,
    waiting,
};

#[derive(Clone, Debug, Args)]
pub struct ExecArgs {
    /// Number of commands to run
    #[arg(long, value_name = "N", default_value_t = 2000)]
    jobs: u64,
    /// Fail if the commands have not finished within this time
    #[arg(long = "patience", value_name = "TIME", default_value = "5m", value_parser = units::parse_duration)]
    time_limit: Duration,
    /// Resize the pool to this many slots during the run [default: the current size]
    #[arg(long, value_name = "N")]
    pool_size: Option<u32>,
    /// Command to run in each job
    #[arg(last = true, default_value = "/bin/true")]
    command: Vec<String>,
}

const CHUNK: u64 = 1000;
const POLL: Duration = Duration::from_millis(20);
const BASELINE_DURATION: Duration = Duration::from_secs(2);

pub async fn run(context: &CliContext, args: ExecArgs) -> CliResult {
    let pool = context.request(ShowPool).send().await?;
    let Some(size) = args.pool_size else { return measure(context, &args, &pool).await };
    // From here on, a signal stops only the measurement, so that the pool's original size is restored.
    let mut signals = TerminationSignals::listen()?;
    let measured = async { measure(context, &args, &resize(context, size).await?).await };
    let outcome = tokio::select! {
        outcome = measured => outcome,
        signal = signals.next() => Ok(signal_exit_code(signal)),
    };
    resize(context, pool.size).await?;
    outcome
}

/// Returns the exit code that a shell reports for this signal.
fn signal_exit_code(signal: SignalKind) -> ExitKind {
    ExitKind::Command(128 + signal.as_raw_value() as u8)
}

async fn resize(context: &CliContext, size: u32) -> Result<PoolView, CliError> {
    let request = PoolRequest { size: Some(size), ..PoolRequest::default() };
    context.request(SetPool).body(&request).send().await
}

async fn measure(context: &CliContext, args: &ExecArgs, pool: &PoolView) -> CliResult {
    let Some(queue) = pool.queues.first().filter(|_| pool.active && pool.size > 0) else {
        return Err(CliError::usage("the pool is not active; run `raftq pool activate` and `raftq pool resize N`"));
    };
    let baseline = baseline_rate(&args.command, pool.size as usize)?;
    let group = format!("bench-{:08x}", rand::random::<u32>());
    let began = Instant::now();
    let last = submit(context, args, queue, &group).await?;
    let ended = wait_until_finished(context, last, &group, began + args.time_limit).await?;
    let seconds = (ended - began).as_secs_f64();
    let successes = count(context, &group, &[JobStatus::Success], args.jobs).await?;
    print(context, args, pool.size, args.jobs as f64 / seconds, baseline, args.jobs - successes)?;
    Ok(ExitKind::ok_if(successes == args.jobs))
}

/// Submits the commands and returns the ID of the last job.
async fn submit(context: &CliContext, args: &ExecArgs, queue: &str, group: &str) -> Result<Option<u64>, CliError> {
    let spec = json!({ "queue": queue, "groups": [group], "argv": args.command, "cwd": "/" });
    let mut remaining = args.jobs;
    let mut last = None;
    while remaining > 0 {
        let chunk = remaining.min(CHUNK);
        let request = json!({ "jobs": vec![&spec; chunk as usize] }).to_string();
        let response = context.request(SubmitJobs).map_call(|call| call.encoded_body(request)).send().await?;

        last = response.results.last().and_then(|result| result.id).map(|id| id.0);
        if let Some(error) = response.results.into_iter().find_map(|result| result.error) {
            return Err(CliError::Rejected(error));
        }
        remaining -= chunk;
    }
    Ok(last)
}

/// Waits for the last submitted job before checking the rest. That job also starts last, and polling thousands of
/// finished jobs would distort the measurement.
async fn wait_until_finished(
    context: &CliContext,
    last: Option<u64>,
    group: &str,
    deadline: Instant,
) -> Result<Instant, CliError> {
    let unsettled = [JobStatus::WAITING, JobStatus::LEASED].concat();
    if let Some(id) = last
        && let Ok(settled) =
            tokio::time::timeout_at(deadline, waiting::wait_until_settled(context, id, waiting::Detail::Whole)).await
    {
        settled?;
    }

    loop {
        let now = Instant::now();
        if count(context, group, &unsettled, 1).await? == 0 {
            return Ok(now);
        }
        if now >= deadline {
            return Err(CliError::TimedOut("some commands have not finished; see `raftq list`".into()));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Counts the group's jobs that have one of these statuses, up to `limit`.
async fn count(context: &CliContext, group: &str, statuses: &[JobStatus], limit: u64) -> Result<u64, CliError> {
    let query = JobListQuery {
        group: Some(group.to_owned()),
        status: Some(JobStatus::join(statuses)),
        fields: Some(Field::join(&[Field::Id])),
        limit: Some(limit.min(CHUNK) as usize),
        ..JobListQuery::default()
    };
    let mut pages = pin!(context.list_jobs::<Value>(query));
    let mut found = 0;
    while found < limit
        && let Some(jobs) = pages.try_next().await?
    {
        found += jobs.len() as u64;
    }
    Ok(found.min(limit))
}

/// Measures the commands per second of `threads` loops that only start a command and wait for it.
fn baseline_rate(command: &[String], threads: usize) -> Result<f64, CliError> {
    let began = WallInstant::now();
    let loops: Vec<_> = (0..threads)
        .map(|_| {
            let command = command.to_vec();
            thread::spawn(move || baseline_loop(&command, began + BASELINE_DURATION))
        })
        .collect();
    let mut runs = 0;
    for ended in loops {
        runs += ended.join().map_err(|_| CliError::usage("the baseline loop failed"))??;
    }
    Ok(runs as f64 / began.elapsed().as_secs_f64())
}

fn baseline_loop(command: &[String], end: WallInstant) -> Result<u64, CliError> {
    let mut runs = 0;
    while WallInstant::now() < end {
        let mut child = Command::new(&command[0]);
        child.args(&command[1..]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        child.status().map_err(|error| CliError::usage(format!("cannot start `{}`: {error}", command[0])))?;
        runs += 1;
    }
    Ok(runs)
}

fn print(
    context: &CliContext,
    args: &ExecArgs,
    size: u32,
    rate: f64,
    baseline: f64,
    failed: u64,
) -> Result<(), CliError> {
    let share = rate / baseline;
    if context.output.is_json() {
        let report = json!({
            "mode": "exec", "command": args.command, "jobs": args.jobs, "pool_size": size, "commands_per_s": rate.round(),
            "bare_loop_per_s": baseline.round(), "share": (share * 100.0).round() / 100.0, "failed": failed,
        });
        return Ok(context.output.json(&report)?);
    }
    Ok(context.output.record(&[
        ("command", args.command.join(" ")),
        ("jobs", args.jobs.to_string()),
        ("pool size", size.to_string()),
        ("commands/s", format!("{rate:.0}")),
        ("bare loop/s", format!("{baseline:.0}")),
        ("share", format!("{:.0} %", share * 100.0)),
        ("failed", failed.to_string()),
    ])?)
}
