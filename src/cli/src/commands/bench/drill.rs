//! `raftq drill`: repeatedly disrupts the leader under load and counts lost jobs.
//!
//! The load submits, claims and finishes jobs. Each round is one disruption: a leadership transfer or a user's command
//! (`--do 'scripts/cluster kill-leader'`). The gap of a round is the longest period without any response from the
//! cluster before the next round. The drill fails if an acknowledged job is missing, or if a job was granted again
//! during a valid lease. The drill also reads from all members, and [`raftq_checker`] checks the observed job states
//! against docs/about/guarantees.md.

use std::{collections::HashMap, time::Duration};

use clap::Args;
use raftq_api::endpoints::Transfer;
use serde_json::{Value, json};
use tokio::{process::Command, time::Instant};

use super::fixtures;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    loadgen::{
        DowntimeMeter, HistoryRecorder, LoadConfig, LoadRun, MeasurementWindow, RequestFactory, Samples, StopSignal,
        TargetCluster,
    },
    parse::units,
};

#[derive(Debug, Args)]
pub struct DrillArgs {
    /// Number of failovers
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Shell command that disrupts the leader in each round [default: a planned leadership transfer]
    #[arg(long = "do", value_name = "LINE")]
    disturb: Option<String>,
    /// Shell command that undoes --do before the next round [default: none]
    #[arg(long, value_name = "LINE", requires = "disturb")]
    restore: Option<String>,
    /// Time between rounds
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = units::parse_duration)]
    pause: Duration,
    /// Number of jobs in flight
    #[arg(long, value_name = "N", default_value_t = 16)]
    in_flight: usize,
}

pub async fn run(context: &CliContext, args: DrillArgs) -> CliResult {
    let target = TargetCluster::discover(&context.client, context.deadline()).await?;
    let requests = RequestFactory::random();
    let downtime = DowntimeMeter::default();
    let stop = StopSignal::default();

    // The number of rounds limits the run, so the window has no deadline.
    let window = MeasurementWindow::new(Instant::now(), None);
    let load = LoadConfig::single_jobs(context.is_local());
    let recorder = HistoryRecorder::for_duration(args.pause * (2 * args.rounds + 1));
    let run = LoadRun {
        target: &target,
        requests: &requests,
        downtime: &downtime,
        stop: &stop,
        window,
        load,
        recorder: Some(&recorder),
    };

    let disruption = async {
        let disruption_result = disrupt_leader(context, &args, &downtime).await;
        stop.set();
        disruption_result
    };
    let reading = recorder.read(&target, &stop, load.response_timeout);
    let (samples, disruption_result, ()) = futures::join!(run.execute(args.in_flight), disruption, reading);
    let samples = samples?;
    disruption_result?;

    let missing = fixtures::count_missing(context, &samples).await?;
    fixtures::delete(context, &requests).await;
    let history_check = recorder.check_history();
    history_check.as_ref().err().inspect(|broken| context.output.note(broken));
    print(context, &downtime.rounds(), &samples, [missing, u64::from(history_check.is_err())])
}

async fn disrupt_leader(context: &CliContext, args: &DrillArgs, downtime: &DowntimeMeter) -> Result<(), CliError> {
    let progress = context.output.progress(Some(u64::from(args.rounds)), "rounds");
    for _ in 0..args.rounds {
        tokio::time::sleep(args.pause).await;
        downtime.begin_round();
        match &args.disturb {
            Some(line) => run_shell(line).await?,
            None => drop(context.request(Transfer).send_json().await?),
        }
        if let Some(line) = &args.restore {
            tokio::time::sleep(args.pause).await;
            run_shell(line).await?;
        }
        progress.inc(1);
    }

    tokio::time::sleep(args.pause).await;
    progress.finish_and_clear();
    Ok(())
}

async fn run_shell(line: &str) -> Result<(), CliError> {
    let output = Command::new("sh").args(["-c", line]).output().await?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(CliError::usage(format!("`{line}` failed ({}): {}", output.status, stderr.lines().last().unwrap_or(""))))
}

fn print(context: &CliContext, gaps: &[Duration], samples: &Samples, [missing, broken]: [u64; 2]) -> CliResult {
    let duplicate_grants = count_duplicate_grants(samples);
    let milliseconds: Vec<u64> = gaps.iter().map(|gap| gap.as_millis() as u64).collect();
    let median = median(&milliseconds);
    let longest = milliseconds.iter().max().copied().unwrap_or(0);
    let counts = [
        ("submitted", samples.submitted.len() as u64),
        ("finished", samples.finished.len() as u64),
        ("repeats", samples.repeats),
        ("missing", missing),
        ("granted twice", duplicate_grants),
        ("broken promises", broken),
        ("median gap ms", median),
        ("longest gap ms", longest),
    ];

    if context.output.is_json() {
        let mut report: Value = json!({ "gaps_ms": milliseconds });
        counts.iter().for_each(|(name, count)| report[name.replace(' ', "_")] = (*count).into());
        context.output.json(&report)?;
    } else {
        let row = |(round, gap): (usize, &u64)| vec![(round + 1).to_string(), gap.to_string()];
        let rows: Vec<Vec<String>> = milliseconds.iter().enumerate().map(row).collect();
        context.output.rows(&["round", "gap ms"], &rows)?;
        let record: Vec<(&str, String)> = counts.iter().map(|(name, count)| (*name, count.to_string())).collect();
        context.output.record(&record)?;
    }
    Ok(ExitKind::ok_if(missing == 0 && duplicate_grants == 0 && broken == 0))
}

fn count_duplicate_grants(samples: &Samples) -> u64 {
    let mut grants: HashMap<u64, u32> = HashMap::new();
    samples.granted.iter().for_each(|id| *grants.entry(*id).or_default() += 1);
    grants.values().filter(|count| **count > 1).count() as u64
}

fn median(values: &[u64]) -> u64 {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    match (sorted.get(sorted.len().saturating_sub(1) / 2), sorted.get(sorted.len() / 2)) {
        (Some(low), Some(high)) => low.midpoint(*high),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_returns_middle_value() {
        assert_eq!(median(&[]), 0);
        assert_eq!(median(&[7]), 7);
        assert_eq!(median(&[9, 1, 5]), 5);
        assert_eq!(median(&[4, 1, 2, 9]), 3);
    }

    #[test]
    fn jobs_granted_twice_are_counted_once_each() {
        let samples = Samples { granted: vec![1, 2, 1, 3, 1, 2], ..Samples::default() };
        assert_eq!(count_duplicate_grants(&samples), 2);
    }
}
