//! `raftq limit`: shows and changes the concurrency, rate and delay of limit groups.

use std::time::Duration;

use raftq_api::{
    EditLimitRequest, Field, JobStatus, LimitGroupView, Rate,
    endpoints::{JobListQuery, ListLimits, SetLimit, ShowLimit},
};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::format::{Cell, ColumnWidth, RenderContext, Style, relative_time, render_columns},
    parse::units,
    requests::{
        job_json::JobJson,
        lookup::{self, NameKind},
    },
};

const HOLDERS_SHOWN_MAX: usize = 10;

#[derive(Debug, clap::Subcommand)]
pub enum LimitVerb {
    /// List limit groups
    #[command(after_help = "Examples:\n  raftq limit list")]
    List,
    /// Show a limit group's settings and running jobs
    #[command(after_help = "Examples:\n  raftq limit show db")]
    Show {
        /// Name of the limit group
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
    /// Create or change a limit group
    #[command(alias = "create", after_help = "Examples:\n  raftq limit set db 2\n  raftq limit set smtp --rate 100/m")]
    Set(LimitSetArgs),
    /// Delete a limit group's concurrency limit and its rate, as soon as no unfinished job names the group
    #[command(after_help = "Examples:\n  raftq limit delete db")]
    Delete {
        /// Name of the limit group
        #[arg(value_parser = units::parse_name)]
        name: String,
    },
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("settings").required(true).multiple(true))]
#[command(override_usage = "raftq limit set [OPTIONS] <NAME> [MAX]")]
pub struct LimitSetArgs {
    /// Name of the limit group
    #[arg(value_parser = units::parse_name)]
    name: String,
    /// Maximum number of concurrent jobs. With 0, the group's jobs cannot start [default: unchanged]
    #[arg(group = "settings", value_parser = parse_concurrency)]
    max: Option<u32>,
    /// Maximum rate at which jobs start across all workers, such as 5/s, 100/m or 5/10s. `none` removes the rate
    /// [default: unchanged]
    #[arg(long, group = "settings", value_parser = parse_rate)]
    rate: Option<RateArg>,
    /// Start none of the group's jobs for this long, such as 30s. 0 ends a delay [default: unchanged]
    #[arg(long, group = "settings", value_name = "TIME", value_parser = units::parse_duration)]
    delay: Option<Duration>,
}

/// A rate, or `none`.
#[derive(Clone, Debug)]
struct RateArg(Option<Rate>);

fn parse_concurrency(text: &str) -> Result<u32, String> {
    let hint = "specify the group's name first, as in `raftq limit set db 4`, and set a rate with --rate";
    text.parse().map_err(|_| format!("expected a number of jobs; {hint}"))
}

fn parse_rate(text: &str) -> Result<RateArg, String> {
    if text == "none" {
        return Ok(RateArg(None));
    }
    text.parse::<Rate>().map(|rate| RateArg(Some(rate))).map_err(|error| error.to_string())
}

pub async fn limit(context: &CliContext, verb: LimitVerb) -> CliResult {
    let (name, change) = match verb {
        LimitVerb::List => return list(context).await,
        LimitVerb::Show { name } => (name, EditLimitRequest::default()),
        LimitVerb::Delete { name } => {
            (name, EditLimitRequest { max: Some(None), rate: Some(None), ..Default::default() })
        }
        LimitVerb::Set(LimitSetArgs { name, max, rate, delay }) => {
            let rate = rate.map(|RateArg(rate)| rate.map(|rate| rate.to_string()));
            let delay_ms = delay.map(|delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
            (name, EditLimitRequest { max: max.map(Some), rate, delay_ms, if_absent: false })
        }
    };

    let can_create =
        matches!(change.max, Some(Some(_))) || matches!(change.rate, Some(Some(_))) || change.delay_ms.is_some();
    let only_removes_rate = change.max.is_none() && change.rate.is_some();
    if can_create {
        lookup::warn_of_similar(context, NameKind::Limit, &name).await;
    } else if !only_removes_rate {
        lookup::require(context, NameKind::Limit, &name).await?;
    } else if !lookup::check(context, NameKind::Limit, &name).await? && context.output.is_terminal() {
        return Ok(ExitKind::Ok);
    }

    let only_shows = change == EditLimitRequest::default();
    let mut group = if only_shows {
        context.request(ShowLimit(name.clone())).send_decoded().await?
    } else {
        let request = context.request(SetLimit(name.clone())).body(&change);
        request.send_decoded().await.map_err(CliError::with_flag_names)?
    };

    if context.output.is_terminal() {
        context.output.raw(render(std::slice::from_ref(&group.typed), context.output.render_context()).as_bytes())?;
        if only_shows && let Some(holders) = describe_holders(context, &group.typed).await {
            context.output.line(&format!("\n{holders}"))?;
        }
        return Ok(ExitKind::Ok);
    }
    if let Some(until) = group.blocked_until.filter(|_| !context.output.is_json()) {
        group.raw["blocked_until"] = units::format_time(until.0).into();
    }
    context.output.document(&group.raw)?;
    Ok(ExitKind::Ok)
}

/// Names the running jobs that the user can see. A token may read limits but no jobs, so a failure omits the line.
async fn describe_holders(context: &CliContext, group: &LimitGroupView) -> Option<String> {
    let running = Some(group.running as usize).filter(|count| *count > 0)?;
    let query = JobListQuery {
        status: Some(JobStatus::join(&JobStatus::LEASED)),
        filter: Some(format!("limits = {}", serde_json::Value::from(&*group.name))),
        fields: Some(Field::join(&[Field::Id])),
        limit: Some(HOLDERS_SHOWN_MAX),
        ..JobListQuery::default()
    };
    let holders = context.read_job_page::<JobJson>(&query).await.ok()?.jobs;

    let ids = holders.iter().map(|job| job.id().to_string()).collect::<Vec<_>>().join(", ");
    match (holders.len(), running.saturating_sub(holders.len())) {
        (0, _) => None,
        (1, 0) => Some(format!("Held by job {ids}")),
        (_, 0) => Some(format!("Held by jobs {ids}")),
        (_, more) => Some(format!("Held by jobs {ids} and {more} more")),
    }
}

async fn list(context: &CliContext) -> CliResult {
    let response = context.request(ListLimits).send_decoded().await?;
    if !context.output.is_terminal() {
        context.output.listing(&["name", "max", "running"], &response.raw, "limits")?;
    } else if response.limits.is_empty() {
        context.output.line("No limit groups. Create a group with `raftq limit set NAME MAX`.")?;
    } else {
        context.output.raw(render(&response.limits, context.output.render_context()).as_bytes())?;
    }
    Ok(ExitKind::Ok)
}

fn render(groups: &[LimitGroupView], context: RenderContext) -> String {
    let headings = ["LIMIT GROUP", "RUNNING", "MAX", "RATE", ""].map(|name| (name, ColumnWidth::Content));
    let rows: Vec<Vec<Cell>> = groups.iter().map(|group| group_row(group, context.now)).collect();
    render_columns(&headings, &rows, context)
}

fn group_row(group: &LimitGroupView, now: u64) -> Vec<Cell> {
    let availability = match group.blocked_until {
        Some(until) => Some(format!("next start {}", relative_time(until.0, now))),
        None if group.max.is_some_and(|max| group.running >= max) => Some("full".to_owned()),
        None => None,
    };
    let owner = group.application.as_ref().map(|name| format!("deployed by {name}"));
    let removal = group.removed.then(|| "removed once its jobs have finished".to_owned());
    let notes: Vec<String> = availability.into_iter().chain(owner).chain(removal).collect();

    vec![
        Cell::from(&*group.name),
        Cell::count(group.running.into(), Style::Busy),
        group.max.map_or_else(|| "unlimited".to_owned(), |max| max.to_string()).into(),
        group.rate.as_deref().unwrap_or("unlimited").into(),
        Cell::new(notes.join(", "), Style::Held),
    ]
}
