//! `raftq schedule backfill`: submits a schedule's job for past times.

use std::ops::Range;

use raftq_api::{
    BackfillRequest,
    endpoints::{BackfillSchedule, ShowSchedule},
};
use raftq_calendar::{Direction, ReferenceTime};
use raftq_common::clock::Clock;
use raftq_types::ids::WallMs;
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::format::pluralize,
    parse::units,
};

#[derive(Debug, clap::Args)]
pub struct BackfillArgs {
    /// Schedule name
    #[arg(value_parser = units::parse_name)]
    pub(super) name: String,
    /// Start of the range, such as yesterday, 3d, 2026-12-20 or 2026-12-20T02:30:00Z. Dates are in the schedule's
    /// time zone, or in yours if it has a fixed interval
    #[arg(long, value_name = "TIME", value_parser = check_time)]
    from: String,
    /// End of the range, which includes this time or day [default: now]
    #[arg(long, value_name = "TIME", value_parser = check_time)]
    to: Option<String>,
    /// Submit only for the times that have no run, or whose run has failed or was canceled
    #[arg(long)]
    missing: bool,
    /// Print the times without submitting jobs
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(context: &CliContext, args: BackfillArgs) -> CliResult {
    let now = Clock::system().wall_ms();
    let zone = context.request(ShowSchedule(args.name.clone())).send().await?.time_zone;
    let reference = match zone {
        Some(zone) => ReferenceTime::new(WallMs(now), Some(&zone)).map_err(|error| CliError::Rejected(error.into()))?,
        None => units::reference_time(),
    };

    let end = args.to.map(|to| parse_period(&reference, &to)).transpose()?;
    let request = BackfillRequest {
        from: parse_period(&reference, &args.from)?.start,
        to: end.map_or(now, |period| (period.end - 1).min(now)),
        dry_run: args.dry_run,
        missing: args.missing.then_some(true),
    };
    if !args.missing {
        note_kept_work(context, &args.name, request).await;
    }

    let response = context.request(BackfillSchedule(args.name)).body(&request).send().await?;
    if context.output.is_json() {
        context.output.json(&json!(response))?;
        return Ok(ExitKind::Ok);
    }

    if response.runs.is_empty() {
        context.output.note(if args.missing {
            "the schedule has no missing run in this range; a failed run counts only after its other jobs have ended"
        } else {
            "the schedule has no run in this range"
        });
    }
    for run in response.runs {
        let time = reference.format(WallMs(run.slot_at));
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

/// Says that repeating a run does not repeat its named work, although the new run succeeds.
async fn note_kept_work(context: &CliContext, name: &str, mut request: BackfillRequest) {
    request.dry_run = true;
    let Ok(all) = context.request(BackfillSchedule(name.to_owned())).body(&request).send().await else { return };

    // The history may not reach back this far, in which case any of the runs can have succeeded.
    request.missing = Some(true);
    let missing = context.request(BackfillSchedule(name.to_owned())).body(&request).send().await;
    let repeated = all.runs.len().saturating_sub(missing.map_or(0, |missing| missing.runs.len()));
    if repeated > 0 {
        context.output.note(&format!(
            "this repeats {} that did not fail; unchanged jobs with --key or --once are kept, but their callbacks run \
             again; to redo the kept jobs, change their command or use `raftq rerun`",
            pluralize(repeated as u64, "run")
        ));
    }
}

/// Checks the syntax before the schedule's time zone is known.
fn check_time(text: &str) -> Result<String, String> {
    units::parse_since(text).map(|_| text.to_owned())
}

/// Returns the milliseconds of a period such as a day, or the one millisecond of an exact time.
fn parse_period(reference: &ReferenceTime, text: &str) -> Result<Range<u64>, CliError> {
    let period = match reference.parse_span(text, Direction::Past) {
        Some(period) => period,
        None => units::parse_wall_time(text).map(|at| at..at).map_err(CliError::usage)?,
    };
    Ok(period.start..period.end.max(period.start.saturating_add(1)))
}
