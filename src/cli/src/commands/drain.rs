//! `raftq drain`: rejects new submissions and optionally waits until all accepted jobs finish.

use std::time::Duration;

use clap::Subcommand;
use raftq_api::{
    DrainRequest, DrainView, Field, JobRecord, JobState, JobStatus, StatsResponse,
    endpoints::{JobListQuery, SetDrain, ShowDrain, ShowStats},
};
use serde_json::json;
use tokio::time::Instant;

use crate::{
    context::{CliContext, POLL_INTERVAL},
    error::{CliError, CliResult, ExitKind},
    parse::units,
    requests::{pagination::PAGE_MAX, states::Counts},
    waiting::{
        blockers::{BlockerReporter, REPORT_INTERVAL},
        stuck,
    },
};

#[derive(Debug, clap::Args)]
pub struct DrainArgs {
    #[command(subcommand)]
    command: DrainCommand,
}

#[derive(Debug, Subcommand)]
enum DrainCommand {
    /// Reject new submissions on every node
    #[command(after_help = "Examples:\n  \
                            raftq drain on --reason 'maintenance until noon'\n  \
                            raftq drain on --wait --timeout 1h")]
    On {
        /// Reason to include in each rejection [default: none]
        #[arg(long, value_name = "TEXT", value_parser = units::parse_reason)]
        reason: Option<String>,
        /// Wait until no jobs are waiting or running, and report the estimated time and any blockers. Failed jobs are
        /// ignored
        #[arg(long, short)]
        wait: bool,
    },
    /// Accept submissions again
    #[command(after_help = "Examples:\n  raftq drain off")]
    Off,
    /// Show whether the cluster is draining, and who started the drain, when and why
    #[command(after_help = "Examples:\n  raftq drain status")]
    Status,
}

pub async fn run(context: &CliContext, args: DrainArgs) -> CliResult {
    let (view, waits) = match args.command {
        DrainCommand::Status => (context.request(ShowDrain).send().await?, false),
        DrainCommand::On { reason, wait } => (set_drain(context, true, reason).await?, wait),
        DrainCommand::Off => (set_drain(context, false, None).await?, false),
    };
    print(context, &view)?;
    if waits { wait_until_drained(context).await } else { Ok(ExitKind::Ok) }
}

async fn set_drain(context: &CliContext, drained: bool, reason: Option<String>) -> Result<DrainView, CliError> {
    let request = DrainRequest { drained, reason: reason.map(Into::into) };
    context.request(SetDrain).body(&request).send().await
}

fn print(context: &CliContext, view: &DrainView) -> Result<(), CliError> {
    if context.output.is_json() {
        return Ok(context.output.json(&json!(view))?);
    }
    let mut record = vec![("drained", view.drained.to_string())];
    record.extend(view.by.as_ref().map(|by| ("by", by.to_string())));
    record.extend(view.reason.as_ref().map(|reason| ("reason", reason.to_string())));
    record.extend(view.since.map(|since| ("since", units::format_time(since.0))));
    Ok(context.output.record(&record)?)
}

/// Polls the job counts instead of each job, as `raftq wait` does. Each poll is one read for any number of jobs.
async fn wait_until_drained(context: &CliContext) -> CliResult {
    let mut reported = None;
    let mut report_at = Instant::now();
    let mut blockers = BlockerReporter::default();
    loop {
        let stats = context.request(ShowStats).send().await?;
        let left = count_remaining(&stats);
        if left == 0 {
            return Ok(ExitKind::Ok);
        }

        if stats.live.get(JobStatus::Blocked.name()) == Some(&left) && are_blocked_jobs_stuck(context).await? {
            context.output.note("the remaining jobs cannot run; the cluster keeps rejecting submissions");
            return Ok(ExitKind::Failed);
        }

        if Instant::now() >= report_at {
            if reported != Some(left) {
                context.output.note(&describe_remaining(&stats));
            }
            blockers.report(context).await?;
            reported = Some(left);
            report_at = Instant::now() + REPORT_INTERVAL;
        }

        if !context.pause_before_next(POLL_INTERVAL).await {
            return Err(CliError::TimedOut(format!(
                "timed out with {left} unfinished jobs; the cluster keeps rejecting submissions"
            )));
        }
    }
}

/// Examines one page of the blocked jobs, and names the causes if none of them can run.
async fn are_blocked_jobs_stuck(context: &CliContext) -> Result<bool, CliError> {
    let query = JobListQuery {
        status: Some(JobStatus::Blocked.to_string()),
        fields: Some(Field::join(&[Field::Id])),
        limit: Some(PAGE_MAX),
        ..JobListQuery::default()
    };
    let ids: Vec<u64> = context.read_job_page::<JobRecord>(&query).await?.jobs.iter().map(|job| job.id.0).collect();
    if ids.is_empty() || stuck::find(context, &ids).await?.len() < ids.len() {
        return Ok(false);
    }
    Ok(!stuck::CauseReporter::default().report(context, &ids).await?.is_empty())
}

/// Counts the waiting and running jobs, excluding suspended jobs.
fn count_remaining(stats: &StatsResponse) -> u64 {
    stats.live.iter().filter(|(status, _)| *status != JobStatus::Buried.name()).map(|(_, count)| count).sum()
}

/// Describes the remaining jobs. Includes failed jobs and jobs on hold, because blocked jobs may depend on them.
fn describe_remaining(stats: &StatsResponse) -> String {
    let is_relevant = |state: &JobState| !matches!(state, JobState::Succeeded | JobState::Canceled);
    let states: Vec<JobState> = JobState::ALL.into_iter().filter(is_relevant).collect();
    let estimate =
        stats.etc_ms.map(|ms| format!("; about {} at this rate", units::format_duration(Duration::from_millis(ms))));
    format!("{}{}", Counts::of_cluster(stats).describe(&states), estimate.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn remaining_jobs_are_reported_with_an_estimate() {
        let live = [("buried", 2), ("queued", 40), ("reserved", 0), ("running", 3)];
        let live: BTreeMap<String, u64> = live.map(|(status, count)| (status.to_owned(), count)).into();
        let states =
            [("failed", 2), ("waiting", 40), ("running", 3)].map(|(state, count)| (state.to_owned(), count)).into();
        let stats = StatsResponse { live, states, etc_ms: Some(250_000), ..Default::default() };
        assert_eq!(count_remaining(&stats), 43);
        assert_eq!(describe_remaining(&stats), "40 waiting, 3 running, 2 failed; about 4m10s at this rate");
    }
}
