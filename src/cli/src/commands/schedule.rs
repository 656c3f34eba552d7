//! `raftq schedule`: jobs that the cluster submits automatically.

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use raftq_api::{
    ErrorBody, Missed, Overlap, RunAnswer, ScheduleListResponse, ScheduleRequest, ScheduleView, TakenView,
};
use raftq_client::{ClientError, Method, path_segment};
use serde_json::{Value, json};

use super::submit::spec_args::SpecArgs;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::units,
};

#[derive(Debug, clap::Args)]
pub struct ScheduleArgs {
    #[command(subcommand)]
    what: ScheduleCommand,
}

#[derive(Debug, Subcommand)]
enum ScheduleCommand {
    /// Define a schedule
    Add(Box<AddArgs>),
    /// Show all schedules, when they are due, and what came of the last slot
    List,
    /// Show one schedule, with its next slots and its job
    Show {
        /// Name of the schedule
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
    /// Delete a schedule. Its jobs stay
    Remove {
        /// Name of the schedule
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
    /// Submit no jobs until the schedule is resumed
    Pause {
        /// Name of the schedule
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
    /// Submit jobs again, from now on
    Resume {
        /// Name of the schedule
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
    /// Submit a job of the schedule now, whatever its slots are. Prints the job's id
    Run {
        /// Name of the schedule
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
}

#[derive(Debug, clap::Args)]
#[command(override_help = ADD_HELP, group = clap::ArgGroup::new("when").required(true).args(["cron", "every"]))]
struct AddArgs {
    #[arg(value_name = "NAME", value_parser = units::parse_name)]
    schedule: String,
    #[arg(long, value_name = "EXPRESSION")]
    cron: Option<String>,
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    time_zone: Option<String>,
    #[arg(long, value_name = "TIME", value_parser = units::parse_duration)]
    every: Option<Duration>,
    #[arg(long, value_name = "once|skip", default_value = "once")]
    missed: MissedArg,
    #[arg(long, value_name = "allow|skip", default_value = "allow")]
    overlap: OverlapArg,
    #[arg(long)]
    paused: bool,
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    spec: SpecArgs,
}

/// This help is handwritten because `raftq submit --help` already explains the job flags. A test compares the text with
/// the remaining flags.
const ADD_HELP: &str = "\
Define a schedule: jobs that the queue submits by itself. Each slot is taken once, whichever node leads.

  raftq schedule add nightly --cron '30 2 * * *' --time-zone Europe/Berlin -- ./extract
  raftq schedule add poll --every 5m --overlap skip -q fetch -- ./poll --all

Usage: raftq schedule add NAME (--cron EXPRESSION | --every TIME) [OPTIONS] -- COMMAND [ARG]...

  --cron EXPRESSION     minute, hour, day of the month, month, day of the week, as in a crontab; or @hourly,
                        @daily, @midnight, @weekly...
  --time-zone ZONE      the time zone of the expression [UTC]; when clocks change there, no fixed time is left
                        out and none comes twice
  --every TIME          a slot each TIME from now on (30s, 5m, 6h, 2d), at least 1s
  --missed once|skip    if slots pass for more than a minute without a leader: submit one job for all of them
                        [once], or none
  --overlap allow|skip  skip: no job while the one before waits or runs (a failed one does neither) [allow]
  --paused              submit no jobs before `raftq schedule resume NAME`
  --replace             replace the schedule of this name; what came of its past slots stays

The job: COMMAND, or --shell LINE, and all other flags of `raftq submit` except --run-at and --depends.
--delay TIME counts from the slot. If the queue is drained or full, a slot gives no job; `show` says so.
";

#[derive(Clone, Copy, Debug, ValueEnum)]
enum MissedArg {
    Once,
    Skip,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OverlapArg {
    Allow,
    Skip,
}

impl AddArgs {
    fn into_request(self) -> Result<ScheduleRequest, CliError> {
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
                OverlapArg::Skip => Overlap::Skip,
            },
            paused: self.paused.then_some(true),
            if_absent: !self.replace,
            spec: Some(Box::new(self.spec.into_spec()?)),
        })
    }
}

pub async fn run(context: &CliContext, args: ScheduleArgs) -> CliResult {
    match args.what {
        ScheduleCommand::Add(add) => {
            add.spec.warnings().iter().for_each(|remark| context.output.note(remark));
            let path = path(&add.schedule, "");
            let added = context.write(Method::PUT, &path, &add.into_request()?).await;
            show(context, &added.map_err(|failure| add_replace_hint(failure.with_flag_names()))?)
        }
        ScheduleCommand::List => list(context).await,
        ScheduleCommand::Show { name } => show(context, &context.read(&path(&name, ""), &[]).await?),
        ScheduleCommand::Remove { name } => {
            let answer: Value = context.write(Method::DELETE, &path(&name, ""), &json!({})).await?;
            context.output.document(&answer)?;
            Ok(ExitKind::Ok)
        }
        ScheduleCommand::Pause { name } => post(context, &name, "/pause").await,
        ScheduleCommand::Resume { name } => post(context, &name, "/resume").await,
        ScheduleCommand::Run { name } => submit_now(context, &name).await,
    }
}

/// Adds `--replace` to the error about an existing schedule.
fn add_replace_hint(failure: CliError) -> CliError {
    match failure {
        CliError::Client(ClientError::Refused(error)) => {
            let message = error.message.replace("already; replace it,", "already; replace it with --replace,");
            CliError::Client(ClientError::Refused(ErrorBody { message, ..error }))
        }
        other => other,
    }
}

fn path(name: &str, verb: &str) -> String {
    format!("/v1/schedules/{}{verb}", path_segment(name))
}

async fn post(context: &CliContext, name: &str, verb: &str) -> CliResult {
    show(context, &context.write(Method::POST, &path(name, verb), &json!({})).await?)
}

async fn submit_now(context: &CliContext, name: &str) -> CliResult {
    let answer: RunAnswer = context.write(Method::POST, &path(name, "/run"), &json!({})).await?;
    if context.output.is_json() {
        context.output.json(&json!(answer))?;
        return Ok(ExitKind::Ok);
    }
    if answer.existed {
        context.output.note(&format!("job {} already has this unique key; no other was submitted", answer.id));
    }
    context.output.line(&answer.id.to_string())?;
    Ok(ExitKind::Ok)
}

const HEADINGS: [&str; 6] = ["name", "when", "paused", "next", "last", "outcome"];

async fn list(context: &CliContext) -> CliResult {
    let answer: Value = context.read("/v1/schedules", &[]).await?;
    if context.output.is_json() {
        context.output.json(&answer)?;
        return Ok(ExitKind::Ok);
    }
    let list: ScheduleListResponse = serde_json::from_value(answer).map_err(anyhow::Error::from)?;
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

fn show(context: &CliContext, schedule: &ScheduleView) -> CliResult {
    if context.output.is_json() {
        context.output.json(&json!(schedule))?;
        return Ok(ExitKind::Ok);
    }
    let next: Vec<String> = schedule.next.iter().flatten().copied().map(units::format_time).collect();
    let mut record = vec![
        ("name", schedule.name.to_string()),
        ("when", format_timing(schedule)),
        ("paused", schedule.paused.to_string()),
        ("next", next.join(", ")),
        ("missed", wire_name(&schedule.missed)),
        ("overlap", wire_name(&schedule.overlap)),
        ("submitted", schedule.submitted.to_string()),
        ("skipped", schedule.skipped.to_string()),
    ];
    if let Some(last) = &schedule.last {
        record.extend([("last slot", units::format_time(last.slot_at)), ("last outcome", format_outcome(last))]);
    }
    record.extend(schedule.last_job.map(|job| ("last job", job.to_string())));
    let created = format!("{} by {}", units::format_time(schedule.created_at), schedule.created_by);
    record.extend([("created", created), ("spec", json!(schedule.spec).to_string())]);
    record.extend(schedule.notes.iter().map(|note| ("note", note.to_string())));
    context.output.record(&record)?;
    Ok(ExitKind::Ok)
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
    use clap::{CommandFactory, Parser};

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
        let refused = ErrorBody::new("conflict", "there is a schedule s already; replace it, or take another name");
        let told = add_replace_hint(ClientError::Refused(refused).into()).to_string();
        assert!(told.ends_with("replace it with --replace, or take another name"), "{told}");
    }

    #[test]
    fn help_lists_every_schedule_flag() {
        let of_submit = crate::commands::submit::spec_args::flags();
        assert!(ADD_HELP.lines().all(|line| line.chars().count() <= 110));
        for argument in TestCli::command().get_arguments().filter(|argument| !of_submit.contains(argument.get_id())) {
            if let Some(flag) = argument.get_long() {
                assert!(ADD_HELP.contains(&format!("--{flag}")), "--{flag}");
            }
        }
    }
}
