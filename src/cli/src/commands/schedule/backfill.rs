//! `raftq schedule backfill`: submits a schedule's job for past times.

use jiff::tz::TimeZone;
use raftq_api::{
    BackfillRequest,
    endpoints::{BackfillSchedule, ShowSchedule},
};
use raftq_common::clock::Clock;
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliResult, ExitKind},
    output::format::pluralize,
    parse::units,
};

#[derive(Debug, clap::Args)]
pub struct BackfillArgs {
    /// Schedule name
    #[arg(value_parser = units::parse_name)]
    pub(super) name: String,
    /// Start of the range, such as yesterday, 3d, 2026-12-20 or 2026-12-20T02:30:00Z. Dates are in your local
    /// time zone
    #[arg(long, value_name = "TIME", value_parser = units::parse_since)]
    from: u64,
    /// End of the range, which includes this time or day [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_end)]
    to: Option<u64>,
    /// Submit only for the times that have no run, or whose run has failed or was canceled
    #[arg(long)]
    missing: bool,
    /// Print the times without submitting jobs
    #[arg(long)]
    dry_run: bool,
}

pub async fn run(context: &CliContext, args: BackfillArgs) -> CliResult {
    let now = Clock::system().wall_ms();
    let request = BackfillRequest {
        from: args.from,
        to: args.to.unwrap_or(now).min(now),
        dry_run: args.dry_run,
        missing: args.missing.then_some(true),
    };
    note_time_zone(context, &args.name, request).await;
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

/// Says how the range was read, because a date can mean another day in the schedule's time zone.
async fn note_time_zone(context: &CliContext, name: &str, range: BackfillRequest) {
    let system_zone = TimeZone::system();
    let own_zone = system_zone.iana_name().unwrap_or("the local time zone");
    let from = units::format_time_with_zone(range.from);
    let to = units::format_time_with_zone(range.to);
    context.output.note(&format!("dates are read in {own_zone}, so the range is {from} to {to}"));

    // The backfill itself reports a schedule that cannot be read.
    let schedule = context.request(ShowSchedule(name.to_owned())).send().await;
    let is_other = |zone: &str| zone.trim_start_matches("Etc/") != own_zone.trim_start_matches("Etc/");
    if let Some(zone) = schedule.ok().and_then(|schedule| schedule.time_zone).filter(|zone| is_other(zone)) {
        context.output.note(&format!("the schedule uses {zone}; to use its dates, set TZ={zone}"));
    }
}

/// Returns the last millisecond of a period such as a day, or an exact time itself.
fn parse_end(text: &str) -> Result<u64, String> {
    Ok(units::parse_since(text)?.max(units::parse_until(text)?.saturating_sub(1)))
}
