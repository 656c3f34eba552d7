//! `raftq schedule backfill`: submits a schedule's job for past times.

use raftq_api::{BackfillRequest, ErrorBody, Release, endpoints::BackfillSchedule};
use raftq_common::clock::Clock;
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::units,
    requests::legacy,
};

#[derive(Debug, clap::Args)]
pub struct BackfillArgs {
    /// Schedule name
    #[arg(value_parser = units::parse_name)]
    name: String,
    /// Start of the range, such as yesterday, 3d, 2026-12-20 or 2026-12-20T02:30:00Z
    #[arg(long, value_name = "TIME", value_parser = units::parse_since)]
    from: u64,
    /// End of the range, which includes this time or day [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_end)]
    to: Option<u64>,
    /// Print the times without submitting jobs
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(context: &CliContext, args: BackfillArgs) -> CliResult {
    if !legacy::cluster_rules(context).await?.runs_own_batches {
        let message = legacy::upgrade_message("backfill a schedule", Release(13));
        return Err(CliError::Rejected(ErrorBody::new("invalid", message)));
    }
    let now = Clock::system().wall_ms();
    let request = BackfillRequest { from: args.from, to: args.to.unwrap_or(now).min(now), dry_run: args.dry_run };
    let response = context.request(BackfillSchedule(args.name)).body(&request).send().await?;
    if context.output.is_json() {
        context.output.json(&json!(response))?;
        return Ok(ExitKind::Ok);
    }
    if response.runs.is_empty() {
        context.output.note("the schedule has no run in this range");
    }
    for run in response.runs {
        let time = units::format_time_with_zone(run.slot_at);
        let Some(id) = run.id else {
            context.output.line(&time)?;
            continue;
        };
        if run.existed {
            context.output.note(&format!("job {id} already has the unique key, so the run of {time} has no new job"));
        }
        context.output.line(&id.to_string())?;
    }
    Ok(ExitKind::Ok)
}

/// Returns the last millisecond of a period such as a day, or an exact time itself.
fn parse_end(text: &str) -> Result<u64, String> {
    Ok(units::parse_since(text)?.max(units::parse_until(text)?.saturating_sub(1)))
}
