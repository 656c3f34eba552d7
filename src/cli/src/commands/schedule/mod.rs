//! `raftq schedule`: jobs that the cluster submits automatically.

mod backfill;
mod view;

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use raftq_api::{
    ErrorBody, Missed, Overlap, ScheduleListResponse, ScheduleRequest, ScheduleView, TakenView,
    endpoints::{AddSchedule, ListSchedules, PauseSchedule, RemoveSchedule, ResumeSchedule, RunSchedule, ShowSchedule},
};
use raftq_client::ClientError;
use raftq_types::error_code::ErrorCode;
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::units,
    requests::{
        decoded::Decoded,
        lookup::{self, NameKind},
    },
    spec_args::{SpecArgs, conflict_args::PolicyArg},
};

#[derive(Debug, clap::Args)]
pub struct ScheduleArgs {
    #[command(subcommand)]
    command: Option<ScheduleCommand>,
}

#[derive(Debug, Subcommand)]
enum ScheduleCommand {
    /// Create a schedule
    #[command(after_help = "Accepts the job flags of `raftq submit`, except for --run-at and --depends. --delay is \
                            measured from the scheduled time. If the cluster is full, the run is skipped, \
                            and `raftq schedule show` reports the cause.\n\n\
                            Examples:\n  \
                            raftq schedule create nightly --cron '30 2 * * *' --time-zone Europe/Berlin -- ./extract\n  \
                            raftq schedule create poll --every 5m --overlap skip -q fetch -- ./poll --all")]
    #[command(alias = "add")]
    Create(Box<AddArgs>),
    /// List schedules with their next run and last result
    #[command(alias = "ls", after_help = "Examples:\n  raftq schedule list")]
    List,
    /// Show a schedule's recent and upcoming runs, and its job
    #[command(after_help = "Examples:\n  raftq schedule show nightly")]
    Show {
        /// Schedule name
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
    /// Delete a schedule, but keep the jobs that it submitted
    #[command(after_help = "Examples:\n  raftq schedule delete nightly")]
    #[command(alias = "remove")]
    Delete {
        /// Schedule name
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
    /// Stop submitting jobs until the schedule is resumed
    #[command(after_help = "Examples:\n  raftq schedule pause nightly")]
    Pause {
        /// Schedule name
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
    /// Resume a paused schedule from the current time
    #[command(after_help = "Examples:\n  raftq schedule resume nightly")]
    Resume {
        /// Schedule name
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
    /// Submit the schedule's job now and print the job's ID
    #[command(after_help = "With --overlap skip, the job waits while another job of the schedule is running.\n\n\
                            Examples:\n  raftq schedule run nightly")]
    Run {
        /// Schedule name
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
    /// Submit the schedule's job for each of its times in a past range, and print the jobs' IDs
    #[command(after_help = "Each job finds its time in RAFTQ_SCHEDULED_AT. The jobs run one at a time. Without \
                            --missing, it also repeats the runs that succeeded.\n\n\
                            Examples:\n  raftq schedule backfill nightly --from 2026-12-20 --to 2026-12-24")]
    Backfill(backfill::BackfillArgs),
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("when").required(true).args(["cron", "every"]))]
struct AddArgs {
    /// Schedule name
    #[arg(value_name = "NAME", value_parser = units::parse_name)]
    schedule: String,
    /// Run at the times of this cron expression (minute, hour, day of month, month, day of week), or of a shorthand
    /// such as @hourly, @daily or @weekly
    #[arg(help_heading = "Schedule", long, value_name = "EXPRESSION")]
    cron: Option<String>,
    /// Time zone for --cron, such as Europe/Berlin. Daylight saving changes never skip or repeat a fixed time. Required
    /// for an hour or a day if this machine does not use UTC [default: UTC]
    #[arg(help_heading = "Schedule", long, value_name = "ZONE", conflicts_with = "every")]
    time_zone: Option<String>,
    /// Run at this interval, such as 30s, 5m or 6h. The minimum is 1s
    #[arg(help_heading = "Schedule", long, value_name = "TIME", value_parser = units::parse_duration)]
    every: Option<Duration>,
    /// How to handle runs that were missed for over a minute during an outage or a drain: `once` submits one job
    /// for all of them, and `skip` drops them
    #[arg(help_heading = "Schedule", long, value_name = "once|skip", default_value = "once")]
    missed: MissedArg,
    /// With `skip`, skip a run while the previous job is waiting or running. `skip-run` also waits for the batches
    /// that earlier runs submitted. A failed job does not cause a skip
    #[arg(help_heading = "Schedule", long, value_name = "allow|skip|skip-run", default_value = "allow")]
    overlap: OverlapArg,
    /// What to do if a job with the same --unique key exists, as in `raftq submit` [default: add-if-failed]
    #[arg(help_heading = "Schedule", long, value_name = "POLICY", hide_possible_values = true)]
    on_conflict: Option<PolicyArg>,
    /// Create the schedule paused, until `raftq schedule resume`
    #[arg(help_heading = "Schedule", long)]
    paused: bool,
    /// Replace the whole definition of an existing schedule. It keeps its history, and stays paused if it is paused
    #[arg(help_heading = "Schedule", long)]
    replace: bool,
    #[command(flatten)]
    spec: SpecArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum MissedArg {
    Once,
    Skip,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OverlapArg {
    Allow,
    Skip,
    SkipRun,
}

impl AddArgs {
    fn into_request(self) -> Result<ScheduleRequest, CliError> {
        self.check_time_zone()?;
        let mut spec = self.spec.into_spec()?;
        spec.on_conflict = self.on_conflict.map(Into::into);

        Ok(ScheduleRequest {
            cron: self.cron.map(Into::into),
            time_zone: self.time_zone.map(Into::into),
            every_ms: self.every.map(|every| u64::try_from(every.as_millis()).unwrap_or(u64::MAX)),
            missed: match self.missed {
                MissedArg::Once => Missed::Once,
                MissedArg::Skip => Missed::Skip,
            },
            overlap: match self.overlap {
                OverlapArg::Allow => Overlap::Allow,
                OverlapArg::Skip | OverlapArg::SkipRun => Overlap::Skip,
            },
            paused: self.paused.then_some(true),
            if_absent: !self.replace,
            unless_deployed: false,
            spec: Some(Box::new(spec)),
            whole_run: matches!(self.overlap, OverlapArg::SkipRun),
        })
    }

    /// A crontab and every other flag mean local time, whereas the cluster's default is UTC.
    fn check_time_zone(&self) -> Result<(), CliError> {
        let Some(cron) = self.cron.as_deref().filter(|_| self.time_zone.is_none()) else { return Ok(()) };
        let fields: Vec<_> = cron.split_whitespace().collect();
        let is_hourly = matches!(fields[..], ["@hourly"] | [_, "*" | "*/1" | "0-23", "*", "*", "*"]);
        if is_hourly || units::reference_time().is_utc() {
            return Ok(());
        }
        Err(CliError::usage(format!(
            "cannot tell whether --cron means local time or UTC; add `--time-zone {}` or `--time-zone UTC`",
            units::time_zone()
        )))
    }
}

impl ScheduleCommand {
    /// Returns the name of the schedule that the command requires.
    fn existing_schedule(&self) -> Option<&str> {
        match self {
            Self::Create(_) | Self::List => None,
            Self::Show { name }
            | Self::Delete { name }
            | Self::Pause { name }
            | Self::Resume { name }
            | Self::Run { name } => Some(name),
            Self::Backfill(args) => Some(&args.name),
        }
    }
}

pub async fn run(context: &CliContext, args: ScheduleArgs) -> CliResult {
    let command = args.command.unwrap_or(ScheduleCommand::List);
    let name = command.existing_schedule().map(str::to_owned);
    match (execute(context, command).await, name) {
        (Err(failure), Some(name)) => Err(lookup::explain(context, NameKind::Schedule, &name, failure).await),
        (outcome, _) => outcome,
    }
}

async fn execute(context: &CliContext, command: ScheduleCommand) -> CliResult {
    match command {
        ScheduleCommand::Create(args) => add(context, args).await,
        ScheduleCommand::List => list(context).await,
        ScheduleCommand::Show { name } => show(context, &context.request(ShowSchedule(name)).send_as().await?),
        ScheduleCommand::Delete { name } => {
            let response = context.request(RemoveSchedule(name.clone())).send_json().await?;
            context.output.outcome(&format!("Deleted schedule {name}."), &response)?;
            Ok(ExitKind::Ok)
        }
        ScheduleCommand::Pause { name } => show(context, &context.request(PauseSchedule(name)).send_as().await?),
        ScheduleCommand::Resume { name } => show(context, &context.request(ResumeSchedule(name)).send_as().await?),
        ScheduleCommand::Run { name } => submit_now(context, &name).await,
        ScheduleCommand::Backfill(args) => backfill::run(context, args).await,
    }
}

async fn add(context: &CliContext, args: Box<AddArgs>) -> CliResult {
    context.warn_about_timeout();
    args.spec.warnings().iter().for_each(|remark| context.output.note(remark));

    let name = args.schedule.clone();
    let replaces = args.replace;
    match context.request(AddSchedule(name.clone())).body(&args.into_request()?).send_as().await {
        Ok(schedule) => show(context, &schedule),
        Err(failure) if replaces => Err(failure.with_flag_names()),
        Err(failure) => Err(add_replace_hint(failure.with_flag_names(), &name)),
    }
}

/// Adds `--replace` to the error about an existing schedule.
fn add_replace_hint(failure: CliError, name: &str) -> CliError {
    match failure {
        CliError::Client(ClientError::Refused(error)) if error.code == ErrorCode::Conflict => {
            let message = format!(
                "cannot add schedule {name}: it already exists; replace it with --replace, or choose another name"
            );
            CliError::Client(ClientError::Refused(ErrorBody { message, ..error }))
        }
        other => other,
    }
}

async fn submit_now(context: &CliContext, name: &str) -> CliResult {
    let response = context.request(RunSchedule(name.to_owned())).send().await?;
    if context.output.is_json() {
        context.output.json(&json!(response))?;
        return Ok(ExitKind::Ok);
    }
    if response.existed {
        context.output.note(&format!("job {} already has this unique key; no new job was submitted", response.id));
    }
    context.output.line(&response.id.to_string())?;
    Ok(ExitKind::Ok)
}

const HEADINGS: [&str; 6] = ["name", "when", "paused", "next", "last", "outcome"];

async fn list(context: &CliContext) -> CliResult {
    let list: Decoded<ScheduleListResponse<ScheduleView>> = context.request(ListSchedules).send_as().await?;
    if context.output.is_json() {
        context.output.json(&list.raw)?;
        return Ok(ExitKind::Ok);
    }

    list.schedules.iter().filter_map(view::reuse_warning).for_each(|warning| context.output.note(&warning));
    if context.output.is_terminal() {
        context.output.raw(view::render_list(&list.schedules, context.output.render_context()).as_bytes())?;
        return Ok(ExitKind::Ok);
    }

    // Scripts rely on these columns, whose outcome is that of the submission.
    list.schedules.iter().filter_map(view::failure_warning).for_each(|warning| context.output.note(&warning));
    let row = |schedule: &ScheduleView| {
        let last = schedule.last.as_ref();
        vec![
            schedule.name.to_string(),
            format_timing(schedule),
            schedule.paused.to_string(),
            schedule.next_at.map_or("-".into(), units::format_time),
            last.map_or("-".into(), |last| units::format_time(last.slot_at)),
            last.map_or("-".into(), format_outcome),
        ]
    };
    context.output.rows(&HEADINGS, &list.schedules.iter().map(row).collect::<Vec<_>>())?;
    Ok(ExitKind::Ok)
}

fn show(context: &CliContext, response: &Decoded<ScheduleView>) -> CliResult {
    let schedule = &response.typed;
    let application = response.raw["application"].as_str();
    if context.output.is_json() {
        context.output.json(&response.raw)?;
        return Ok(ExitKind::Ok);
    }

    if let Some(warning) = view::reuse_warning(schedule) {
        context.output.note(&warning);
    }
    if context.output.is_terminal() {
        context.output.details(&view::describe(schedule, application, context.output.render_context().now))?;
        return Ok(ExitKind::Ok);
    }

    let record = piped_record(schedule, application);
    context.output.record(&record)?;
    Ok(ExitKind::Ok)
}

fn piped_record(schedule: &ScheduleView, application: Option<&str>) -> Vec<(&'static str, String)> {
    let next: Vec<String> = schedule.next.iter().flatten().copied().map(units::format_time).collect();
    let mut record = vec![
        ("name", schedule.name.to_string()),
        ("when", format_timing(schedule)),
        ("paused", schedule.paused.to_string()),
        ("next", next.join(", ")),
        ("missed", wire_name(&schedule.missed)),
        ("overlap", if schedule.whole_run == Some(true) { "skip-run".into() } else { wire_name(&schedule.overlap) }),
        ("submitted", schedule.submitted.to_string()),
        ("skipped", schedule.skipped.to_string()),
    ];

    if let Some(last) = &schedule.last {
        record.extend([("last slot", units::format_time(last.slot_at)), ("last outcome", format_outcome(last))]);
    }
    record.extend(schedule.last_job.map(|job| ("last job", job.to_string())));
    let created = format!("{} by {}", units::format_time(schedule.created_at), schedule.created_by);
    record.extend([("created", created), ("spec", json!(schedule.spec).to_string())]);
    record.extend(application.map(|name| ("application", name.to_owned())));
    record.extend(schedule.notes.iter().map(|note| ("note", note.to_string())));
    record.extend(view::run_lines(schedule, units::format_time).into_iter().map(|line| ("run", line)));
    record
}

/// `30 2 * * * Europe/Berlin`, `every 5m00s`
fn format_timing(schedule: &ScheduleView) -> String {
    match (&schedule.cron, &schedule.time_zone, schedule.every_ms) {
        (Some(cron), Some(zone), _) => format!("{cron} {zone}"),
        (_, _, Some(ms)) => format!("every {}", units::format_duration(Duration::from_millis(ms))),
        _ => "-".into(),
    }
}

/// `submitted (job 17)`, `refused (drained: ...)`
fn format_outcome(last: &TakenView) -> String {
    match (&last.job, &last.error) {
        (Some(job), _) => format!("{} (job {job})", last.outcome),
        (None, Some(error)) => format!("{} ({error})", last.outcome),
        (None, None) => last.outcome.to_string(),
    }
}

/// An enum value as the API writes it.
fn wire_name(value: &impl serde::Serialize) -> String {
    json!(value).as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: AddArgs,
    }

    fn request(line: &str) -> Result<String, String> {
        let words = std::iter::once("add").chain(line.split(' '));
        let alone = TestCli::try_parse_from(words).map_err(|error| error.to_string())?;
        let request = alone.args.into_request().map_err(|failure| failure.to_string())?;
        Ok(serde_json::to_string(&request).expect("a request encodes"))
    }

    #[test]
    fn flags_build_schedule_definition() {
        assert_eq!(
            request("poll --every 5m --overlap skip -q fetch --cwd /srv -- ./poll --all").as_deref(),
            Ok(
                r#"{"every_ms":300000,"missed":"once","overlap":"skip","if_absent":true,"spec":{"queue":"fetch","argv":["./poll","--all"],"cwd":"/srv"}}"#
            )
        );
        assert_eq!(
            request("nightly --cron @daily --time-zone Europe/Berlin --missed skip --replace --sleep 1").as_deref(),
            Ok(
                r#"{"cron":"@daily","time_zone":"Europe/Berlin","missed":"skip","overlap":"allow","if_absent":false,"spec":{"sleep":1}}"#
            )
        );
    }

    #[test]
    fn add_with_conflict_policy_sets_it_in_the_spec() {
        let request =
            request("poll --every 5m --unique poll --on-conflict retry-failed --sleep 1").expect("valid flags");
        assert!(request.contains(r#""on_conflict":"retry_failed""#), "{request}");
    }

    #[test]
    fn conflicting_flags_are_rejected() {
        for line in [
            "nightly --sleep 1",
            "nightly --cron @daily --every 5m --sleep 1",
            "nightly --every 5m --time-zone UTC --sleep 1",
            "--every 5m --sleep 1",
            "nightly --every 5m",
            "nightly --every 5m --missed twice --sleep 1",
        ] {
            assert!(request(line).is_err(), "{line}");
        }
    }

    #[test]
    fn duplicate_schedule_error_suggests_flag() {
        let refused = ErrorBody::new("conflict", "any text");
        let message = add_replace_hint(ClientError::Refused(refused).into(), "s").to_string();
        assert!(message.starts_with("cannot add schedule s: "), "{message}");
        assert!(message.contains("--replace"), "{message}");
    }
}
