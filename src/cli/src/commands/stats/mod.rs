//! `raftq stats`: totals, rates and learned resource usage. `--history` covers the last hour, day, week or year.
//! `--queue` reports the attempts of one queue.

mod chart;
mod queue;

use raftq_api::{
    HistoryResponse, JobState, JobStatus, RatesView, StatsResponse, TotalsView,
    endpoints::{ForgetResourceGroup, HistoryQuery, ShowHistory, ShowStats},
};
use serde_json::json;

use crate::{
    context::CliContext,
    error::{CliResult, ExitKind},
    output::{details::Details, format::pluralize, humanize},
    parse::units,
    requests::lookup::{self, NameKind},
};

#[derive(Debug, clap::Args)]
pub struct StatsArgs {
    /// Show this queue's successes, failed attempts, wait times and run times, in total and by job name
    #[arg(short, long, value_parser = units::parse_name, conflicts_with = "forget")]
    queue: Option<String>,
    /// With --queue, show only the jobs with this name
    #[arg(short, long, requires = "queue", value_parser = units::parse_name)]
    name: Option<String>,
    /// Chart the history of all queues, or of --queue, over this period. Without a value, charts the last hour
    #[arg(long, value_name = "hour|day|week|year", num_args = 0..=1, default_missing_value = "hour", conflicts_with = "forget")]
    history: Option<HistoryRange>,
    /// Delete this resource group and its learned resource usage
    #[arg(long = "reset",  value_name = "RESOURCE_GROUP", value_parser = units::parse_name)]
    forget: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum HistoryRange {
    Hour,
    Day,
    Week,
    Year,
}

impl HistoryRange {
    fn name(self) -> &'static str {
        match self {
            HistoryRange::Hour => "hour",
            HistoryRange::Day => "day",
            HistoryRange::Week => "week",
            HistoryRange::Year => "year",
        }
    }

    fn milliseconds(self) -> u64 {
        match self {
            HistoryRange::Hour => 3_600_000,
            HistoryRange::Day => 86_400_000,
            HistoryRange::Week => 604_800_000,
            HistoryRange::Year => 366 * 86_400_000,
        }
    }
}

pub async fn stats(context: &CliContext, args: StatsArgs) -> CliResult {
    if let Some(queue) = &args.queue {
        lookup::check(context, NameKind::Queue, queue).await?;
        return queue::show(context, queue, args.name.as_deref(), args.history).await;
    }
    if let Some(range) = args.history {
        return history(context, range).await;
    }
    if let Some(group) = &args.forget {
        let response = context.request(ForgetResourceGroup(group.clone())).send_json().await?;
        context.output.outcome(&format!("Deleted the learned usage of resource group {group}."), &response)?;
        return Ok(ExitKind::Ok);
    }

    let stats = context.request(ShowStats).send_decoded().await?;
    if context.output.is_terminal() {
        context.output.details(&describe(&stats))?;
    } else {
        context.output.document(&stats.raw)?;
    }
    Ok(ExitKind::Ok)
}

fn describe(stats: &StatsResponse) -> Details {
    let TotalsView { submitted, success, error, canceled, archived, .. } = stats.totals;
    let RatesView { submitted_per_s, ended_per_s } = stats.rates;
    // A failed job that can still be retried has not finished, so the totals omit it.
    let failed = error + live_failed_count(stats);

    let mut details = Details::default();
    details.add("Jobs", format_states(stats));
    let finished = format!("{success} succeeded, {failed} failed, {canceled} canceled");
    details.add("All time", format!("{submitted} submitted, {finished} ({archived} archived)"));
    details.add("Throughput", format!("{submitted_per_s:.1} jobs/s submitted, {ended_per_s:.1} jobs/s finished"));
    details.add_optional("Time left", stats.etc_ms.map(|ms| format!("about {}", humanize::duration(ms))));
    details.add("Workers", stats.workers.to_string());

    let learned = stats.learned.iter().map(|(group, usage)| {
        let mut facts = humanize::capacity(&json!(usage));
        facts.push(pluralize(usage.runs, "run"));
        format!("{group}: {}", facts.join(", "))
    });
    details.add("Learned usage", learned.collect::<Vec<_>>().join("\n"));
    details
}

/// Lists the states that any job is in.
fn format_states(stats: &StatsResponse) -> String {
    let count = |state: JobState| stats.states.get(state.name()).copied().unwrap_or(0);
    let states = JobState::ALL.into_iter().filter(|state| count(*state) > 0);
    let counts: Vec<String> = states.map(|state| format!("{} {}", count(state), state.label())).collect();
    if counts.is_empty() { "none".to_owned() } else { counts.join(", ") }
}

fn live_count(stats: &StatsResponse, statuses: &[JobStatus]) -> u64 {
    statuses.iter().filter_map(|status| stats.live.get(status.name())).sum()
}

fn live_failed_count(stats: &StatsResponse) -> u64 {
    live_count(stats, &[JobStatus::Buried]).saturating_sub(stats.aside)
}

async fn history(context: &CliContext, range: HistoryRange) -> CliResult {
    let query = HistoryQuery { range: Some(range.name().to_owned()) };
    let history = context.request(ShowHistory).query(&query).send_decoded().await?;
    let output = &context.output;
    if output.is_json() {
        output.json(&history.raw)?;
        return Ok(ExitKind::Ok);
    }

    if output.is_terminal() {
        output.raw(chart::draw(&history, range, output.render_context()).as_bytes())?;
    } else {
        output.rows(&[], &rows(&history))?;
    }
    Ok(ExitKind::Ok)
}

/// Returns a row per data point: time, submitted, succeeded, failed, waiting, and the longest wait in milliseconds.
fn rows(history: &HistoryResponse) -> Vec<Vec<String>> {
    let HistoryResponse { at, submitted, succeeded, failed, waiting, oldest_ms, .. } = history;
    let values = [submitted, succeeded, failed, waiting, oldest_ms];
    let value = |values: &Vec<u64>, point: usize| values.get(point).copied().unwrap_or_default().to_string();
    let row = |(point, at): (usize, &u64)| {
        std::iter::once(units::format_time(*at)).chain(values.iter().map(|values| value(values, point))).collect()
    };
    at.iter().enumerate().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_failed_jobs_reports_one_number() {
        let states = json!({ "waiting": 0, "running": 0, "failed": 8, "on_hold": 1 });
        let stats = json!({ "live": { "buried": 9 }, "aside": 1, "totals": { "submitted": 9 }, "states": states });
        let text = describe(&serde_json::from_value(stats).unwrap()).render(false);
        assert!(text.contains("8 failed, 1 on hold\n"), "{text}");
        assert!(text.contains("0 succeeded, 8 failed,"), "{text}");
    }
}
